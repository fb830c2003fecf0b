"""The words in a module's name are separated by underscores. These names break that rule, and must stay."""

from tests.support.sandbox import ROOT

NAMES_THAT_STAY = {
    "it is an alias for an older release, or is started by its path": """
        cli/commandkeeper cli/lockguard client/eventlog client/leaderperiods client/observe/readywait hooks/shellwords
        node/loadcheck
    """,
    "it is a released import path": "client/asyncparts client/distdict client/leaseclient client/querywatch",
    "pickles name it as the home of a public class": "client/lockholders client/observe/leaderperiods testing/inmemory",
    "configurations and running processes start its program": "floatingip/__init__",
    "a running process of 0.20 may load it after an upgrade, or a module that imports it": """
        client/job/readywait client/observe/eventlog config/projectpaths config/upoptions floatingip/commandline
        gateway/waitingroom job/checking/jobshell job/checking/shellcheck job/checking/startcheck job/scriptenv
        job/shellwords job/state/jobstate job/state/jobwords machines/errortext machines/replicated/flatwarning
        machines/replicated/legacysharing machines/replicated/querytime machines/replicated/typeinfo
        machines/snapshotmarks node/preflightwatch orderedset system/filelock system/ownthreads system/socketpaths
        wire/jobstop wire/scriptlease wire/splitbrain
    """,
}
"""By their reason. `tests/compatibility/late_set.py` finds the last kind."""


def test_names_that_must_stay_exist():
    missing = [
        f"zraft/{name}.py must stay, because {reason}"
        for reason, names in NAMES_THAT_STAY.items()
        for name in names.split()
        if not (ROOT / f"zraft/{name}.py").exists()
    ]
    assert not missing
