"""Runs the explorer of the script lease; exit code 1 if leader scripts overlap, or another rule of the proof is broken."""

import argparse
import sys
import time

from tests.explorer.reloads import Change
from tests.explorer.search import LONG, SHORT, Bounds, explore
from zraft.config.job.definition import Mode


def main() -> int:
    parser = argparse.ArgumentParser(prog="scripts/faults/explore", description=__doc__)
    parser.add_argument("--long", action="store_true", help="the long form; it takes minutes, and some GiB")
    parser.add_argument("--mode", type=Mode, help="one search with this mode of the leader script, and these bounds:")
    for name, default in (("ticks", 2), ("faults", 0), ("terms", 3), ("yield-ticks", 1), ("stops", 0)):
        parser.add_argument(f"--{name}", type=int, default=default)
    parser.add_argument("--restarts", action="store_true", help="the service has on_success: restart")
    parser.add_argument("--finishes", type=int, help="the job has a stop grace, and so many planned stops may begin")
    parser.add_argument("--power-off", choices=("wait", "block"), help="the job has a power-off hook with this policy")
    parser.add_argument("--blocks", action="store_true", help="the follower hook blocks; mode any then leaves a daemon")
    parser.add_argument("--from-election", action="store_true", help="begin when the holder's successor has won")
    parser.add_argument("--operator", action="store_true", help="the operator may assume that the job is stopped")
    parser.add_argument("--reloads", type=int, default=0, help="how often a host may get its other job")
    parser.add_argument("--change", type=Change, choices=Change, default=Change.GRACE, help="how the new job differs")
    parser.add_argument("--node-restarts", type=int, default=0, help="how often a node may restart after a failed stop")
    given = parser.parse_args()
    form = LONG if given.long else SHORT
    chosen = Bounds(
        given.mode,
        given.ticks,
        given.faults,
        given.terms,
        given.yield_ticks,
        given.restarts,
        given.stops,
        given.finishes,
        given.power_off,
        blocks=given.blocks,
        begins_with_election=given.from_election,
        has_operator=given.operator,
        reloads=given.reloads,
        change=given.change,
        node_restarts=given.node_restarts,
    )
    for bounds in [chosen] if given.mode else form:
        began = time.process_time()
        result = explore(bounds)
        named = ", ".join(f"{name} {value}" for name, value in bounds._asdict().items() if name != "purpose")
        print(f"{named}: {result.states:,} states, {time.process_time() - began:.0f} s of CPU time", flush=True)
        if result.trace:
            print("a rule is broken, after:", *result.trace, sep="\n  ")
            return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
