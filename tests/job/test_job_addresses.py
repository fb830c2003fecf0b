"""Hosts are compared by their floating IPs, and by whether a command runs behind them."""

from zraft.job.state.addresses import setup_of


def test_setup_tells_whether_a_command_runs_behind_the_addresses() -> None:
    assert setup_of(iter(["192.0.2.9"]), has_service=False) == {"192.0.2.9"}
    assert setup_of(iter(["192.0.2.9"]), has_service=True) == {"192.0.2.9", "with a script"}
