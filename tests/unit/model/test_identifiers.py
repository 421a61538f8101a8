"""Compound names are split into their parts, and written as they were read."""

import pytest

from gslb.model.identifiers import NodeId, OverrideTarget, ServerKey

CASES = {
    "edge-1": NodeId("edge-1"),
    "eu-west/host-a": NodeId("eu-west", "host-a"),
    "web/[::1]:80": ServerKey("web", "[::1]:80"),
    "web": ServerKey("web", ""),
    "eu-*": OverrideTarget("eu-*"),
    "eu-west/web": OverrideTarget("eu-west", "web"),
    "eu-west/web/web-1": OverrideTarget("eu-west", "web", "web-1"),
    "www.example.com@eu-west": OverrideTarget("eu-west", service="www.example.com"),
}


@pytest.mark.parametrize(("text", "identifier"), CASES.items())
def test_a_name_is_parsed_and_written(text, identifier):
    assert type(identifier).parse(text) == identifier
    assert str(identifier) == text
