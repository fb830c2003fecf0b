"""The hooks that only notify are exchanged beside the job."""

from msgspec.structs import replace

from tests.hooks.scheduler_rig import BOTH, cleaned, established, following, history, scheduler, serving
from zraft.hooks.programs import Program

OLD = BOTH | {"leader_changed": Program(("/old",))}
NEW = BOTH | {"leader_changed": Program(("/new",))}
ROLE = following(1, "n2")


def exchange(hooks, programs, **settings):
    hooks.exchange_hooks(replace(hooks.settings, programs=programs, **settings))


def notified():
    """Return a standby whose old `leader_changed` hook runs, as run 2."""
    hooks = cleaned(scheduler(OLD))
    assert history(hooks, ROLE) == ["leader_changed@1 higher_term"]
    return hooks


def test_running_job_gets_no_order_but_the_new_start_period():
    hooks = serving()
    exchange(hooks, hooks.settings.programs | {"candidate": Program(("/new",))}, start_period_ms=90_000)
    assert history(hooks, established(1)) == []
    assert hooks.life.is_holder and hooks.leader_hook.last.policy.start_period_ms == 90_000


def test_new_hook_learns_of_the_leader_once_and_the_old_one_keeps_its_name():
    hooks = notified()
    exchange(hooks, NEW)
    end = hooks.report_now(kind="ended", seq=2, exit_code=1, signal=None, reason="exit")
    assert (end.hook, hooks.role_hooks.retries["leader_changed"].failure) == ("/old", "")
    assert [order["argv"][0] for order in hooks.observe_now(ROLE)] == ["/new"]
    hooks.ended(3)
    exchange(hooks, NEW)
    assert history(hooks, ROLE) == []


def test_removed_hook_may_finish():
    hooks = notified()
    exchange(hooks, BOTH)
    hooks.ended(2)
    assert history(hooks, ROLE) == []


def test_removed_hook_is_not_retried():
    hooks = notified()
    hooks.ended(2, exit_code=1)
    exchange(hooks, BOTH)
    hooks.now_ms += 600_000
    assert history(hooks, ROLE) == []


def test_variables_that_waited_for_the_old_hooks_are_dropped():
    hooks = serving()
    used = []
    hooks.change_variables(lambda: used.append("old"))
    exchange(hooks, hooks.settings.programs)
    hooks.rereading.use_newest()
    assert used == []


def test_repair_of_the_follower_hook_counts_after_new_variables():
    hooks = serving()
    reread = hooks.settings.programs | {"leader": replace(hooks.settings.leader, env={"TOKEN": "new"})}
    hooks.use(replace(hooks.settings, programs=reread))
    hooks.retire(replace(hooks.settings, programs=reread | {"follower": Program(("/repaired",))}))
    (cleanup,) = hooks.observe_now(following(2))
    hooks.ended(2, None, "stopped")
    hooks.ended(cleanup["seq"], exit_code=127)
    assert hooks.retirement.is_free
