"""Commands use the access file, and send its token only to the certificate that it names."""

import ssl
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from gslb.admin import client
from gslb.admin.access_file import Access, new_admin_certificate
from gslb.cli import options
from gslb.cli.main import cli
from gslb.errors import GslbError
from tests.support.http.http_stub import StubHandler, http_stub


@pytest.fixture
def edge(tmp_path, monkeypatch):
    """An HTTPS server that notes the token of each request. Commands run in an empty folder."""
    monkeypatch.setattr(client, "_connect_unix", lambda *_, **__: None)  # as on another host
    monkeypatch.setattr(client, "TIMEOUT_S", 60.0)
    monkeypatch.setattr(options, "INSTALLED_DIRECTORY", tmp_path / "etc")
    monkeypatch.chdir(tmp_path)
    for name in ("GSLB_CONFIG", "GSLB_ACCESS_FILE", "GSLB_ADMIN_TOKEN"):
        monkeypatch.delenv(name, raising=False)
    tokens = []

    class Handler(StubHandler):
        def do_GET(self):
            self.read_body()
            tokens.append(self.headers["Authorization"])
            self.reply(200, b"{}")

        def do_POST(self):
            self.do_GET()

    own = new_admin_certificate()
    (tmp_path / "admin.pem").write_text(own.certificate + own.key)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "admin.pem")
    with http_stub(Handler, tls=context) as server:
        server.handle_error = lambda *_: None  # the client closes the refused connections
        url = f"https://127.0.0.1:{server.server_port}"
        yield SimpleNamespace(url=url, fingerprint=own.fingerprint, tokens=tokens)


def write_access(url, fingerprint):
    Path("access.json").write_text(Access({url: fingerprint}, "secret").text)


def gslb(line, **environment):
    return CliRunner().invoke(cli, line.split(), env=environment, catch_exceptions=False)


def test_only_the_pinned_certificate_gets_the_token(edge):
    def request(fingerprint):
        return client.request_json(
            edge.url, "/bundle", token="secret", fingerprint=fingerprint, timeout_s=60.0
        )

    with pytest.raises(client.NodeUnreachable, match="not the expected one"):
        request(new_admin_certificate().fingerprint)
    with pytest.raises(client.NodeUnreachable, match="CERTIFICATE_VERIFY_FAILED"):
        request("")
    assert request(edge.fingerprint) == {}
    assert edge.tokens == ["Bearer secret"]


@pytest.mark.parametrize(
    "command",
    [
        "status",
        "status --config config",
        "status --node URL",
        "history",
        "servers --since 16:20 --region frankfurt",
        "config",
        "drill frankfurt --live",
        "dnssec status app.example.com",
        "restart --node URL",
        "zone claims",
        "rollback --config config",
        "alerts",
        "alerts unsilence",
        "certificates",
        "certificates renew app.example.com",
        "explain app.example.com --client 192.0.2.1",
        "drain frankfurt",
        "undrain frankfurt --node URL",
    ],
)
def test_commands_use_the_access_file(edge, command):
    Path("config").mkdir()
    command = command.replace("URL", edge.url)
    write_access(edge.url, new_admin_certificate().fingerprint)
    assert (gslb(command).exit_code != 0, edge.tokens) == (True, [])
    write_access(edge.url, edge.fingerprint)
    gslb(command)
    assert set(edge.tokens) == {"Bearer secret"}


def test_the_configuration_selects_the_cluster_unless_a_file_is_named(edge):
    write_access(edge.url, edge.fingerprint)
    Path("other/config").mkdir(parents=True)
    assert "gslb.yaml" in gslb("undrain frankfurt --config other/config").stderr
    assert edge.tokens == []
    gslb("undrain frankfurt --config other/config", GSLB_ACCESS_FILE="access.json")
    assert edge.tokens == ["Bearer secret"]


@pytest.mark.parametrize("command", ["reload", "restart", "servers"])
def test_commands_for_one_host_neither_use_the_access_file_nor_the_sample(edge, command):
    write_access(edge.url, edge.fingerprint)
    assert "run it on the host of a node" in gslb(command).stderr
    assert edge.tokens == []


def test_an_access_file_has_only_https_urls(tmp_path):
    file = tmp_path / "access.json"
    access = Access({"https://192.0.2.53:9470": "sha256:00"}, "secret")
    file.write_text(access.text)
    assert Access.read(file) == access
    file.write_text(access.text.replace("https", "http"))
    with pytest.raises(GslbError, match="must list URLs that begin with https://"):
        Access.read(file)


def test_an_override_goes_first_to_an_edge_that_responds(edge, monkeypatch):
    dead = "https://127.0.0.1:1"
    posted_to = []

    def request_json(url, path, *, method="GET", **_):
        if method == "POST":
            posted_to.append(str(url))
        if str(url) == dead:
            raise client.NodeUnreachable("timed out", is_refused=False, was_connected=False)
        return {"node": "edge-2", "overrides": []}

    monkeypatch.setattr(client, "request_json", request_json)
    access = Access(dict.fromkeys([dead, edge.url], edge.fingerprint), "secret")
    Path("access.json").write_text(access.text)
    assert gslb("undrain frankfurt").exit_code == 0
    assert posted_to == [edge.url, dead]


def test_commands_in_the_folder_of_init_need_neither_options_nor_secrets(edge, monkeypatch):
    region = "--region Frankfurt 192.0.2.80 127.0.0.1:8000 --agree-to-terms"
    assert gslb(f"init new --domain app.example.com --edge 192.0.2.53 {region}").exit_code == 0
    monkeypatch.chdir("new")
    write_access(edge.url, edge.fingerprint)
    for command in ("check", "zone delegation app.example.com"):
        assert gslb(command).exit_code == 0
    gslb("plan")
    assert edge.tokens == ["Bearer secret"]
