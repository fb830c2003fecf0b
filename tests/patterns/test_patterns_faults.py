"""Five programs under random faults. Their own records, on one clock, are the judge."""

import signal
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path
from random import Random

import pytest

from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.measuring import SOAK
from zraft import Client

FAULTS = 100 if SOAK else 8


def lines_of(log):
    return [(float(at), int(pid), what, *rest) for at, pid, what, *rest in map(str.split, log.read_text().splitlines())]


@pytest.mark.processes
@pytest.mark.timeout(1_800)
def test_patterns_hold_under_faults(three, tmp_path):
    (log := tmp_path / "log").touch()
    random, workers, deaths = Random(49), {}, []

    def start():
        words = [sys.executable, Path(__file__).with_name("worker.py"), log]
        made = subprocess.Popen(words, env=three.environment | {"ZRAFT_CONFIG": str(three.file)})
        workers[made.pid] = made

    def end(pid, number):
        workers[pid].send_signal(number)
        workers.pop(pid).wait(PATIENCE_S)
        deaths.append((time.monotonic(), pid, "dies"))

    def holders(name):
        return [each.pid for each in client.locks(name) if each.holds and each.pid in workers]

    def turns():
        return log.read_text().count(" takes job\n")

    with Client(three.file, timeout_s=PATIENCE_S) as client:
        try:
            for _ in range(5):
                start()
            for fault in [
                each for _ in range(FAULTS // 4) for each in random.sample(["KILL", "TERM", "leader", "cut"], 4)
            ]:
                leader, name = three.leader(), random.choice(["job", "slots"])
                pids = eventually("there is a holder", lambda name=name: holders(name))
                if fault == "leader":
                    three.control_line("kill", leader)
                    three.control_line("start", leader)
                elif fault == "cut":
                    three.control_line("partition", *random.choice([[leader], ["n1", "n2", "n3"]]))
                    time.sleep(random.uniform(0, 5))  # The length of the fault.
                    three.control_line("heal")
                else:
                    end(random.choice(pids), signal.Signals[f"SIG{fault}"])
                    start()
            eventually("the singleton has run", turns)  # The random faults may all have missed its holder.
            end(eventually("the singleton has a holder", lambda: holders("job"))[0], signal.SIGKILL)
            eventually("the singleton fails over", lambda: turns() > 1)
        finally:
            for pid in [*workers]:
                end(pid, signal.SIGKILL)
        total = int(client.kv.get("counter"))
        records = [each for each in client.kv.list("zraft.once.") if not each.key.endswith(b"%last")]

    lines, held = sorted(lines_of(log) + deaths), {}
    for at, pid, what, *rest in lines:
        if what == "takes":
            assert rest[0] in ("job", "0", "1") and rest[0] not in held, (at, pid, rest, held)
            held[rest[0]] = pid
        elif what in ("gives", "dies"):
            held = {name: own for name, own in held.items() if own != pid or (what == "gives" and name != rest[0])}
    count = Counter(line[2] for line in lines)
    successes = Counter(line[3] for line in lines if line[2] == "succeeds")
    assert {*successes.values()} == {each.version for each in records} == {1}
    ended = {line[3] for line in lines if line[2] in ("succeeds", "skips")}
    assert ended <= {each.key.decode().removeprefix("zraft.once.").replace("%2F", "/") for each in records}
    sums = [int(line[3]) for line in lines if line[2] == "counts"]
    assert len({*sums}) == len(sums) <= max(sums) <= total <= count["asks"] - count["refused"]
    print(f"{FAULTS} faults: {turns()} turns of the singleton, {len(records)} onces, counter {total}; {dict(count)}")
