"""`gslb hosts remove --compromised`, with stand-ins for the nodes. tests/lab/deployment has real ones."""

import itertools
import shutil
from pathlib import Path

import pytest

from gslb.admin import client
from gslb.admin.access_file import Access
from gslb.admin.operators import fingerprint
from gslb.cli import recovery
from gslb.cli.rollout import RolloutSession
from gslb.config.load import load
from gslb.control.rollout.models import ConfigurationState, RolloutOverview
from gslb.errors import GslbError
from gslb.tools.init import remote
from gslb.tools.init.host_folders import ClusterFolder
from tests.support.config.config_file import ConfigFile
from tests.unit.cli.cluster_folder import MAIN, export, gslb, rollout_overview, snapshot

RECOVER = "hosts remove oslo --compromised"
ATTACKER = "192.0.2.53"  # has edge-1 and oslo
SHARED = ("cluster.key", "cookie.key", "redis-client.pem", "redis-client.key")


class Nodes:
    """Records what the command sends. The call with the number `fails_at` fails."""

    def __init__(self):
        self.calls = []
        self.asked = []
        self.applied = []
        self.without = []
        self.installed = []
        self.running = iter(())  # the nodes that an edge hears, for each request
        self.confirmed = None
        self.fails_at = None
        self._numbers = itertools.count()

    def _call(self, *call):
        if next(self._numbers) == self.fails_at:
            raise GslbError("the network is down")
        self.calls.append(call)

    def confirmed_texts(self, directory, urls):
        self.asked = urls
        return self.confirmed

    def apply(self, directory, accept, tokens, without):
        self.without.append(without)
        self._call("apply", *Access.read(Path("access.json")).nodes)
        self.applied.append(ClusterFolder(Path()).config)

    def install(self, destination, files, accept):
        self._call("install", destination)
        self.installed.append({name: files[name].decode() for name in SHARED})

    def request(self, url, path, **options):
        if path == "/status":
            return {}
        if path == "/rollout":
            return rollout_overview(next(self.running, ()))
        body = options["body"]
        self._call(path, str(url), body.get("name") or body["node_key"])
        return {"name": body.get("name", ""), "will_revoke": True, "had_account": True}


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    directory = tmp_path_factory.mktemp("recovery")
    gslb(
        f"init {directory} --domain app.example.com --edge {ATTACKER} --edge 198.51.100.53 "
        f"--region Oslo {ATTACKER} a:1 --region Rome 198.51.100.80 a:1 "
        "--region Paris 203.0.113.80 a:1 --agree-to-terms"
    )
    ConfigFile(directory / MAIN).add("admin/operators/ada", {"token": fingerprint("ada")})
    (directory / "secrets/www.key").write_text("of the operator")
    return directory


@pytest.fixture
def nodes(original, tmp_path, monkeypatch):
    monkeypatch.chdir(shutil.copytree(original, tmp_path / "cluster"))
    nodes = Nodes()
    monkeypatch.setattr(recovery, "apply_at_once", nodes.apply)
    monkeypatch.setattr(recovery, "confirmed_texts", nodes.confirmed_texts)
    monkeypatch.setattr(remote, "install_remotely", nodes.install)
    monkeypatch.setattr(client, "request_json", nodes.request)
    return nodes


def shared_secrets():
    return {name: Path("secrets", name).read_text() for name in SHARED}


def test_keys_go_first_then_clients_secrets_and_certificates(nodes):
    stolen = shared_secrets()
    node_key = Path("hosts/edge-1/node.key").read_text().strip()
    old_token = Access.read(Path("access.json")).token
    output = gslb(RECOVER, exit_code=1)
    assert "In example.com, delete these records" in output
    assert "tokens are revoked: ada." in output
    assert "has these files: www.key." in output
    calls = [kind for kind, *_ in nodes.calls]
    assert calls == [*2 * ["apply"], *3 * ["install"], "/certificates/deactivate-account"]
    assert nodes.calls[-1][2] == node_key

    revoked, removed = nodes.applied
    assert revoked.node_keys["edge-1"] == revoked.node_keys["oslo"] == ()
    token = Access.read(Path("access.json")).token
    assert token != old_token
    assert [one.token for one in revoked.admin.operators.values()] == [fingerprint(token)]
    assert list(removed.regions) == ["paris", "rome"]
    assert list(removed.zones["app.example.com"].nameservers) == ["ns2"]
    assert ATTACKER not in MAIN.read_text()

    new = shared_secrets()
    assert all(stolen[name] not in new[name] for name in SHARED)
    assert nodes.installed == 3 * [new]

    assert "has recovered" in gslb(RECOVER)
    names = [name for _, _, name in nodes.calls[len(calls) :]]
    assert names == [f"{name}app.example.com" for name in ("", "oslo.", "paris.", "rome.")]
    assert ATTACKER not in str(nodes.calls)
    assert nodes.asked == ["https://198.51.100.53:9470"]
    assert not Path("hosts/recovery.json").exists()


def test_a_region_needs_no_pause_and_leaves_the_tokens_of_others(nodes):
    assert "has recovered" in gslb("hosts remove rome --compromised")
    assert set(nodes.applied[0].admin.operators) == {"ada", "owner"}
    assert "/certificates/deactivate-account" not in str(nodes.calls)


def test_a_region_keeps_its_other_host_and_has_no_say_meanwhile(nodes):
    gslb("hosts add --host rome 198.51.100.81")
    ConfigFile(Path("config/rome.yaml")).replace_text(".80]", ".80, 198.51.100.81]")
    other_key = ClusterFolder(Path()).public_keys["rome-198.51.100.81"]
    nodes.fails_at = 1
    recover = "hosts remove 198.51.100.80 --compromised"
    assert f"To continue, run: gslb {recover}" in gslb(recover, exit_code=1)
    assert "has recovered" in gslb(recover)

    revoked, removed = nodes.applied
    assert revoked.node_keys["rome"] == (other_key,)
    assert removed.regions["rome"].addresses == ("198.51.100.81",)
    assert nodes.without == 3 * [["rome"]]
    assert ("install", "198.51.100.81") in nodes.calls
    assert "198.51.100.80" not in str(nodes.calls)
    assert "rome.app.example.com" in str(nodes.calls)  # the attacker has its certificate


def test_the_name_of_a_region_stands_for_all_its_hosts(nodes):
    gslb("hosts add --host rome 198.51.100.81 --edge 198.51.100.81")
    gslb("hosts remove rome --compromised", exit_code=1)  # it pauses for the parent zone
    assert "rome" not in nodes.applied[-1].regions
    assert "198.51.100.8" not in str([nodes.calls, nodes.asked])


def test_an_unknown_host_stops_the_recovery_but_the_attackers_last_report_does_not(
    nodes, monkeypatch
):
    monkeypatch.setattr(recovery, "ALIVE_S", 0)
    recover = "hosts remove rome --compromised"
    nodes.running = itertools.repeat(["paris/a", "paris/b"])
    assert "paris: the edges hear paris/a, paris/b" in gslb(recover, exit_code=1)
    assert len(nodes.installed) == 3
    nodes.running = iter([["rome/a"]])
    assert "has recovered" in gslb(recover)


@pytest.mark.slow
@pytest.mark.parametrize("fails_at", [0, 1, 3, 5, 7])
def test_the_recovery_from_a_compromised_host_continues_after_a_failure(nodes, fails_at):
    nodes.fails_at = fails_at
    stolen = shared_secrets()
    outputs = [gslb(RECOVER, exit_code=1), gslb(RECOVER, exit_code=1), gslb(RECOVER)]
    assert "the network is down" in "".join(outputs)
    assert len(nodes.applied) == 2
    assert all(files == shared_secrets() != stolen for files in nodes.installed)


def test_the_old_token_is_kept_until_the_nodes_have_the_new_one(nodes):
    token = Access.read(Path("access.json")).token
    nodes.fails_at = 0
    gslb(RECOVER, exit_code=1)
    assert Access.read(Path("access.json")).token == token


def test_unapplied_edits_are_set_aside(nodes):
    nodes.confirmed = dict(ClusterFolder(Path()).texts.contents)
    MAIN.write_text("services: [unfinished")
    assert "has recovered" in gslb("hosts remove rome --compromised")
    [kept] = Path().glob("config.unapplied-*/gslb.yaml")
    assert kept.read_text() == "services: [unfinished"


def test_a_second_host_loses_the_new_secrets_that_it_has_got(nodes):
    nodes.fails_at = 3
    gslb(RECOVER, exit_code=1)
    config = load(export("rome"), environment={})
    gslb("hosts remove rome --compromised", exit_code=1)
    after = load(export("paris"), environment={})
    assert list(after.regions) == ["paris"]
    assert not {*config.secrets.cluster, *config.secrets.cookie} & {
        *after.secrets.cluster,
        *after.secrets.cookie,
    }


def test_the_keys_are_revoked_even_if_the_removal_needs_a_decision(nodes):
    service = "  own.app.example.com: {regions: [oslo], http: {routes: [{pool: web}]}}\n"
    MAIN.write_text(MAIN.read_text() + service)
    assert "The attacker still gets clients" in gslb(RECOVER, exit_code=1)
    [config] = nodes.applied
    assert config.node_keys["oslo"] == ()


def test_nothing_changes_without_a_confirmation_or_another_edge(nodes):
    before = snapshot()
    assert "on the hosts of oslo for good" in gslb(RECOVER, exit_code=1, answer="n\n")
    assert "no other edge" in gslb("hosts remove edge-1 edge-2 --compromised", exit_code=2)
    assert (snapshot(), nodes.calls) == (before, [])


@pytest.mark.parametrize("valid", [["new"], ["old"], ["old", "new", "new"]])
def test_a_rollout_is_followed_while_its_token_is_replaced(monkeypatch, valid):
    """`valid` has the token that the node accepts at each request."""
    accepted = itertools.cycle(valid)

    def request(url, path, response_type):
        if url.token != next(accepted):
            raise client.NodeRefused("the node needs your token", 401, {})
        own = ConfigurationState()
        return RolloutOverview(node="edge-1", cluster="", own=own, others={})

    monkeypatch.setattr(client, "request", request)
    [url] = Access({"https://edge": ""}, "new").urls.values()
    session = RolloutSession(as_json=False, other_tokens=["old"])
    session.connect([url])
    assert list(session.heard) == ["edge-1"]
