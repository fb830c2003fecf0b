"""Keywords have any letter case and numbers may have quotes, but only where the schema expects either."""

import pytest

from zraft import config
from zraft.errors import ConfigError

NODE = "nodes: [{id: N1, peer: 'tcp://h:1', client: 'tcp://h:2', events: 'tcp://h:3', priority: '7'}]\n"


def load(text):
    return config.load("/c.yaml", text=NODE + text, env={})


@pytest.mark.parametrize(
    "typed",
    [
        "hooks: {leader: {run: x, mode: Service, on_failure: STEP_DOWN, sigterm: Group, timeout_ms: '9'}}",
        "hooks: {follower: {run: x, on_failure: Ignore}, check: {run: x, rise: '4'}}",
        "hooks: {grace_ms: '3000', clock_drift_max: '0.25', yield_after_ms: '900'}",
        "election: {failback_after_ms: AUTO}",
        "election: {failback_after_ms: '0'}",
        "membership: {promote: Manual}",
        "cluster: {faults: Enabled}",
    ],
)
def test_spelling_changes_no_value(typed):
    assert load(typed) == load(typed.lower().replace("'", ""))


def test_text_stays_as_written():
    found = load("cluster: {name: '3000'}\nhooks: {leader: {run: [/X, Service, '1'], user: '10', env: {A: Auto}}}")
    assert (found.cluster.name, found.nodes[0].id, found.nodes[0].priority) == ("3000", "N1", 7)
    assert found.hooks.leader == config.HookProgram(("/X", "Service", "1"), user="10", env={"A": "Auto"})


@pytest.mark.parametrize("value", ["0", "-1", "1.5", "3 s", "3,000", "nan", "true", "null", "", "9" * 5_000], ids=len)
def test_quotes_admit_no_other_value(value):
    with pytest.raises(ConfigError, match="must be a whole number"):
        load(f"hooks: {{yield_after_ms: '{value}'}}")
