"""For commands that run on and on: waits until a cluster that is found by a name is there."""

import sys

from zraft.config import Config
from zraft.errors import ClusterReplaced, Unavailable
from zraft.signals import MonitorSignals

_CHECK_EVERY_S = 0.2


def awaited(config: Config) -> Config | None:
    """Return the configuration with the id and the members of the cluster; None if a signal ends the command first."""
    if config.discovery.dns is None:
        return config
    from zraft.discovery.finding import located  # noqa: PLC0415 - most clusters list their nodes
    from zraft.discovery.surveyor import surveyor_of  # noqa: PLC0415

    surveyor, survey, said = surveyor_of(config), None, ""
    with MonitorSignals() as signals:
        while not signals.ended:
            survey = surveyor.wait(survey, _CHECK_EVERY_S)
            try:
                if surveyor.is_recent:
                    return located(config)
            except ClusterReplaced:
                raise
            except Unavailable as error:
                if str(error) != said:
                    print(f"zraft: note: waiting: {error}", file=sys.stderr, flush=True)
                said = str(error)
            finally:
                signals.take()
    return None
