"""Configured certificates and keys are loaded, and errors are reported with file and line."""

import time

import pytest
from cryptography.x509.oid import ExtendedKeyUsageOID

from gslb.config.files.source import KeyChecks
from gslb.config.load import load
from gslb.errors import ConfigError
from tests.support.config.config_files import FILES, changed, write
from tests.support.tls.certificates import CLIENT_AUTH, SERVER_AUTH, Authority

SHORT = 'listen: ["127.0.0.1:8101"]'


@pytest.fixture
def authority(tmp_path):
    return Authority(tmp_path / "keys")


def with_tls(pair: str, more: str = "") -> dict:
    tls = f"{{certificates:\n        [{pair}]{more}}}"
    listen = f'listen:\n    - address: "127.0.0.1:8443"\n      tls: {tls}'  # not that of the url
    return {**FILES, "west.yaml": changed("west.yaml", SHORT, listen)}


def messages_of(folder, files, keys=None):
    folder = folder / "files"
    folder.mkdir(exist_ok=True)
    write(folder, files)
    try:
        load(folder, environment={}, keys=keys)
    except ConfigError as error:
        return list(error.problems)
    return []


ALL = KeyChecks(None, time.time())


def test_good_pairs_are_no_problem(tmp_path, authority):
    issued = authority.issue("*.example.com", passphrase="secret")
    (tmp_path / "pass").write_text("secret\n")
    pair = issued.listen.replace("}", f', passphrase_file: "{tmp_path / "pass"}"}}')
    assert messages_of(tmp_path, with_tls(pair, f', client_ca: "{authority.file}"'), ALL) == []


@pytest.mark.parametrize(
    ("spoil", "path", "message", "remedy"),
    [
        (lambda i, a: i.key.unlink(), "key", "can't read", "write the path"),
        (lambda i, a: i.certificate.unlink(), "certificate", "can't read", "write the path"),
        (
            lambda i, a: i.key.write_bytes(a.issue("b").key.read_bytes()),
            "key",
            "is not the key of",
            "was requested",
        ),
        (
            lambda i, a: a.issue("*.example.com", days=-2).copy_to(i),
            "certificate",
            "expired on",
            "renew it",
        ),
        (
            lambda i, a: a.issue("a", passphrase="x").copy_to(i),
            "key",
            "is encrypted",
            "passphrase_file",
        ),
        (
            lambda i, a: i.certificate.write_text("nothing"),
            "certificate",
            "contains no certificate",
            "PEM",
        ),
    ],
)
def test_bad_pairs_are_reported(tmp_path, authority, spoil, path, message, remedy):
    issued = authority.issue("*.example.com")
    spoil(issued, authority)
    [problem] = messages_of(tmp_path, with_tls(issued.listen), ALL)
    assert problem.file.endswith("west.yaml") and problem.line == 11
    assert problem.path == f"balancer.listen[0].tls.certificates[0].{path}"
    assert message in problem.message and remedy in problem.remedy


def test_a_cut_off_ca_file_stops_only_a_check(tmp_path, authority):
    bundle = tmp_path / "clients.pem"
    bundle.write_bytes(authority.file.read_bytes() + authority.file.read_bytes()[:100])
    files = with_tls(
        authority.issue("*.example.com").listen,
        f', client_ca: "{bundle}", client_certificate: optional',
    )
    files["east.yaml"] += "allow_plaintext: true\n"
    assert messages_of(tmp_path, files, KeyChecks()) == []
    folder = tmp_path / "files"
    [problem] = load(folder, environment={}, keys=KeyChecks()).tolerated
    assert "is cut off" in problem.message
    with pytest.raises(ConfigError, match="is cut off"):
        load(folder, environment={}, keys=KeyChecks(), strict=True)


def test_a_wrong_key_for_redis_stops_only_a_check(tmp_path, authority):
    certificate, key = authority.issue("a").certificate, authority.issue("b").key
    url = f"rediss://127.0.0.1?ssl_ca_certs=elsewhere&ssl_certfile={certificate}&ssl_keyfile={key}"
    region = changed("west.yaml", SHORT, f'{SHORT}\n  limits_redis: "{url}"')
    assert messages_of(tmp_path, {**FILES, "west.yaml": region}, KeyChecks()) == []
    [problem] = load(tmp_path / "files", environment={}, keys=KeyChecks()).tolerated
    assert problem.message == f"{key} is not the key of its certificate"


def as_server(issued):
    files = with_tls(issued.listen)
    return files | {"east.yaml": files["east.yaml"] + "allow_plaintext: true\n"}


def as_pool_client(issued):
    tls = f"retries: {{attempts: 3}}\n      tls: {issued.listen}"
    return {**FILES, "west.yaml": changed("west.yaml", "retries: {attempts: 3}", tls)}


def as_redis_client(issued):
    url = f"rediss://127.0.0.1?ssl_certfile={issued.certificate}&ssl_keyfile={issued.key}"
    return {**FILES, "west.yaml": changed("west.yaml", SHORT, f'{SHORT}\n  limits_redis: "{url}"')}


@pytest.mark.parametrize(
    ("use", "needed", "other", "name"),
    [
        (as_pool_client, CLIENT_AUTH, SERVER_AUTH, "clientAuth"),
        (as_redis_client, CLIENT_AUTH, SERVER_AUTH, "clientAuth"),
        (as_server, SERVER_AUTH, CLIENT_AUTH, "serverAuth"),
    ],
    ids=["pool", "Redis", "listener"],
)
def test_a_certificate_for_another_use_stops_only_a_check(
    tmp_path, authority, use, needed, other, name
):
    folder = tmp_path / "files"
    for usages in ([], [needed], [other, ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE]):
        issued = authority.issue("*.example.com", usages=usages)
        assert messages_of(tmp_path, use(issued), ALL) == []
        load(folder, environment={}, keys=ALL, strict=True)

    issued = authority.issue("*.example.com", usages=[other])
    assert messages_of(tmp_path, use(issued), KeyChecks("west")) == [], "a node starts"
    with pytest.raises(ConfigError, match=f"lacks the extended key usage {name}"):
        load(folder, environment={}, keys=ALL, strict=True)


def test_a_wrong_passphrase(tmp_path, authority):
    issued = authority.issue("*.example.com", passphrase="right")
    (tmp_path / "pass").write_text("wrong")
    [problem] = messages_of(
        tmp_path,
        with_tls(issued.listen.replace("}", f', passphrase_file: "{tmp_path / "pass"}"}}')),
        ALL,
    )
    assert (
        "does not decrypt the key" in problem.message and str(tmp_path / "pass") in problem.message
    )


def test_authorities_and_ciphers(tmp_path, authority):
    issued = authority.issue("*.example.com")
    [problem] = messages_of(tmp_path, with_tls(issued.listen, f', client_ca: "{issued.key}"'), ALL)
    assert problem.path.endswith("tls.client_ca") and "contains no certificate" in problem.message
    [problem] = messages_of(tmp_path, with_tls(issued.listen, ", ciphers: NOSUCH"), ALL)
    assert (
        problem.path.endswith("tls.ciphers") and "supports none of the ciphers" in problem.message
    )


def test_the_tls_files_of_a_pool(tmp_path, authority):
    issued = authority.issue("*.example.com")
    settings = f'retries: {{attempts: 3}}\n      tls: {{ca: missing, certificate: "{issued.certificate}", key: other}}'
    messages = messages_of(
        tmp_path,
        {**FILES, "west.yaml": changed("west.yaml", "retries: {attempts: 3}", settings)},
        ALL,
    )
    assert [problem.path for problem in messages] == [
        "balancer.pools.web.tls.key",
        "balancer.pools.web.tls.ca",
    ]


def test_a_credential_of_systemd(tmp_path, authority, monkeypatch):
    issued = authority.issue("*.example.com")
    names = (f"$CREDENTIALS_DIRECTORY/{path.name}" for path in (issued.certificate, issued.key))
    files = with_tls("{{certificate: {}, key: {}}}".format(*names))
    assert "can't read" in messages_of(tmp_path, files, ALL)[0].message
    config = load(
        tmp_path / "files", environment={"CREDENTIALS_DIRECTORY": str(issued.key.parent)}, keys=ALL
    )
    assert config.regions["west"].balancer.listen[0].tls.pairs[0].key == str(issued.key)


def test_authorities_of_probes_and_webhooks(tmp_path):
    text = changed("gslb.yaml", "probe: {", "probe: {ca: missing.pem, ")
    text += "alerts: {receivers: {ops: {webhook: 'https://ops.example.com/', ca: other.pem}}}\n"
    messages = messages_of(tmp_path, {**FILES, "gslb.yaml": text}, ALL)
    assert [problem.path for problem in messages] == ["probe.ca", "alerts.receivers.ops.ca"]


@pytest.mark.parametrize(
    ("names", "missing"),
    [
        (["www.example.com", "west.example.com"], []),
        (["*.example.com"], []),
        (["example.com"], ["west.example.com", "www.example.com"]),
        (["*.com", "west.example.com"], ["www.example.com"]),
    ],
)
def test_a_certificate_covers_the_hosts_that_are_only_served_over_https(
    tmp_path, authority, names, missing
):
    files = with_tls(authority.issue(*names).listen)
    files["west.yaml"] = files["west.yaml"].replace(
        "http://127.0.0.1:8101", "https://west.example.com"
    )
    messages = messages_of(tmp_path, files, ALL)
    assert [problem.message for problem in messages] == [
        f"no certificate is for {host}" for host in missing
    ]
    assert messages_of(tmp_path, files, KeyChecks("west")) == [], "a node starts nevertheless"
    plain = files["west.yaml"].replace("listen:\n", 'listen:\n    - "127.0.0.1:8109"\n')
    messages = messages_of(tmp_path, {**files, "west.yaml": plain}, ALL)
    assert [problem.message for problem in messages] == [
        f"no certificate is for {host}" for host in missing[:1] if host.startswith("west")
    ]


def test_a_certificate_covers_aliases(tmp_path, authority):
    files = with_tls(authority.issue("*.example.com").listen)
    aliases = "aliases: [shop.example.com, shop.test]"
    files["gslb.yaml"] = changed("gslb.yaml", "[west, east]", f"[west, east]\n    {aliases}")
    assert [problem.message for problem in messages_of(tmp_path, files, ALL)] == [
        "no certificate is for shop.test"
    ]


def test_a_certificate_covers_the_names_of_regions_that_this_one_stands_in_for(tmp_path, authority):
    files = with_tls(authority.issue("west.example.com", "www.example.com").listen)
    files["west.yaml"] = files["west.yaml"].replace(
        "http://127.0.0.1:8101", "https://west.example.com"
    )
    files["east.yaml"] = files["east.yaml"].replace(
        "http://east.example.net", "https://east.example.com"
    )
    files["gslb.yaml"] = files["gslb.yaml"].replace("  api.example.com:\n    regions: [east]\n", "")
    [problem] = messages_of(tmp_path, files, ALL)
    assert problem.message == "no certificate is for east.example.com"
    assert (
        "clients of east come here while it is down" in problem.remedy
        and "*.example.com" in problem.remedy
    )
    assert messages_of(tmp_path, files, KeyChecks("west")) == [], "a node starts nevertheless"


def test_key_files_are_checked_only_for_the_selected_node(tmp_path):
    files = with_tls("{certificate: missing.pem, key: missing.key}")
    assert messages_of(tmp_path, files) == []  # other hosts' files are not here
    assert messages_of(tmp_path, files, KeyChecks("east")) == []
    assert messages_of(tmp_path, files, KeyChecks("edge-1")) == []
    assert len(messages_of(tmp_path, files, KeyChecks("west"))) == 1
    assert len(messages_of(tmp_path, files, ALL)) == 1


def test_edges_read_their_own(tmp_path):
    frontdoor = 'frontdoor: {listen: [{address: "127.0.0.1:%d", tls: {certificates: [{certificate: %s, key: k}]}}]'
    text = changed(
        "gslb.yaml", 'frontdoor: {listen: ["127.0.0.1:8080"]', frontdoor % (8080, "common")
    )
    assert "edge-2: {" in text
    text = text.replace("edge-2: {", f"edge-2: {{{frontdoor % (8090, 'own')}}}, ")
    files = {**FILES, "gslb.yaml": text}

    def paths(node):
        return [
            problem.path.partition("[")[0]
            for problem in messages_of(tmp_path, files, KeyChecks(node))
        ]

    assert paths("edge-1") == ["edge.frontdoor.listen"]
    assert paths("edge-2") == ["edges.edge-2.frontdoor.listen"]
    assert paths(None) == ["edge.frontdoor.listen", "edges.edge-2.frontdoor.listen"]
    assert paths("west") == []


def test_expired_certificate_is_accepted_at_node_start(tmp_path, authority):
    issued = authority.issue("*.example.com", days=-2)
    assert messages_of(tmp_path, with_tls(issued.listen), KeyChecks("west")) == []


def test_a_wrong_url_of_slack_is_not_repeated(tmp_path):
    files = {**FILES, "slack.url": "hooks.slack.com/services/T0/B0/s3cret"}
    files["gslb.yaml"] += "alerts: {receivers: {chat: {slack: {file: slack.url}}}}\n"
    (problem,) = messages_of(tmp_path, files)
    assert "not the URL of an incoming webhook" in str(problem)
    assert "s3cret" not in str(problem)


def test_the_tls_files_of_a_health_check(tmp_path):
    text = changed("west.yaml", "path: /health", "tls: {ca: missing.pem}")
    [problem] = messages_of(tmp_path, {**FILES, "west.yaml": text}, ALL)
    assert problem.path == "balancer.pools.web.health.tls.ca"
