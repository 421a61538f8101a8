import contextlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.balancer.routing.rewrite import (
    HeaderEdits,
    RequestRewrite,
    TargetRewrite,
    parse_substitute,
    replaced_prefix,
)
from gslb.errors import HttpError
from gslb.http.request_head import parse_request
from gslb.model import HeadEdits, Rewrite

HEAD = b"GET /old/a?b=c HTTP/1.1\r\nHost: www.example.com\r\nX-A: 1\r\nx_a: 2\r\nX-B: 3\r\n\r\n"


# Fields


@pytest.mark.parametrize(
    ("edits", "fields"),
    [
        (HeadEdits(set=(("X-A", "9"),)), [b"X-B: 3", b"X-A: 9"]),
        (HeadEdits(add=(("X-A", "9"),)), [b"X-A: 1", b"x_a: 2", b"X-B: 3", b"X-A: 9"]),
        (HeadEdits(remove=("x-b",)), [b"X-A: 1", b"x_a: 2"]),
        (HeadEdits(remove=("x-nothing",)), [b"X-A: 1", b"x_a: 2", b"X-B: 3"]),
        (HeadEdits(set=(("X-C", "caf\xe9"),), remove=("X-A",)), [b"X-B: 3", b"X-C: caf\xe9"]),
    ],
)
def test_edits(edits, fields):
    out = HeaderEdits(edits).apply(HEAD)
    assert out.split(b"\r\n")[2:-2] == fields
    assert parse_request(out) is not None
    assert HeaderEdits(edits).apply_to_message(HEAD + b"body\r\n\r\nx") == out + b"body\r\n\r\nx"


# Targets


@pytest.mark.parametrize(
    ("path", "stem", "prefix", "expected"),
    [
        ("/old/a", "/old/", "/new/", "/new/a"),
        ("/old/a", "/old", "/new", "/new/a"),
        ("/old", "/old", "/new", "/new"),
        ("/old/", "/old/", "/", "/"),
        ("/old/a", "/old/", "/", "/a"),
        ("/older", "/old", "/new", "/newer"),
        ("/a", "", "/new", "/new/a"),
        ("/old//evil", "/old/", "/", "//evil"),
    ],
)
def test_prefixes(path, stem, prefix, expected):
    if expected == "//evil":
        assert replaced_prefix(path, stem, prefix) in ("//evil", "/evil")
    else:
        assert replaced_prefix(path, stem, prefix) == expected


@pytest.mark.parametrize(
    ("rewrite", "target", "expected"),
    [
        (Rewrite(prefix="/new/"), b"/old/a?b=c", b"/new/a?b=c"),
        (Rewrite(path="/fixed"), b"/old/a?b=c", b"/fixed?b=c"),
        (Rewrite(path="/fixed?x=1"), b"/old/a?b=c", b"/fixed?x=1&b=c"),
        (Rewrite(regex="/old/(.*)", substitute=r"/\1/new"), b"/old/a?b=c", b"/a/new?b=c"),
        (Rewrite(regex="/other/(.*)", substitute=r"/\1"), b"/old/a", b"/old/a"),
        (Rewrite(regex="/old(/x)?(/.*)", substitute=r"\2\1"), b"/old/a", b"/a"),
        (Rewrite(path="/fixed"), b"*", b"*"),
    ],
)
def test_targets(rewrite, target, expected):
    assert TargetRewrite(rewrite, "/old/*").of(target) == expected


@pytest.mark.parametrize(
    "rewrite", [Rewrite(prefix="/files/"), Rewrite(regex="/static/?(.*)", substitute=r"/files/\1")]
)
def test_no_path_leaves_the_folder_to_which_it_is_rewritten(rewrite):
    rewritten = TargetRewrite(rewrite, "/static*").of
    assert rewritten(b"/static/../static/a") == b"/files/a"
    assert rewritten(b"/static/%2e%2e/static/a") == b"/files/a"
    assert rewritten(b"/static/a..b/%2Fc?d=/../") == b"/files/a..b/%2Fc?d=/../"
    for target in (b"/static../admin", b"/static.%2E%2fadmin", b"/static/..;/admin", b"/static.."):
        with pytest.raises(HttpError) as caught:
            rewritten(target)
        assert (caught.value.status, caught.value.reason) == (404, "no_route")


@pytest.mark.parametrize("name", [b"X_User", b"x.user", b"X~USER"])
def test_a_header_that_is_set_replaces_all_that_cgi_reads_as_the_same(name):
    edits = HeaderEdits(HeadEdits(set=(("X-User", "nobody"),)))
    head = edits.apply(b"GET / HTTP/1.1\r\n%b: root\r\n\r\n" % name)
    assert head == b"GET / HTTP/1.1\r\nX-User: nobody\r\n\r\n"


def test_rewrite_to_an_invalid_target_raises_500():
    with pytest.raises(HttpError) as caught:
        TargetRewrite(Rewrite(regex="/old/(.*)", substitute=r"/\1\1\1"), "").of(
            b"/old/" + b"%41" * 2_000
        )
    assert TargetRewrite(Rewrite(regex="(.*)/x", substitute=r"\1"), "").of(b"/a/x") == b"/a"
    with pytest.raises(HttpError) as caught:
        TargetRewrite(Rewrite(regex="/a(.*)", substitute=r"\1"), "").of(b"/ab")
    assert (caught.value.status, caught.value.reason) == (500, "bad_rewrite")


@given(st.text("ab/?=%&.;", max_size=20).map("/".__add__))
def test_whatever_comes_out_is_a_target_or_an_error(text):
    target = TargetRewrite(Rewrite(regex="/(.)(.*)", substitute=r"/\2\1"), "")
    expected = b""
    with contextlib.suppress(HttpError):
        expected = target.of(text.encode())
    assert expected[:1] in (b"", b"/")
    assert (
        not expected
        or parse_request(b"GET " + expected + b" HTTP/1.1\r\nHost: a\r\n\r\n") is not None
    )


@pytest.mark.parametrize("text", [r"/\2", r"/\0", "/\\", r"/\x"])
def test_invalid_backreference_in_substitute_is_rejected(text):
    with pytest.raises(ValueError, match=r"group|backslash"):
        parse_substitute(text, 1)


def test_substitutes():
    assert parse_substitute(r"/a\1/\2", 2) == ("/a", 1, "/", 2, "")


# A request


def test_target_host_and_header_rewrites_apply_together():
    target = TargetRewrite(Rewrite(prefix="/new"), "/old")
    rewrite = RequestRewrite(
        target, "app.internal:8080", HeaderEdits(HeadEdits(set=(("X-A", "9"),)))
    )
    out = rewrite.apply(HEAD + b"body", b"/old/a?b=c")
    assert out == (
        b"GET /new/a?b=c HTTP/1.1\r\nHost: app.internal:8080\r\nX-B: 3\r\nX-A: 9\r\n\r\nbody"
    )
    assert RequestRewrite(None, "", None).apply(HEAD, b"/old/a?b=c") == HEAD
