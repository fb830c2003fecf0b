"""The application, without a cluster."""

from unittest.mock import Mock

from zraft.gateway.app import create_app
from zraft.gateway.settings import Settings


def test_state_has_what_the_routes_need() -> None:
    settings = Settings()
    backend = Mock()
    credentials = Mock()
    state = create_app(settings, backend, credentials).state
    assert (state.backend, state.settings, state.logins) == (backend, settings, credentials.logins)
