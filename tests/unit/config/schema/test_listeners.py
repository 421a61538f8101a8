"""The configuration of listeners."""

from dataclasses import replace
from pathlib import Path

import pytest

from gslb.config.compile.plan import compile_plan, edge_settings, region_settings
from gslb.model import KeyPair, Listener, ListenTls, ServerTls
from tests.support.config.config_files import FILES, changed, loaded, problems

SHORT = 'listen: ["127.0.0.1:8101"]'
LONG = """listen:
    - "127.0.0.1:8101"
    - address: "[::1]:443"
      tls:
        certificates: [{certificate: a.pem, key: a.key}, {certificate: b.pem, key: b.key, passphrase_file: b.txt}]
        min_version: "1.3"
        ciphers: ECDHE+AESGCM
        client_ca: ca.pem
      proxy_protocol: [10.0.0.0/8]
    - {address: "unix:run/http.sock", mode: "600", proxy_protocol: true}
    - {address: "127.0.0.1:80", redirect_to_https: true}
    - {address: "127.0.0.1:81", redirect_to_https: "https://www.example.com:8443/"}"""


def test_the_short_form_is_an_address(tmp_path):
    assert region_settings(loaded(tmp_path), "west").listeners == (Listener("127.0.0.1:8101"),)


def test_all_that_a_listener_may_say(tmp_path):
    config = loaded(tmp_path, {"west.yaml": changed("west.yaml", SHORT, LONG)})
    plain, tls, unix, same, other = compile_plan(
        config, generation=1, region="west", geo=None
    ).listeners

    def file(name: str) -> str:
        return str(Path(tmp_path, name))

    assert plain == Listener("127.0.0.1:8101")
    pairs = (
        KeyPair(file("a.pem"), file("a.key")),
        KeyPair(file("b.pem"), file("b.key"), file("b.txt")),
    )
    assert tls == Listener(
        "[::1]:443", ListenTls(pairs, "1.3", "ECDHE+AESGCM", file("ca.pem")), ("10.0.0.0/8",)
    )
    assert unix == Listener(
        f"unix:{file('run/http.sock')}", None, ("0.0.0.0/0", "::/0"), mode=0o600
    )
    assert (same.redirect, other.redirect) == ("https", "https://www.example.com:8443")


def test_an_edge_has_its_front_doors_listeners(tmp_path):
    text = changed(
        "gslb.yaml", 'frontdoor: {listen: ["127.0.0.1:8080"]', f"frontdoor: {{listen: [{door('a')}]"
    )
    config = loaded(tmp_path, {"gslb.yaml": text})
    [listener] = compile_plan(config, generation=1, region=None, geo=None, edge="edge-1").listeners
    assert listener == edge_settings(config, "edge-1").listeners[0]
    assert listener.tls is not None


def door(name: str) -> str:
    return f'{{address: "127.0.0.1:8080", tls: {{certificates: [{{certificate: {name}.pem, key: {name}.key}}]}}}}'


def test_tls_to_servers(tmp_path):
    settings = (
        "retries: {attempts: 3}\n"
        "      tls: {ca: ca.pem, certificate: a.pem, key: a.key}\n"
        "      proxy_protocol: v2"
    )
    config = loaded(
        tmp_path, {"west.yaml": changed("west.yaml", "retries: {attempts: 3}", settings)}
    )
    balancer = compile_plan(config, generation=1, region="west", geo=None).balancer
    ca, certificate, key = (str(tmp_path / name) for name in ("ca.pem", "a.pem", "a.key"))
    tls = balancer.pools["web"].tls
    assert tls == ServerTls(ca=ca, certificate=certificate, key=key)
    assert tls.pair == KeyPair(certificate, key)
    assert balancer.pools["web"].proxy_protocol == "v2"
    assert (balancer.pools["api"].tls, balancer.pools["api"].proxy_protocol) == (None, "")


@pytest.mark.parametrize(
    ("old", "new", "words"),
    [
        ("retries: {attempts: 3}", "tls: {sni_from_host: true}", "add server_name"),
        ("match: {", "match: {headers: {client-cert: {present: true}}, ", "not its certificate"),
        (
            "match: {",
            'request_headers: {set: {A: "{header:Client-Cert}"}}, match: {',
            "not its certificate",
        ),
    ],
)
def test_tls_settings_that_would_not_work_are_refused(tmp_path, old, new, words):
    text = FILES["west.yaml"].replace(old, new, 1)
    [problem] = problems(tmp_path, {"west.yaml": text})
    assert words in str(problem)


def test_what_a_reload_can_change(tmp_path):
    first = Listener("127.0.0.1:1")
    second = Listener("127.0.0.1:1", ListenTls(()))

    def fixed(listener: Listener) -> dict:
        settings = region_settings(loaded(tmp_path), "west")
        return replace(settings, listeners=(listener,)).fixed()

    assert fixed(first) != fixed(second)
    assert fixed(second) == fixed(Listener("127.0.0.1:1", ListenTls((KeyPair("a", "b"),), "1.3")))
    assert fixed(first) != fixed(Listener("127.0.0.1:1", proxy_networks=("10.0.0.0/8",)))
    assert fixed(first) != fixed(replace(first, http2=True))
    assert fixed(second) == fixed(replace(second, http2=True))


@pytest.mark.parametrize(
    ("listen", "message", "remedy"),
    [
        ("8101", "8101 is not a mapping", "known keys: address, http2"),
        ('{mode: "600"}', "'address' is missing", "0.0.0.0:443"),
        ('{address: "127.0.0.1:1", tsl: {}}', "unknown key 'tsl'", "did you mean 'tls'?"),
        ('{address: "127.0.0.1:1", tls: {certificates: []}}', "is empty", "at least one"),
        (
            '{address: "127.0.0.1:1", tls: {certificates: [{certificate: a, key: b}], client_certificate: optional}}',
            "client_certificate needs the authorities",
            "add client_ca",
        ),
        (
            '{address: "127.0.0.1:1", tls: {certificates: [{certificate: a}]}}',
            "'key' is missing",
            "private key",
        ),
        (
            '{address: "127.0.0.1:1", tls: {certificates: [{certificate: a, key: b}], min_version: "1.1"}}',
            "'1.1' is not a valid value",
            "known: 1.2, 1.3",
        ),
        (
            '{address: "127.0.0.1:1", tls: {certificates: [{certificate: a, key: b}], ciphers: "a b"}}',
            "is not a list of ciphers",
            "ECDHE+AESGCM",
        ),
        (
            '{address: "127.0.0.1:1", tls: {certificates: [{certificate: a, key: b}]}, redirect_to_https: true}',
            "can't redirect to HTTPS",
            "remove redirect_to_https",
        ),
        (
            '{address: "127.0.0.1:1", redirect_to_https: "http://a.example.com"}',
            "not an HTTPS URL",
            "write true",
        ),
        ('{address: "127.0.0.1:1", proxy_protocol: []}', "doesn't specify who", "write true"),
        (
            '{address: "127.0.0.1:1", proxy_protocol: [10.0.0.1/8]}',
            "is not a network",
            "10.0.0.0/8",
        ),
        ('"unix:"', "is not a Unix socket", "unix:/run/gslb/http.sock"),
        (f'"unix:/{"x" * 120}"', "is not a Unix socket", "107 bytes"),
        ('{address: "unix:/run/a", mode: "999"}', "is not a file mode", '"660"'),
    ],
)
def test_mistakes_are_reported_with_file_line_and_remedy(tmp_path, listen, message, remedy):
    text = changed("west.yaml", SHORT, f"listen:\n    - {listen}")
    [problem] = problems(tmp_path, {"west.yaml": text})
    assert problem.file.endswith("west.yaml") and problem.line == 9
    assert message in problem.message and remedy in problem.remedy


def test_two_listeners_want_the_same_place(tmp_path):
    text = changed(
        "west.yaml", SHORT, 'listen: ["unix:/run/a", {address: "unix:/run/a"}, "127.0.0.1:8101"]'
    )
    [problem] = problems(tmp_path, {"west.yaml": text})
    assert "overlaps with unix:/run/a" in problem.message


def test_a_certificate_without_its_key(tmp_path):
    settings = "retries: {attempts: 3}\n      tls: {certificate: a.pem}"
    [problem] = problems(
        tmp_path, {"west.yaml": changed("west.yaml", "retries: {attempts: 3}", settings)}
    )
    assert "belong together" in problem.message


@pytest.mark.parametrize(
    ("settings", "route", "remedy"),
    [
        ("\n      proxy_protocol: v2", "", "remove proxy_protocol"),
        ("", ", mirror: {pool: web}", "without http2"),
    ],
)
def test_what_a_pool_with_http_2_cant_do(tmp_path, settings, route, remedy):
    text = changed("west.yaml", "retries: {attempts: 3}", f"http2: true{settings}")
    [problem] = problems(tmp_path, {"west.yaml": text.replace("pool: api", f"pool: api{route}")})
    assert remedy in problem.remedy
