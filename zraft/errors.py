"""All errors that zraft raises on purpose, with the exit codes of the command line.

All of them derive from `ZraftError`. A message is one line that says what failed, where, and what to do next. The
command line prints it after ``zraft: `` and exits with the class's `exit_code`.

====  =======================================================
code  meaning, the same for every command
====  =======================================================
0     success
1     not found, or a condition that is false
2     wrong usage or configuration
3     unavailable: no cluster or no quorum; nothing was changed
4     outcome unknown: the command may or may not have happened
5     storage has failed or is damaged, or nodes differ
6     the store is full; nothing was changed
7     access denied: the key is missing, unknown or too weak
130   interrupted by Ctrl-C
====  =======================================================
"""

TRY_AGAIN = 75
"""Exit code of a supervised node after a `TemporaryStorageError`: the supervisor should restart it later."""
UNFIT_MACHINE = 78
"""Exit code with which a node tells its supervisor that a state machine is missing, or does not fit the node's data."""


class ZraftError(Exception):
    """The base class of all errors that zraft raises on purpose."""

    exit_code = 1


class NotFound(ZraftError):
    """The requested item does not exist."""

    exit_code = 1


class InvalidRequest(ZraftError):
    """The request can never succeed, for example because a key is empty or a value is too large. Nothing was changed.

    The store raises a subclass where there is one. Its `code` stays, while the words of a message may change.
    """

    exit_code = 2
    code = "invalid"


class Compacted(InvalidRequest):
    """The key-value store no longer knows what its entries were at that revision.

    `revision` is the oldest one that it knows.
    """

    exit_code = 1
    code = "compacted"

    def __init__(self, message: str, revision: int) -> None:
        super().__init__(message)
        self.revision = revision

    def __reduce__(self) -> tuple[type[Compacted], tuple[str, int]]:
        return type(self), (str(self), self.revision)


class FutureRevision(InvalidRequest):
    """The key-value store has not come to that revision yet."""

    code = "future_revision"


class LeaseNotFound(InvalidRequest):
    """There is no lease with that number: it has expired, or was revoked."""

    code = "lease_not_found"


class LeaseExists(InvalidRequest):
    """There is a lease with that number already."""

    code = "lease_exists"


class KeyNotFound(InvalidRequest):
    """The value or the lease of a key is to be kept, and there is no such key."""

    code = "key_not_found"


class EmptyKey(InvalidRequest):
    """A key has no bytes."""

    code = "empty_key"


class DuplicateKey(InvalidRequest):
    """A transaction writes a key twice, or writes and removes it."""

    code = "duplicate_key"


class TooManyOperations(InvalidRequest):
    """A transaction has too many conditions or operations."""

    code = "too_many_operations"


class TooLarge(InvalidRequest):
    """A key, a value, a time to live, or what a request reads is beyond its limit."""

    code = "too_large"


class WrongArgument(InvalidRequest, TypeError):
    """The arguments for a method of a replicated class do not match its signature and annotations."""

    code = "wrong_argument"


class MachineFailed(InvalidRequest):
    """A method of a user's state machine has raised an undeclared exception; the node's log has the traceback.

    Unlike with any other `InvalidRequest`, part of the command's change may stay, the same on every node.
    """

    code = "machine_failed"


class StoreFull(ZraftError):
    """The write would grow the store beyond its quota, and nothing was changed. It succeeds once there is room."""

    exit_code = 6
    code = "store_full"


class AccessDenied(ZraftError):
    """The role or the prefix of the client's key does not allow the request. Nothing was changed."""

    exit_code = 7
    code = "access_denied"


class KeyRefused(AccessDenied):
    """The nodes do not let the client in: its key is missing, unknown, revoked, or for another cluster."""

    code = "key_refused"


class ConfigError(ZraftError):
    """The configuration, the environment or the command line is wrong.

    `mistakes` contains one line per mistake; `str()` joins them.
    """

    exit_code = 2

    def __init__(self, *mistakes: str) -> None:
        super().__init__("\n".join(mistakes))
        self.mistakes = mistakes


class UnfitMachine(ConfigError):
    """A node cannot start: the class of a state machine is missing, cannot be loaded, or does not fit the data."""


class Unavailable(ZraftError):
    """No node could serve the request within its timeout, and nothing was changed."""

    exit_code = 3
    _may_lack_majority = False
    """See `zraft.client.transport.setbacks`."""


class ClusterReplaced(Unavailable):
    """The client's cluster is gone: it was restored from a backup, or replaced.

    Nothing was changed; open a new client.
    """


class LockLost(ZraftError):
    """A lock, a semaphore's slot or the lock of a `once` was lost inside its ``with`` block.

    The block has run, perhaps beside another holder. A `once` records no success, so its work may be repeated.
    """

    exit_code = 4


class LockTimeout(ZraftError):
    """A lock or semaphore was not free within `wait_s`, so its ``with`` block did not run."""

    exit_code = 1


class OutcomeUnknown(ZraftError):
    """The request was sent but not answered: it was carried out once or not at all."""

    exit_code = 4


class AnswerTooLong(OutcomeUnknown):
    """The command was carried out, but its state machine has answered with more than a node can send."""

    code = "answer_too_long"


class SessionExpired(ZraftError):
    """The client's session no longer exists in the replicated state; its unfinished commands were not applied again."""

    exit_code = 4


class ProtocolError(ZraftError):
    """Received bytes are not a valid message of this cluster. Decoding raises no other error."""

    exit_code = 3


class StorageError(ZraftError):
    """The disk failed, or its data is damaged or belongs to another node or cluster. The process cannot continue."""

    exit_code = 5


class TemporaryStorageError(StorageError):
    """The disk, a quota, the open files or the memory are used up at the moment.

    The node can be started again later.
    """
