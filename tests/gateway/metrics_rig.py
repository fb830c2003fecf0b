"""Reads the metrics of a gateway."""

import shutil

import pytest
from prometheus_client.parser import text_string_to_metric_families

from tests.gateway.gateway_rig import Gateway

Numbers = dict[str, float]
needs_promtool = pytest.mark.skipif(
    shutil.which("promtool") is None, reason="promtool is not installed: apt-get install prometheus"
)


def numbers(text: str) -> Numbers:
    """Return the sum over all labels of each metric."""
    found: Numbers = {}
    for family in text_string_to_metric_families(text):
        for sample in family.samples:
            found[sample.name] = found.get(sample.name, 0) + sample.value
    return found


def scrape(gateway: Gateway) -> Numbers:
    answer = gateway.get("/metrics")
    assert answer.code == 200
    assert answer.headers["content-type"] == "text/plain; version=0.0.4; charset=utf-8"
    return numbers(answer.text)
