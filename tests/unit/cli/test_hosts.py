"""`gslb hosts`. tests/e2e/test_tutorial.py installs real hosts."""

import errno
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from gslb.admin import client
from gslb.admin.access_file import Access
from gslb.config.files.deploy_keys import read_public_keys
from gslb.config.load import load
from gslb.errors import ConfigError, GslbError
from gslb.tools import installation
from gslb.tools.init.host_folders import ClusterFolder
from gslb.tools.init.yaml_edit import YamlText
from tests.support.config.config_file import ConfigFile
from tests.support.proxy.passwords import sha1_line
from tests.unit.cli.cluster_folder import MAIN, export, gslb, rollout_overview, snapshot

PARIS = "--region Paris 203.0.113.80 10.0.0.1:8000"


def units(name):
    return [one.unit.removesuffix(".service") for one in installation.services_of(export(name))]


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    directory = tmp_path_factory.mktemp("hosts")
    gslb(
        f"init {directory} --domain app.example.com --edge 192.0.2.53 --edge 198.51.100.53 "
        "--region Oslo 192.0.2.80 a:1 --region Rome 198.51.100.80 a:1 --health-path /up "
        "--concurrency 8 --agree-to-terms"
    )
    main = ConfigFile(directory / MAIN)
    main.replace_text(
        "\nservices:",
        """  Example.ORG.: {nameservers: {ns1.app.example.com.: [], NS2.app.example.com.: []}}
services:
  a.app.example.com:   # für später
      regions: &all
      - oslo   # first
      - rome
      # the end
  b.app.example.com: {regions: *all}
  c.app.example.com: {regions: [oslo]}
""",
    )
    for region in ("oslo", "rome"):  # for the services without `http`
        with (directory / f"config/{region}.yaml").open("a") as file:
            file.write("  routes: [{match: {}, pool: web}]\n")
    return directory


@pytest.fixture(autouse=True)
def cluster(original, tmp_path, monkeypatch):
    monkeypatch.chdir(shutil.copytree(original, tmp_path / "cluster"))


def test_a_new_region_joins_the_services_that_have_all_others():
    before = snapshot()
    output = gslb(f"hosts add {PARIS}")
    assert "serves a.app.example.com, b.app.example.com, app.example.com." in output
    assert "paris  80/tcp, 443/tcp for everyone" in output
    assert ClusterFolder(Path()).config.balancers["paris"].pools["web"].health.check.path == "/up"
    assert "max_connections: 10" in Path("config/paris.yaml").read_text()
    assert units("paris") == ["gslb-region@paris"]
    assert "gslb drain paris" in gslb("hosts remove paris")
    assert snapshot() == before


def test_a_host_is_installed_despite_an_error_that_a_node_tolerates():
    ConfigFile(Path("config/oslo.yaml")).update("balancer", access_log={"file": "syslog:a"})
    assert ClusterFolder(Path()).config.tolerated
    assert units("oslo") == ["gslb-region@oslo"]


def test_the_advice_accepts_only_the_effects_of_the_change():
    def option(command):
        return re.search("gslb apply config(.*)", gslb(f"hosts {command}"))[1].strip()

    moves = ",".join(f"clients-move/{name}app.example.com" for name in ("a.", "", "b."))
    assert option(f"add {PARIS}") == f"--accept {moves},trust/node-key/paris"
    lost = "no-answer/paris.app.example.com,region-removed/paris"
    assert option("remove paris") == f"--accept {moves},{lost}"
    assert option("add --edge 203.0.113.53") == "--accept trust/node-key/edge-3"
    assert option("remove edge-3") == "--accept no-answer/ns3.app.example.com"


def test_a_new_region_gets_the_access_rules_that_its_peers_share():
    for region in ("oslo", "rome"):
        rules = {"allow": ["10.0.0.0/8", "2001:db8::/32"], "deny": ["10.1.0.0/16"]}
        ConfigFile(Path(f"config/{region}.yaml")).update("balancer", **rules)
    gslb(f"hosts add {PARIS}")
    paris = load(export("paris"), environment={}).balancers["paris"]
    assert {"allow": list(paris.allow), "deny": list(paris.deny)} == rules


def test_a_new_edge_needs_no_new_file_on_other_hosts():
    before = snapshot()
    oslo = snapshot(export("oslo"))
    output = " ".join(gslb("hosts add --edge 2001:db8::53").split())
    assert "ns3.app.example.com. 3600 IN AAAA 2001:db8::53" in output
    assert "example.org. 3600 IN NS ns3.app.example.com." in output
    assert snapshot(export("oslo")) == oslo | {"gslb.yaml": MAIN.read_text()}
    config = load(export("oslo"), environment={})
    assert config.state.redis[2].startswith("rediss://[2001:db8::53]:6380/")
    assert config.edges["edge-3"].dns.listen == ("[::]:53",)
    assert "https://[2001:db8::53]:9470" in Access.read(Path("access.json")).nodes
    assert units("edge-3") == ["gslb-redis", "gslb-edge@edge-3"]
    assert "In example.com, delete these records" in gslb("hosts remove edge-3")
    assert snapshot() == before


def test_two_nodes_share_a_host_and_leave_it_separately():
    gslb("hosts add --edge 192.0.2.80 --region Paris 192.0.2.53 a:1")
    assert units("edge-3") == ["gslb-redis", "gslb-region@oslo", "gslb-edge@edge-3"]
    gslb("hosts remove edge-1")
    assert units("paris") == ["gslb-region@paris"]
    assert "gslb hosts install edge-4" in gslb("hosts add --edge 203.0.113.53")


def published(region):
    return ClusterFolder(Path()).config.regions[region].addresses


def test_a_further_host_has_its_own_key_and_gets_clients_only_after_its_installation():
    output = gslb("hosts add --host oslo 192.0.2.81")
    steps = "trust/node-key/oslo.*gslb hosts install 192.0.2.81.*`addresses` .* has 192.0.2.81"
    assert re.search(steps, output, re.DOTALL)
    assert published("oslo") == ("192.0.2.80",)
    assert units("192.0.2.81") == ["gslb-region@oslo"]
    assert ClusterFolder(Path()).config.balancers["oslo"].nodes == 2
    assert len({(export(f"192.0.2.{n}") / "node.key").read_text() for n in (80, 81)}) == 2
    assert "name 192.0.2.80 or 192.0.2.81" in gslb("hosts export oslo out", exit_code=2)


def test_removing_the_first_host_leaves_the_region_to_the_other():
    gslb("hosts add --host oslo 2001:db8::81,192.0.2.81")
    ConfigFile(Path("config/oslo.yaml")).replace_text("[192.0.2.80]", "[192.0.2.80, 192.0.2.81]")
    key = ClusterFolder(Path()).public_keys["oslo"]
    output = gslb("hosts remove 192.0.2.80")
    assert "gslb drain oslo/$(ssh 192.0.2.80 hostname)" in output
    assert published("oslo") == ("192.0.2.81",)
    assert key not in MAIN.read_text()
    assert ClusterFolder(Path()).config.balancers["oslo"].nodes == 1
    assert units("oslo") == ["gslb-region@oslo"]
    assert "is the only host of oslo" in gslb("hosts remove 192.0.2.81", exit_code=2)


def test_a_shared_address_outlasts_a_host_and_an_edge_outlasts_its_region_node():
    gslb(f"hosts add {PARIS} --shared-address paris 203.0.113.100")
    assert "Add 192.0.2.53 to keepalived" in gslb("hosts add --host paris 192.0.2.53")
    assert units("edge-1") == ["gslb-redis", "gslb-edge@edge-1", "gslb-region@paris"]
    assert "Take it out of keepalived" in gslb("hosts remove 192.0.2.53")
    assert units("edge-1") == ["gslb-redis", "gslb-edge@edge-1"]
    assert published("paris") == ("203.0.113.100",)


def test_removing_a_region_removes_all_its_hosts():
    before = snapshot()
    gslb(f"hosts add {PARIS} --host paris 203.0.113.81")
    assert published("paris") == ("203.0.113.80", "203.0.113.81")
    assert re.findall(r"ssh -t (\S+)", gslb("hosts remove paris")) == [
        "203.0.113.80",
        "203.0.113.81",
    ]
    assert "paris" not in Path("hosts.yaml").read_text()
    gslb("hosts export oslo ../out")  # the empty list is valid
    Path("hosts.yaml").unlink()
    assert snapshot() == before


@pytest.mark.parametrize(
    ("damage", "message"),
    [
        (lambda: Path("hosts.yaml").unlink(), "the address of the host in hosts/oslo is unknown"),
        (lambda: Path("hosts.yaml").write_text("oslo: {oslo: [-oX]}"), "oslo.oslo.0 is invalid"),
        (lambda: shutil.copytree("hosts/rome", "hosts/rome-2"), "is also the key of hosts/rome"),
    ],
    ids=["no list", "no address", "copied folder"],
)
def test_hosts_that_cannot_be_told_apart_are_an_error(damage, message):
    gslb("hosts add --host oslo 192.0.2.81")
    damage()
    assert message in gslb("hosts export edge-1 out", exit_code=2)


@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("add --edge 192.0.2.53", "is the address of edge-1"),
        ("add --region Rome 203.0.113.80 a:1", "there already is a region rome"),
        (f"add {PARIS} --balancer Bern app.example.com", "bern.yaml:5"),
        ("add --host oslo 192.0.2.80", "is the address of a host of oslo"),
        ("add --host oslo 198.51.100.80", "is the address of rome"),
        ("add --host olso 192.0.2.81", "did you mean 'oslo'"),
        ("add --shared-address oslo 192.0.2.100", "For an existing region, change `addresses`"),
        (f"add {PARIS} --shared-address paris 203.0.113.80", "is the address of a host of paris"),
        ("remove oslo", "c.app.example.com"),
        ("remove olso", "unknown edge or region"),
        ("export oslo config", "config: File exists"),
    ],
)
def test_an_error_changes_nothing(command, message):
    before = snapshot()
    assert message in gslb(f"hosts {command}", exit_code=2)
    assert snapshot() == before


def test_remove_asks_before_it_deletes_keys():
    before = snapshot()
    for answer in ("n\n", "\n", ""):
        assert "Delete hosts/edge-2?" in gslb("hosts remove edge-2", exit_code=1, answer=answer)
        assert snapshot() == before
    gslb("hosts remove edge-2 --yes", answer="")
    assert not Path("hosts/edge-2").exists()


def test_a_failure_at_the_last_file_restores_the_others(monkeypatch):
    move = shutil.move

    def fail(source, target):
        if source.name == target.name == "gslb.yaml":
            raise OSError(errno.ENOSPC, "disk full")
        move(source, target)

    before = snapshot()
    monkeypatch.setattr(shutil, "move", fail)
    assert "disk full" in gslb(f"hosts add {PARIS} --edge 203.0.113.53", exit_code=2)
    assert snapshot() == before


def test_a_host_gets_the_current_files_and_only_its_own_keys(tmp_path):
    gslb("dnssec init app.example.com --config config")
    (tmp_path / "live").mkdir()
    (tmp_path / "live/site.pem").write_text("mine")
    Path("secrets/tls").symlink_to(tmp_path / "live")
    Path("secrets/cluster.key").write_text(f"{'n' * 32}\n{'o' * 32}\n")

    assert "dnssec/app.example.com.json" in installation.read_folder(export("edge-1"))
    files = installation.read_folder(export("oslo"))
    assert files["tls/site.pem"] == b"mine"
    keys = {name.removesuffix(".key") for name in files if name.endswith(".key")}
    assert keys == {"node", "admin", "cluster", "cookie", "redis-client"}
    assert load(export("oslo"), environment={}).secrets.cluster == ("n" * 32, "o" * 32)


@pytest.mark.needs("git")
def test_git_picks_up_no_key_that_a_command_writes(monkeypatch):
    gslb("hosts export edge-1 exported")
    Path("other").mkdir()
    with monkeypatch.context() as patch:
        patch.chdir("other")
        gslb("generate keys --deploy")
    subprocess.run(["git", "init", "-q"], check=True)
    files = subprocess.check_output(["git", "add", "--dry-run", "."], text=True)
    assert "other/deploy.pub" in files
    assert ".key" not in files and "exported" not in files


@pytest.fixture
def remote_hosts(tmp_path, monkeypatch):
    """The first edge is dead. Returns the nodes that the other one hears."""
    ssh = tmp_path / "ssh"
    ssh.write_text('#!/bin/sh\n[ "$1" != -t ] || echo "$2" >> done\n[ "$1" != me@192.0.2.53 ]\n')
    ssh.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    nodes = ["oslo/a", "rome/a"]

    def request_json(url, _path):
        if "192.0.2.53" in str(url):
            raise client.NodeUnreachable("no response")
        return rollout_overview(nodes)

    monkeypatch.setattr(client, "request_json", request_json)
    return nodes


def test_install_reaches_each_host_behind_a_shared_address(remote_hosts):
    gslb(f"hosts add {PARIS} --host paris 203.0.113.81 --shared-address paris 203.0.113.100")
    remote_hosts += ["paris/a", "paris/b"]
    gslb("hosts install paris")
    gslb("hosts install 203.0.113.81")
    assert Path("done").read_text().split() == ["203.0.113.80", "203.0.113.81", "203.0.113.81"]


@pytest.mark.usefixtures("remote_hosts")
def test_install_fails_for_hosts_that_it_has_no_files_for():
    gslb("hosts add --host oslo 192.0.2.81")
    gslb("hosts remove rome")  # but it is still running
    shutil.rmtree("hosts/oslo-192.0.2.81")
    shutil.rmtree("hosts/edge-1")
    output = gslb("hosts install", exit_code=2)
    assert "edge-1: no folder in hosts/ has its key" in output
    assert "oslo: hosts.yaml lists hosts/oslo-192.0.2.81, which is missing" in output
    assert "rome: the edges hear rome/a, but hosts/ has the keys of none" in output
    assert Path("done").read_text().split() == ["198.51.100.53", "192.0.2.80"]
    gslb("hosts install edge-2")
    gslb(f"hosts install {re.search('--accept .*', output)[0]}")


@pytest.mark.usefixtures("remote_hosts")
def test_install_fails_if_a_region_has_more_nodes_than_hosts():
    ConfigFile(Path("config/oslo.yaml")).update("balancer", nodes=2)
    assert "oslo: its `nodes` is 2" in gslb("hosts install oslo", exit_code=2)


@pytest.mark.usefixtures("remote_hosts")
def test_install_fails_for_a_published_address_without_a_host():
    ConfigFile(Path("config/oslo.yaml")).replace_text("[192.0.2.80]", "[192.0.2.80, 192.0.2.81]")
    assert "oslo: 192.0.2.81 is in its `addresses`" in gslb("hosts install", exit_code=2)
    gslb("hosts add --host oslo 192.0.2.81")
    gslb("hosts install")
    assert "192.0.2.81" in Path("done").read_text()


def test_install_fails_for_a_node_that_only_the_edges_know(remote_hosts):
    remote_hosts.append("oslo/b")
    assert "the edges hear oslo/a, oslo/b, but" in gslb("hosts install oslo", exit_code=2)


@pytest.mark.usefixtures("remote_hosts")
def test_install_continues_after_a_dead_host_and_names_it():
    assert "repeat `gslb hosts install edge-1`" in gslb("hosts install --user me", exit_code=2)
    assert Path("done").read_text() == "me@198.51.100.53\nme@192.0.2.80\nme@198.51.100.80\n"


@pytest.mark.usefixtures("remote_hosts")
def test_install_passes_a_confirmation_to_the_hosts(tmp_path):
    (tmp_path / "ssh").write_text('#!/bin/sh\necho "$3" >> done\n')
    gslb("hosts install oslo --accept 'trust/a;b'")
    assert Path("done").read_text().endswith(" --accept 'trust/a;b'\n")


def test_install_refuses_an_older_folder_and_names_what_would_return(tmp_path, monkeypatch):
    folder = export("oslo")
    installed = shutil.copytree(folder, tmp_path / "etc")
    (installed / "cluster.key").write_text("n" * 64)
    (installed / "deploy.pub").write_text(f"# revoked: {read_public_keys(folder)[0]}\n")
    monkeypatch.setattr(installation, "CONFIG_DIRECTORY", tmp_path / "etc")
    monkeypatch.setattr(installation, "_check_requirements", lambda _: None)  # root and systemd
    monkeypatch.setattr(installation, "_is_running", lambda _: True)

    output = gslb(f"install {folder} --accept trust", exit_code=2)
    assert "nothing was changed: cluster-key isn't trusted now" in output
    names = "trust/cluster-key", "trust/deploy-key"
    assert ",".join(names) in output
    assert (installed / "cluster.key").read_text() == "n" * 64
    installation.refuse_new_credentials(folder, installation.read_folder(folder), names)


def test_install_adds_a_user_or_a_password_only_by_name(tmp_path, monkeypatch):
    ada, bob, eve = (sha1_line(name, "old") for name in ("ada", "bob", "eve"))
    Path("secrets/htpasswd").write_bytes(ada + bob + eve)
    folder = export("oslo")
    files = installation.read_folder(folder)
    installed = shutil.copytree(folder, tmp_path / "etc")
    monkeypatch.setattr(installation, "CONFIG_DIRECTORY", installed)

    (installed / "htpasswd").write_bytes(ada + sha1_line("bob", "new"))
    with pytest.raises(GslbError, match=r"--accept trust/user/bob,trust/user/eve$"):
        installation.refuse_new_credentials(folder, files, ())
    (installed / "htpasswd").write_bytes(ada + bob + eve + sha1_line("removed", "old"))
    installation.refuse_new_credentials(folder, files, ())

    # Nodes that aren't running get the configuration, too.
    route = {"match": {"path": "/admin"}, "pool": "web", "auth": {"basic": {"file": "htpasswd"}}}
    is_open = {"pool": "web", "auth": "none"}
    ConfigFile(folder / "oslo.yaml").update("balancer", routes=[route, is_open])
    ConfigFile(folder / "gslb.yaml").set("services/app.example.com/http/routes", [is_open])
    with pytest.raises(GslbError, match=r"--accept trust/user/ada,trust/user/bob,trust/user/eve$"):
        installation.refuse_new_credentials(folder, installation.read_folder(folder), ())


def test_the_advised_mode_is_one_that_the_units_can_read(monkeypatch):
    advice = "gslb with systemd) and the mode 0640"
    assert advice in gslb("generate keys oslo --config config")
    open_path = Path.open

    def deny(path, *arguments, **options):
        if path.name == "node.key":
            raise PermissionError(errno.EACCES, "Permission denied")
        return open_path(path, *arguments, **options)

    folder = export("oslo")
    monkeypatch.setattr(Path, "open", deny)
    with pytest.raises(ConfigError) as raised:
        load(folder, environment={})
    assert advice in str(raised.value)


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("k: [x, a]", "k: [a]"),
        ("k: [a,  # one, two\n  'x']", "k: [a,  # one, two\n  ]"),
        ("k: [x  # one, two\n  , a]", "k: [  # one, two\n  a]"),
        ("k:\n  x:\n  - 1\n  # about a\n  a: 2", "k:\n  # about a\n  a: 2"),
        ("k:\n  x: {\n    b: 1\n  }\n  a: 2", "k:\n  a: 2"),
        ("k:\r\n  x: 1\r\nz: 2\r", "z: 2\r"),
    ],
)
def test_an_entry_is_removed_in_any_style(before, after):
    text = YamlText("gslb.yaml", before)
    text.remove(["k"], "x".__eq__)
    assert text.text == f"{after}\n"


def test_a_single_value_is_edited_like_a_list_of_it():
    text = YamlText("gslb.yaml", "a: oslo  # first\nb: {c: rome, d: 1}\n")
    assert text.names("a") == ["oslo"]
    text.append(["a"], "paris")
    text.remove(["b", "c"], "rome".__eq__)
    assert text.text == "a: [oslo, paris]  # first\nb: {d: 1}\n"
