"""A short run of the fuzzer, and faults in the proxy that it must find."""

import inspect
import textwrap

import h11
import httptools
import pytest

from gslb.balancer.proxy.connection import Connection
from gslb.balancer.proxy.servers.upstream import Upstream
from gslb.http import forwarding
from gslb.http.chunked import ChunkedBody, ChunkedEncoder
from tests.lab.fuzz.framing.conversation import Conversation

# name -> a function, a part of its source, and what replaces it
FAULTS = {
    "a pipelined request is sent as part of a body": (
        Connection._split_body,
        "return [body] if body else []",
        "return [data] if body else []",
    ),
    "a pipelined request is lost": (Connection._keep_rest, "self._buffer_rest(rest)", "pass"),
    "a request has a length and chunks": (
        forwarding.with_content_length,
        "Content-Length:",
        r"Transfer-Encoding: chunked\r\nContent-Length:",
    ),
    "a split size line loses its start": (
        ChunkedBody._buffer_size_line,
        "self._pending = rest",
        "self._pending = rest[-1:]",
    ),
    "data after a response is forwarded": (Upstream._forward_body, "(data[:used],)", "(data,)"),
    "a response to HEAD has a body": (Upstream._forward_head, 'request.method == b"HEAD"', "False"),
    "a chunk is longer than its size": (ChunkedEncoder.encode, "% size", "% (size - 1)"),
}


def play(seed: int) -> Conversation:
    conversation = Conversation(seed)
    print(f"seed {seed}")
    conversation.run()
    return conversation


@pytest.mark.slow
def test_h11_and_llhttp_read_what_the_proxy_forwards_as_it_did():
    conversations = [play(seed) for seed in range(200)]
    assert sum(len(one.responses) for one in conversations) > 200
    assert sum(peer.answered > 1 for one in conversations for peer in one.peers) > 20


def test_a_seed_repeats_its_conversation():
    for seed in range(20):
        first, second = ([peer.sent for peer in play(seed).peers] for _ in range(2))
        assert first == second


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.slow
def test_a_planted_fault_is_found(fault, monkeypatch):
    function, old, new = FAULTS[fault]
    source = textwrap.dedent(inspect.getsource(function))
    assert source.count(old) == 1
    names = dict(function.__globals__)
    exec(source.replace(old, new), names)  # noqa: S102 - our own source
    monkeypatch.setattr(function, "__code__", names[function.__name__].__code__)

    with pytest.raises((AssertionError, h11.RemoteProtocolError, httptools.HttpParserError)):
        list(map(play, range(200)))
