"""The node's side of ``zraft hooks restart``: reads each `env_file` again, and has the leader script restarted."""

from msgspec.structs import replace

from zraft.config import Config
from zraft.config.effective import Report, settings_of
from zraft.config.schema import scripts_of
from zraft.hooks.healthcheck import HealthCheck
from zraft.hooks.scheduler import HookScheduler
from zraft.hooks.scriptenv import ScriptEnvironment
from zraft.replica.scripts.placement import Placement
from zraft.wire.requests import HooksRestart, Outcome, Reply


def answer(
    request: HooksRestart, config: Config, placement: Placement, scheduler: HookScheduler, check: HealthCheck | None
) -> Reply:
    """Carry out the request. If a file is invalid, the script and its variables stay as they are."""
    found = {}
    for event, script in scripts_of(config.hooks).items():
        try:
            found[event] = ScriptEnvironment.of(script, config.path)
        except ValueError as error:
            return Reply(request.id, Outcome.INVALID, message=f"hooks.{event}: {error}")
    if request.term and (why := placement.why_no_restart(request.term)):
        return Reply(request.id, Outcome.INVALID, message=why)
    programs = {
        event: replace(program, env=found[event].env, path_env=found[event].path_env)
        for event, program in scheduler.settings.programs.items()
    }
    scheduler.settings = replace(scheduler.settings, programs=programs)
    if check is not None:
        check.set_variables(found["check"].env | found["check"].path_env)
    placement.asked_to_lead()
    return Reply(request.id, Outcome.DONE, placement.restart_script() if request.term else None)


def with_current_files(report: Report, config: Config) -> Report:
    """Return the settings of a node that has just read each `env_file`."""
    current = settings_of(replace(config, path=""))
    files = [key for key in report.settings if key.endswith(".env_file") and key in current]
    changed = {key: replace(report.settings[key], checksum=current[key].checksum) for key in files}
    return replace(report, settings=report.settings | changed)
