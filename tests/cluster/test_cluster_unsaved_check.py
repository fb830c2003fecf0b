"""A check that a flag gives for one start, as beside ``--config``."""

from zraft import config
from zraft.cluster.rundirectory import RunDirectory, Scripts
from zraft.config.upoptions import Additions


def test_check_that_is_not_saved_keeps_the_user_of_the_node(tmp_path):
    """Such a flag stands in a unit that nobody edits at an upgrade, and the check may need root."""
    directory = RunDirectory(tmp_path)
    job = "hooks: {leader: {run: [/bin/true], user: nobody, env: {A: b}}}\n"
    directory.write(directory.text(1, Scripts()) + job)
    flags = Additions({"hooks.check": "/bin/true"})
    check = config.load(directory.file, env=flags.added_to({})).hooks.check
    assert check.user is None
    assert check.env == {}
