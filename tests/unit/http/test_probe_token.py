"""Only nodes with the cluster's secret can make the token of its probes."""

from gslb.http.probe_token import SEARCHED_BYTES, has_token, probe_tokens


def test_the_token_depends_on_the_secret_and_does_not_contain_it():
    [token] = probe_tokens("example", ["secret"])
    assert token not in (*probe_tokens("example", ["other"]), *probe_tokens("example", []))
    assert b"secret" not in token


def test_nodes_recognise_each_other_while_the_secret_changes():
    [old] = probe_tokens("example", ["old"])
    assert has_token(b"X-Gslb-Probe: %b\r\n" % old, probe_tokens("example", ["new", "old"]))


def test_a_client_that_imitates_a_probe_has_no_token():
    tokens = probe_tokens("example", ["secret"])
    assert not has_token(b"GET /.well-known/gslb HTTP/1.1\r\nX-Gslb-Probe: gslb-0\r\n", tokens)
    assert not has_token(bytes(SEARCHED_BYTES) + tokens[0], tokens)
