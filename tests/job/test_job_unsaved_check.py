"""A check that a flag gives for one start, as beside ``--config``."""

from zraft import config
from zraft.cluster.run_directory import RunDirectory
from zraft.config.job.edit import JobEdit


def test_check_that_is_not_saved_keeps_the_user_of_the_node(tmp_path):
    """Such a flag stands in a unit that nobody edits at an upgrade, and the check may need root."""
    directory = RunDirectory(tmp_path)
    job = "hooks: {leader: {run: [/bin/true], user: nobody, env: {A: b}}}\n"
    directory.write(directory.text(1, JobEdit()) + job)
    of_old_supervisor = {"_ZRAFT_UP": '[{"hooks.check": "/bin/true"}, {}, null]'}
    check = config.load(directory.file, env=of_old_supervisor).hooks.check
    assert check.user is None
    assert check.env == {}
