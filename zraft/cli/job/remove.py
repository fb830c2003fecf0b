"""``zraft job remove``: removes the job and its hooks from this host."""

from zraft.cli.common.options import AsJson
from zraft.cli.job.place import Directory, DryRun, OwnFile, file_to_change
from zraft.cli.job.set import Force
from zraft.config.job.edit import NONE, JobEdit
from zraft.job.state.runs import has_job
lazy from zraft.cli.job.editor import Editor


def remove(
    *,
    force: Force = False,
    dry_run: DryRun = False,
    directory: Directory = None,
    config_file: OwnFile = None,
    as_json: AsJson = False,
) -> None:
    """Remove the job from this host.

    This removes the job's command, its leader, follower and stop hooks, its health check and its floating IPs, and
    resets its grace periods. The change is applied as by zraft job set. The command names the hosts that still have the
    job.

    Exit code 1: the change is saved, but a node still has the job, so its service may be up.
    """
    editor = Editor(file_to_change(directory, config_file), directory, dry_run=dry_run, as_json=as_json, force=force)
    # `NONE` is the word "none", with which a flag of `job set` removes a part of the job.
    edit = JobEdit(leader=NONE, follower=NONE, check=NONE, stop=NONE, power_off=NONE, resets_grace=True)
    outcome = editor.change(edit, [NONE])  # The list is that of the floating IPs.
    hosts = {name: each.host for name, each in outcome.others.items() if each is not None and has_job(each)}
    silent = [name for name, each in outcome.others.items() if each is None]
    if hosts:
        listed = ", ".join(f"{name} (host {host})" for name, host in hosts.items())
        editor.say(f"the job is still on {listed}; run zraft job remove there too")
    if silent:
        editor.say(f"no answer from {', '.join(silent)}, which may still have the job")
    editor.finish(outcome, still_on=hosts, no_answer=silent)
