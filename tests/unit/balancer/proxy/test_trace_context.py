"""W3C Trace Context, and who decides that a request is sampled."""

import pytest

from gslb.balancer.proxy.trace_context import SAMPLED, join_trace

TRACE, PARENT = "5a" * 16, "7b" * 8
BODY = b"\r\n\r\ntraceparent: in the body\r\n"


def join(*lines, share=0.0, is_trusted=True):
    head = "\r\n".join(("POST / HTTP/1.1", "Host: a", *lines)).encode()
    context, message = join_trace(head + BODY, share, is_trusted=is_trusted)
    assert message.endswith(BODY)
    return context, message.removesuffix(BODY).decode().split("\r\n")[2:]


@pytest.mark.parametrize(
    ("is_trusted", "received", "share", "sent", "has_parent"),
    [
        (True, "01", 0.0, "01", True),
        (True, "ff", 0.0, "03", True),
        (False, "01", 0.0, "00", True),
        (False, "03", 0.0, "02", True),
        (False, "01", 1.0, "01", True),
        (False, "00", 1.0, "01", False),
    ],
)
def test_a_trace_goes_on_but_only_a_trusted_sender_decides_on_sampling(
    is_trusted, received, share, sent, has_parent
):
    line = f"TraceParent: \t00-{TRACE}-{PARENT}-{received} "
    context, lines = join(line, "tracestate: a=b", share=share, is_trusted=is_trusted)
    assert lines == [
        "tracestate: a=b",
        f"traceparent: 00-{TRACE}-{context.span_id.decode()}-{sent}",
    ]
    assert context.span_id.decode() != PARENT
    assert context.parent_id.decode() == (PARENT if has_parent else "")


def test_a_trusted_senders_refusal_to_sample_is_passed_on_unchanged():
    line = f"traceparent: 00-{TRACE}-{PARENT}-00"
    assert join(line, share=1.0)[1] == [line]


def test_a_later_version_of_traceparent_is_read_and_sent_as_version_0():
    assert join(f"traceparent: 01-{TRACE}-{PARENT}-00-more")[1] == [
        f"traceparent: 00-{TRACE}-{PARENT}-00"
    ]


@pytest.mark.parametrize(
    "values",
    [
        [],
        [""],
        [f"ff-{TRACE}-{PARENT}-01"],
        [f"00-{TRACE}-{PARENT}-01-more"],
        [f"01-{TRACE}-{PARENT}-01more"],
        [f"00-{TRACE.upper()}-{PARENT}-01"],
        [f"00-{'0' * 32}-{PARENT}-01"],
        [f"00-{TRACE}-{'0' * 16}-01"],
        [f"00-{TRACE}-{PARENT}-01"] * 2,
    ],
)
def test_without_one_valid_traceparent_a_new_trace_begins_without_the_old_state(values):
    context, lines = join(*(f"traceparent: {value}" for value in values), "Tracestate: a=b")
    assert context.trace_id.decode() not in (TRACE, "0" * 32)
    assert (context.flags, context.parent_id) == (0, b"")
    assert lines == [context.line.decode().strip()]


def test_the_configured_share_of_new_traces_is_sampled(monkeypatch):
    monkeypatch.setattr(
        "gslb.balancer.proxy.trace_context.random", iter(n / 100 for n in range(100)).__next__
    )
    assert sum(join(share=0.25)[0].flags & SAMPLED for _ in range(100)) == 25
