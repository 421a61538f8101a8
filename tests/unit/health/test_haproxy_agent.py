"""HAProxy's agent protocol: the state after each line, whatever an agent sends."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.health.check import ProbeReply
from gslb.health.haproxy_agent import PERCENT_MAX, AgentQuery, AgentReply, update_reply
from gslb.model import State


def after(*lines):
    reply = AgentReply()
    for line in lines:
        reply = update_reply(reply, line)
    return reply


@pytest.mark.parametrize(
    ("lines", "share", "state"),
    [
        ((b"75%\n",), 0.75, None),
        ((b"75% ready\r\n",), 0.75, None),
        ((b"drain\n",), 1.0, State.DRAINING),
        ((b"drain\n", b"50%\n"), 0.5, State.DRAINING),  # what is not said again holds on
        ((b"maint\n", b"ready\n"), 1.0, None),
        ((b"down#no disk\n",), 1.0, State.DOWN),
        ((b"down\n", b"ready\n"), 1.0, State.DOWN),  # ready ends maint and drain only
        ((b"down\n", b"up\n"), 1.0, None),
        ((b"stopped\t30%,maint\n", b"up\n"), 0.3, State.DRAINING),
        ((b"UP 10%\n",), 0.1, None),
        ((b"0%\n",), 0.0, None),
        ((b"\n",), 1.0, None),
        ((b"50%\nignored 10%\n",), 0.5, None),
        ((b"1001%\n",), 1.0, None),
    ],
)
def test_agent_reply_keywords_set_share_and_state(lines, share, state):
    reply = after(*lines)
    assert (reply.share, reply.state) == (share, state)


def test_what_is_not_obeyed_or_not_understood_is_reported():
    reply = after(b"maxconn:30 wibble 80%\n")
    assert "maxconn:30 is ignored" in reply.text
    assert "'wibble' is not recognized" in reply.text
    assert reply.share == 0.8
    assert "no disk" in after(b"fail#no disk\x1b[31m\n").text
    assert "\x1b" not in after(b"fail#no disk\x1b[31m\n").text


@given(st.lists(st.binary(max_size=600), max_size=5))
def test_whatever_an_agent_says_it_stays_within_its_limits(lines):
    reply = after(*lines)
    assert 0 <= reply.share <= PERCENT_MAX / 100
    assert reply.state in {None, State.DOWN, State.DRAINING}
    assert len(reply.text) < 1000


def test_agent_query_sends_its_string_and_expects_one_line():
    query = AgentQuery(b"state\n")
    assert query.request().send == b"state\n"
    assert query.is_complete(b"75%\n")
    assert not query.is_complete(b"75%")
    assert query.evaluate(ProbeReply(body=b"75%")).ok
    assert not query.evaluate(ProbeReply(body=b"")).ok
