"""The invariants, each with its number, and the exception for a violation.

Numbers never change: reports, tests and planted bugs refer to them. I19 (repair of damaged nodes) is reserved for a
feature that does not exist yet.
"""

from typing import Final

INVARIANTS: Final = {
    "I1": "a term has at most one leader, elected by votes that were given to it",
    "I2": (
        "logs with a common entry are equal before it; a leader only appends; indexes have no gap, and terms never fall"
    ),
    "I3": "a new leader has every committed entry",
    "I4": "the same entries give the same results and the same state on every node",
    "I5": "the entry committed at an index never changes",
    "I6": "a committed entry is durable on a quorum",
    "I7": "what a message promises is durable at its sender",
    "I8": "term, vote, commit index and applied index never go back; the durable term survives a restart",
    "I9": "applied <= committed <= last, and no node is assumed to have more entries than its disk",
    "I10": "a leader commits through an entry of its own term, and before any other node",
    "I11": "the last membership in the log is in effect; one change at a time; successive quorums intersect",
    "I13": "a read sees everything that was committed when it was requested",
    "I14": "a lease does not end before its time, ends if it is not kept alive, and its keys go with it",
    "I15": "a batch of a session is applied once",
    "I16": "a snapshot contains the whole state, and restores it",
    "I17": "recovery finds exactly what was durable, and an interrupted write completely or not at all",
    "I18": "a process whose disk has failed sends no more messages",
    "I20": "a request is answered at most once, and there is no answer without a request",
    "I21": "queues are bounded, and their sizes are counted correctly",
    "I22": "damaged input is rejected, and nothing else raises an exception",
    "I23": ("a job runs alone, under a committed lease of the term's leader, with a higher token than all before"),
    "I24": "a leadership transfer ends by its deadline",
    "I25": "nodes with equal states never report a difference",
    "I26": "a node handles only the messages that were sent to it",
    "I27": "fewer than twice discovery.expect empty nodes found at most one cluster",
    "I28": "a cluster has at least discovery.expect initial voters, and each of them keeps its pledge",
    "I29": "no entry and no term passes from one generation to another",
    "I30": "no fencing token is given twice, in any generations",
    "I31": "a node stays out only for another generation that has served, and never after it has had a leader",
    "I32": "no node starts the job with priority 0, while drained, or before its required check has passed",
    "I33": "no script names a node of priority 0 as the leader",
    "I34": "a lease is released only after its script and daemon, and after a due cleanup has succeeded or may give up",
    "I35": "from the proof of a stop until a start, no job runs, and the last holder has cleaned up",
    "I36": "with a power-off hook, the service is up on one host at most, also after a freeze or a failed stop",
    "I37": "the power-off hook runs only against the last holder, if that may have the hook and has long been silent",
    "I38": "a run has a lease of its own job's length; a job changes only when it is down, or to repair its stop",
    "I39": "a node keeps its committed entries, and stores no entry and no snapshot of another founding",
    "I40": "empty nodes found no second cluster once a node with data has answered them",
    "I41": "a node with the data of an earlier founding starts no job",
    "I42": "after a failed stop, no node starts the job, also if all others restart, or one was down then",
    "L1": "after the last fault, a leader is elected in ten election timeouts, requests end, and nodes become equal",
    "L2": "a connected majority makes progress in twenty election timeouts, then changes its leader at most twice",
    "L3": "a leader whose disk stalls is replaced",
    "L4": "a node that lags behind catches up",
    "L5": "after the last fault, all empty nodes come to belong to a cluster",
    "L6": "after a disaster, once all nodes reach each other, one side serves, or several do and each says so",
    "L7": "after the last fault, the job runs on a fit node if the connected majority has one",
    "L8": "while all disks are slow or all nodes are starved, entries are committed, also after the leader is killed",
    "L9": "under a steady fault of one node's disk or scripts, scripts stop starting if another node can serve",
    "L10": "after the last fault, a stop is proved if the last holder can clean up, and a start brings the job back",
    "L11": "after the last fault, a clean stop waits for the job no longer than the stop grace",
    "L12": "after the last fault, each node that can stop its old job takes the new one",
    "L13": "after the last fault, a second founding serves, and each survivor of the first says that it stays out",
    "L14": "the job starts once its failed stop is repaired, or the operator has said that it is down",
    "V1": "Truth: the verdict is not OK while the service has been down, or in a crash loop, beyond a stated time",
    "V2": "No false alarm: a healthy job comes up, and the verdict of its steady cluster is OK",
    "H1": "no run in the job's history outlasts its real one",
    "H2": "no outage in the job's history is shorter than it was",
    "C1": "clients were told the results that the committed log gives, in the order of their requests",
    "C2": "the operations on each key are linearizable",
    "C3": "each acknowledged append is in its list once, and no failed one is",
    "C4": "a watch shows each change of its keys once and in order",
    "C5": "a lock has one holder at a time, its tokens rise, and a holder learns that its key has gone",
}
"""What each invariant says, by number."""


class Violation(AssertionError):
    """The invariant `id`, a key of `INVARIANTS`, does not hold; `found` says what was found instead."""

    def __init__(self, id: str, found: str) -> None:
        super().__init__(f"{id} does not hold: {INVARIANTS[id]}: {found}")
        self.id = id
        self.found = found
