"""Plants known bugs, one at a time, in a copy of the project, and shows which check finds each.

    scripts/faults/planted-bugs                              all bugs
    scripts/faults/planted-bugs no_noop vote_given_twice     only these bugs
    scripts/faults/planted-bugs --sample 6                   six bugs, chosen by the commit; first those in the files that it changes
    scripts/faults/planted-bugs --changed-since COMMIT       the bugs in the files that have changed since a commit
    scripts/faults/planted-bugs --expected                   run only the checks that are expected to find a bug
    scripts/faults/planted-bugs --check simulator            run only this check
    scripts/faults/planted-bugs --fit                        run no check; only list the patches that do not fit the code

Checks run until one fails, the expected ones first. For each bug the output has its name, the check that found it, the
seeds or seconds that this took, and a command that reproduces the failure in a copy with the bug. The exit code is 1 if
a bug was not found, if a check fails without any bug, or if a patch does not fit. Patches are repaired only for a
release, so a sample is drawn from those that fit.
"""

import argparse
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from hashlib import sha256
from pathlib import Path

from tests.planted import planted_checks
from tests.planted.planted_bug import ROOT, Bug, all_bugs
from tests.planted.planted_checks import CHECKS, Verdict

COPIED = ["zraft", "tests", "scripts", "config", "pyproject.toml", "Procfile", "README.md"]


@contextmanager
def copied_project() -> Iterator[Path]:
    """Create a copy of the project, and delete it afterwards."""
    with tempfile.TemporaryDirectory(prefix="zraft-planted-") as folder:
        for name in COPIED:
            source, target = ROOT / name, Path(folder) / name
            if source.is_dir():
                shutil.copytree(source, target)
            else:
                shutil.copy2(source, target)
        yield Path(folder)


def hunt(bug: Bug, names: Sequence[str]) -> list[Verdict]:
    """Plant `bug` and run checks until one finds it. Return the verdicts of all that ran."""
    verdicts = []
    with copied_project() as tree:
        path = tree / bug.file
        path.write_text(bug.planted(path.read_text()))
        for name in names:
            verdicts.append(planted_checks.run(name, tree))
            if verdicts[-1].finding:
                break
    return verdicts


def run_without_bug(name: str) -> Verdict:
    """Run a check without any bug. If it fails, its findings prove nothing."""
    with copied_project() as tree:
        return planted_checks.run(name, tree)


def git(*words: str) -> list[str]:
    return subprocess.check_output(["git", *words], cwd=ROOT, text=True).splitlines()


def sample_of(bugs: list[Bug], count: int, commit: str, changed: Sequence[str]) -> list[Bug]:
    """Return the same bugs for the same commit: first those in its `changed` files."""
    return sorted(bugs, key=lambda bug: (bug.file not in changed, sha256(f"{commit} {bug.name}".encode()).digest()))[
        :count
    ]


def chosen(bugs: list[Bug], names: list[str], sample: int | None, since: str | None) -> list[Bug]:
    """Return the selected bugs."""
    bugs = [bug for bug in bugs if not names or bug.name in names]
    if since is not None:
        changed = git("diff", "--name-only", since, "--")
        bugs = [bug for bug in bugs if bug.file in changed]
    if sample is None:
        return bugs
    commit, *changed = git("log", "-1", "--first-parent", "--format=%H", "--name-only")
    return sample_of([bug for bug in bugs if bug.misfit() is None], sample, commit, changed)


def order(bug: Bug, check: str | None, *, expected: bool) -> list[str]:
    """Return the checks to run: the expected ones first, then the others by their cost."""
    if check:
        return [check]
    return [*bug.checks, *(name for name in CHECKS if name not in bug.checks and not expected)]


def lines_of(bug: Bug, verdicts: list[Verdict]) -> list[str]:
    """Return the lines to print for a bug."""
    last = verdicts[-1]
    took_s = sum(verdict.took_s for verdict in verdicts)
    found = last.finding
    if found is None:
        tried = ", ".join(f"{each.check}{f' ({each.trouble})' if each.trouble else ''}" for each in verdicts)
        return [f"{bug.name:36} NOT FOUND by {tried} in {took_s:.0f} s", f"    {bug.what}"]
    seeds = f"{found.seeds} seed{'s' if found.seeds != 1 else ''}, " if found.seeds is not None else ""
    where = found.where.split("::", 1)[-1]
    return [f"{bug.name:36} {last.check:10} {seeds}{last.took_s:.0f} s  {where}", f"    {found.replay}"]


def main() -> int:
    """Parse the arguments, test the bugs, and return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", metavar="NAME")
    parser.add_argument("--jobs", type=int, default=2)
    parser.add_argument("--sample", type=int)
    parser.add_argument("--changed-since", metavar="COMMIT")
    parser.add_argument("--check", choices=list(CHECKS))
    parser.add_argument("--expected", action="store_true")
    parser.add_argument("--fit", action="store_true")
    parser.add_argument("--no-sound", action="store_true", help="do not run the checks without a bug first")
    args = parser.parse_args()
    unknown = set(args.names) - {bug.name for bug in all_bugs()}
    if unknown:
        parser.error(f"unknown bug: {', '.join(sorted(unknown))}; see tests/planted/bugs")
    bugs = chosen(all_bugs(), args.names, args.sample, args.changed_since)
    misfits = [reason for bug in bugs if (reason := bug.misfit())]
    if misfits or args.fit:
        print(*misfits, f"{len(bugs) - len(misfits)} of {len(bugs)} patches fit", sep="\n")
        return 1 if misfits else 0
    orders = [order(bug, args.check, expected=args.expected) for bug in bugs]
    needed = [name for name in CHECKS if any(name == names[0] for names in orders)]
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with ThreadPoolExecutor(args.jobs) as pool:
        try:
            return campaign(pool, bugs, orders, [] if args.no_sound else needed)
        finally:
            pool.shutdown(wait=False, cancel_futures=True)
            planted_checks.end_all()


def campaign(pool: ThreadPoolExecutor, bugs: list[Bug], orders: list[list[str]], needed: list[str]) -> int:
    """Run the `needed` checks without a bug, then test all bugs. Return the exit code."""
    broken = [verdict for verdict in pool.map(run_without_bug, needed) if verdict.finding or verdict.trouble]
    for verdict in broken:
        print(f"{verdict.check} fails without any bug: {verdict.finding or verdict.trouble}", flush=True)
    if broken:
        return 1
    missed = 0
    for bug, verdicts in zip(bugs, pool.map(hunt, bugs, orders), strict=True):
        print("\n".join(lines_of(bug, verdicts)), flush=True)
        missed += verdicts[-1].finding is None
    print(f"{len(bugs)} planted, {len(bugs) - missed} found")
    return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main())
