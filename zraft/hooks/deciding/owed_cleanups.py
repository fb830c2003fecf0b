"""Says which cleanups this node still owes. `debts` keeps the list, also across restarts of the node. No I/O."""

from msgspec.structs import replace

from zraft.hooks.cleanup_settings import cleaners_of, new_debt, place_to_repair
from zraft.hooks.deciding.debts import Debt, Debts
from zraft.hooks.deciding.lifecycle import Lifecycle
from zraft.hooks.guard.script_lease import CLEANERS
from zraft.hooks.programs import HookSettings
from zraft.wire.event_types import HookEvent
from zraft.wire.script_exit import ScriptExit


class Cleanups:
    """The runs of the leader hook that no cleanup has undone."""

    lost_service = ""
    """A warning if the node has started with a debt that its changed scripts cannot settle."""

    def __init__(self, settings: HookSettings, life: Lifecycle) -> None:
        self._settings = settings
        self._life = life
        self.debts = Debts(new_debt(settings), settings.debts, ignores_failures=not settings.retries("follower"))
        self.has_hook = "follower" in cleaners_of(settings)
        """Whether there is a `follower` script that does more than the bundled one, or than removing floating IPs."""

    @property
    def due(self) -> list[Debt]:
        """The debts apart from that of the run in effect."""
        return self.debts.owed[:-1] if self._life.is_holder else self.debts.owed

    @property
    def is_owed(self) -> bool:
        """See `Condition.owes_cleanup`."""
        return any(each.is_lasting or self.has_hook for each in self.due)

    @property
    def lacks_hook(self) -> bool:
        """See `Condition.lacks_cleanup`."""
        return not self.has_hook and any(each.is_lasting for each in (self.debts.new, *self.debts.owed))

    @property
    def to_repair(self) -> str:
        """See `Condition.to_repair`."""
        failed = [each for each in self.due if each.has_failed]
        return place_to_repair(self._settings, failed[-1].links) if failed else ""

    def uncleaned_releases(self) -> list[str]:
        """Return where a cleanup is owed for runs before the newest one, as `place_to_repair` names it."""
        return [place_to_repair(self._settings, each.links) for each in self.debts.owed[:-1]]

    def follow(self, event: HookEvent, *, has_leader_hook_succeeded: bool) -> HookEvent:
        """Bring the debts up to date, and return the event with what it must record of them."""
        self.debts.observe(event)
        lacks_mode = event.event == "leader" and not self._settings.programs["leader"].is_mode_given
        if lacks_mode and has_leader_hook_succeeded:
            self.debts.script_exited()
        end = ScriptExit.of_event(event)
        if event.event in CLEANERS and end is not None and not end.has_code_0:
            event = replace(event, to_repair=self.to_repair)
        return self.debts.for_record(event)
