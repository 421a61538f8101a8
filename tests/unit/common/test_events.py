"""A node keeps a limited number of events with limited texts; the log has their whole text."""

import logging

import pytest

from gslb.common.events import EVENTS_MAX, TEXT_MAX_CHARACTERS, emit
from gslb.runtime.context import CommandLineSettings, NodeOptions

log = logging.getLogger("gslb.test")


@pytest.fixture
def node(tmp_path):
    return NodeOptions(
        role="edge",
        name="edge-1",
        node_id="",
        config_directory=tmp_path,
        command_line=CommandLineSettings(),
        environment={},
        zones=None,
    )


def test_long_texts_are_cut_where_they_are_kept_and_not_in_the_log(node, caplog):
    reason = "x" * 100_000
    with node.activate():
        emit(log, "configuration", "regions", "refused", reason, reason=reason)
    [event] = node.events
    assert len(event.text) == len(event.details["reason"]) == TEXT_MAX_CHARACTERS
    assert (caplog.records[-1].getMessage(), caplog.records[-1].reason) == (reason, reason)


def test_the_newest_are_kept(node):
    with node.activate():
        for number in range(EVENTS_MAX + 5):
            emit(log, "region", str(number), "up", level=logging.DEBUG)
    assert len(node.events) == EVENTS_MAX
    assert node.events[0].subject == "5"


def test_an_event_outside_a_node_is_only_logged(node, caplog):
    with node.activate():
        pass
    emit(log, "region", "eu-west", "down")
    assert caplog.messages == ["region eu-west is down"]
    assert not node.events
