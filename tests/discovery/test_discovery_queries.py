"""The two halves of a lookup, with stand-ins for the name server and the connections."""

from unittest.mock import MagicMock

import pytest

from zraft.discovery import resolver
from zraft.discovery.lookup import Sighting


def test_dns_query_gives_the_addresses(monkeypatch):
    monkeypatch.setattr(resolver.names, "look_up", lambda _: ("127.0.0.1",))
    queries = resolver._DnsQueries("nodes")
    assert queries.renew() == ""
    assert queries.addresses == ("127.0.0.1",)


def test_each_address_is_asked(monkeypatch):
    contact = MagicMock(silent_since=None, is_due=False)
    seen = Sighting("n1", 1)
    question = resolver.Hello(0)

    def answer(_timeout_s):
        assert contact.is_due
        assert contact.question is question
        contact.answer = seen
        contact.silent_since = None

    monkeypatch.setattr(resolver, "Connector", MagicMock())
    monkeypatch.setattr(resolver, "_Contact", lambda *_: contact)
    monkeypatch.setattr(resolver._Questions, "listen", staticmethod(answer))
    assert resolver._Questions(1, None).ask(["127.0.0.1"], question, is_first=False) == {"127.0.0.1": seen}


@pytest.mark.parametrize(
    ("has_broken", "silent_since", "sends"), [(True, 1.0, True), (True, None, False), (False, 1.0, False)]
)
def test_request_is_sent_again_only_if_it_was_lost(has_broken, silent_since, sends):
    contact = MagicMock(silent_since=silent_since, is_due=False)
    contact.take_reports.return_value = has_broken
    resolver._Contact.advance(contact)
    assert contact.send.called == sends
