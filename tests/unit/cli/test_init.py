"""`gslb init`, and what `gslb install` makes of its folders. tests/e2e/test_tutorial.py runs the result."""

import contextlib
import errno
import json
import re
import shlex
import stat
from pathlib import Path

import pytest
from click.testing import CliRunner
from jsonschema import Draft7Validator

from gslb.admin.access_file import Access
from gslb.admin.operators import fingerprint
from gslb.cli.main import cli
from gslb.config.compile.shared_hosts import shared_hosts
from gslb.config.files.deploy_keys import DeployKey, read_public_keys
from gslb.config.load import load
from gslb.errors import GslbError
from gslb.tools import installation
from gslb.tools.init import folder, redis_files
from tests.support.config.json_schema import parse_yaml
from tests.support.repo.source_files import ROOT

EDGES = "--edge 192.0.2.53 --edge 198.51.100.53"
FRANKFURT = "--region Frankfurt 192.0.2.80 10.0.0.1:8000,10.0.0.2:8000"
NEW_YORK = "--balancer 'New York' 198.51.100.80"
OPTIONS = f"--domain app.example.com {EDGES} {FRANKFURT} {NEW_YORK} --agree-to-terms"


def gslb(line, *more, answers=None):
    return CliRunner().invoke(
        cli, [*shlex.split(line), *more], input=answers, catch_exceptions=False
    )


def exported(directory, host):
    target = Path(f"exported-{host}").absolute()
    with contextlib.chdir(directory):
        assert gslb(f"hosts export {host} {target}").exit_code == 0
    return target


def files_in(directory):
    paths = (path for path in directory.rglob("*") if path.is_file())
    return {path.relative_to(directory).as_posix(): path.read_text() for path in paths}


@pytest.fixture(autouse=True)
def here(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return tmp_path


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    directory = tmp_path_factory.mktemp("init")
    result = gslb(f"init {directory} {OPTIONS} --json")
    assert result.exit_code == 0, result.output
    return directory, json.loads(result.stdout)


def test_the_summary_has_the_records_and_the_ports(cluster):
    directory, summary = cluster
    options = f"--config {directory}/config --json"
    delegation = json.loads(gslb(f"zone delegation app.example.com {options}").stdout)
    assert (summary["parent"], summary["records"]) == ("example.com", delegation["records"])
    assert [(host["name"], host["public_ports"]) for host in summary["hosts"]] == [
        ("edge-1", ["53/udp", "53/tcp"]),
        ("edge-2", ["53/udp", "53/tcp"]),
        ("frankfurt", ["80/tcp", "443/tcp"]),
    ]
    assert "new-york is down until its load balancer serves HTTPS" in summary["notes"][0]


def test_the_configuration_is_valid_without_secrets_and_on_each_host(cluster):
    directory, _ = cluster
    assert "is valid" in gslb(f"check {directory}/config").output
    for host in ("edge-1", "frankfurt"):
        assert gslb(f"check --config {exported(directory, host)} --for {host}").exit_code == 0


def test_the_files_name_a_schema_that_accepts_them(cluster):
    paths = sorted((cluster[0] / "config").iterdir())
    assert [path.name for path in paths] == ["frankfurt.yaml", "gslb.yaml", "new-york.yaml"]
    for path in paths:
        name = re.match(r"# yaml-language-server: \$schema=(\S+)\n", path.read_text())[1]
        schema = json.loads((path.parent / name).read_text())
        Draft7Validator(schema).validate(parse_yaml(path.read_text()))


def test_each_secret_is_only_where_it_is_needed(cluster):
    directory, _ = cluster
    files = files_in(directory)

    def holders(secret):
        return {name for name, text in files.items() if secret.strip() in text}

    access = Access.read(directory / "access.json")
    assert holders(access.token) == {"access.json"}
    own = [name for name in files if name.endswith(("node.key", "admin.key", "redis.key"))]
    assert len(own) == 8
    shared = [name for name in files if name.startswith("secrets/")]
    for name in ("deploy.key", "redis-ca.key", *own, *shared):
        assert holders(files[name]) == {name}

    config = load(directory / "config", environment=None)
    assert config.admin.operators["owner"].token == fingerprint(access.token)
    public = DeployKey.read(directory / "deploy.key").public
    assert read_public_keys(exported(directory, "frankfurt")) == (public,)


def test_secrets_are_private_and_ignored_by_git(cluster):
    directory, _ = cluster
    ignored = re.findall(r"^/(.*)", (directory / ".gitignore").read_text(), re.MULTILINE)
    assert {path.name for path in directory.iterdir()} - {*ignored} == {
        ".gitignore",
        "config",
        "deploy.pub",
        "schema",
    }
    secrets = [*(directory / name for name in ignored), *(directory / "hosts").rglob("*")]
    secrets += [*(directory / "secrets").iterdir(), *exported(directory, "edge-1").iterdir()]
    assert {stat.S_IMODE(path.stat().st_mode) for path in secrets} == {0o600, 0o700}


def test_redis_gets_the_permissions_that_the_documents_list():
    page = " ".join((ROOT / "docs/concepts/state.md").read_text().split())
    assert f">PASSWORD {redis_files.PERMISSIONS} **" in page


def test_questions_give_the_same_configuration_and_are_repeated_after_a_mistake(cluster, here):
    answers = [
        *("https://app.example.com", "App.Example.com."),
        *("192.0.2.53", "192.0.2.53", "198.51.100.53", ""),
        *("Frankfort", "Frankfurt", "n", "192.0.2.80", "10.0.0.1", "10.0.0.1:8000 10.0.0.2:8000"),
        *("New York", "y", "198.51.100.80", ""),
        *("", "many", "Don't know", "", "ops", "", "y", ""),
    ]
    result = gslb("init", answers="\n".join(answers) + "\n")
    assert result.exit_code == 0, result.output
    assert result.stderr.count("Error: ") == 6
    assert "ns2.app.example.com. 3600 IN A  198.51.100.53" in result.stdout

    def without_keys(directory):
        return re.sub(r'"(sha256:\w+|\S{43}=)"', "", str(sorted(files_in(directory).items())))

    assert without_keys(here / "config") == without_keys(cluster[0] / "config")


def test_the_answer_about_spillover_is_written_with_its_meaning(here):
    regions = ("Paris", "y", "192.0.2.80", "Oslo", "y", "192.0.2.81", "")
    answers = ("app.example.com", "192.0.2.53", "", *regions, "", "always", "")
    assert gslb("init", answers="\n".join(answers) + "\n").exit_code == 0
    assert load(here / "config", environment=None).services["app.example.com"].spillover == "always"
    assert "#   outage: once 20 % of the requests" in (here / "config/gslb.yaml").read_text()


@pytest.mark.parametrize(("answer", "limit"), [("", 0), ("2", 3), ("40", 50)])
def test_servers_get_a_limit_a_little_above_their_concurrency(here, answer, limit):
    region = ("Paris", "n", "192.0.2.80", "a:1 b:1", "")
    answers = ("app.example.com", "192.0.2.53", "", *region, "", answer, "")
    assert gslb("init --agree-to-terms", answers="\n".join(answers) + "\n").exit_code == 0
    pool = load(here / "config", environment=None).balancers["paris"].pools["web"]
    assert [server.max_connections for server in pool.servers] == [limit, limit]


@pytest.mark.parametrize("consent", ["\n", "n\n", ""], ids=["Enter", "no", "end of input"])
def test_nothing_is_written_without_consent(here, consent):
    answers = "app.example.com\n192.0.2.53\n\nParis\nn\n192.0.2.80\na:1\n\n\n\n\n"
    result = gslb("init", answers=answers + consent)
    assert "Do you agree to the terms of Let's Encrypt" in result.stderr
    assert (result.exit_code != 0, list(here.iterdir())) == (True, [])


def test_a_private_address_of_an_edge_gets_a_note(here):
    result = gslb(f"init --domain app.example.com --edge 192.0.2.53 --edge 10.1.0.53 {NEW_YORK}")
    assert "can't reach an edge at 10.1.0.53. " in result.output


def test_existing_balancers_need_no_consent_and_a_registered_domain_gets_www(here):
    result = gslb(f"init --domain example.com --edge 192.0.2.53 {NEW_YORK}")
    assert "at your registrar" in result.output
    assert "such as those for mail" in result.output
    assert "there is only one edge" in result.output
    config = load(here / "config", environment=None)
    assert list(config.services) == ["example.com", "www.example.com"]
    assert "agree" not in (here / "config/gslb.yaml").read_text()


def test_ipv6_coordinates_and_a_host_with_two_nodes(here):
    edges = "--edge 2001:db8::1,192.0.2.1 --edge 2001:db8::2"
    regions = "--region null=-33.9,18.4 192.0.2.1 [::1]:81 --region Oslo 2001:db8::3 true:81"
    regions += " --region Paris 192.0.2.4 true:81"
    result = gslb(f"init --domain a.example.com {edges} {regions} --agree-to-terms")
    assert re.findall(r"note: the Redis of .*", result.output) == [
        "note: the Redis of edge-2 is reached by IPv6: make sure that paris can connect to 2001:db8::2"
    ]
    assert re.findall(r"(\S+) .* \(IPv4 and IPv6\)", result.output) == ["edge-1"]
    assert "\nbind * -::*\n" in (here / "hosts/edge-1/redis.conf").read_text()
    config = load(here / "config", environment=None)
    assert config.state.redis[0].startswith("rediss://192.0.2.1:6380/0?ipv6=2001:db8::1&")
    assert (config.regions["null"].location.latitude, config.regions["oslo"].location.country) == (
        -33.9,
        "NO",
    )
    assert (config.edge.admin.listen, config.edges["edge-2"].admin.listen) == (
        "0.0.0.0:9470",
        "[::]:9470",
    )
    assert shared_hosts(config) == {"null": {"edge-1"}}
    assert [one.address for one in config.balancers["oslo"].listen] == ["[::]:443", "[::]:80"]
    assert [service.unit for service in installation.services_of(exported(here, "null"))] == [
        "gslb-redis.service",
        "gslb-edge@edge-1.service",
        "gslb-region@null.service",
    ]


@pytest.mark.parametrize(
    ("option", "published"),
    [
        ("", ("192.0.2.80", "192.0.2.81")),
        ("--shared-address frankfurt 192.0.2.100", ("192.0.2.100",)),
    ],
)
def test_each_host_of_a_region_gets_a_key_and_firewall_rules(here, option, published):
    output = gslb(f"init {OPTIONS} --host frankfurt 192.0.2.81 {option}").output
    assert re.findall(r"(\S+) +80/tcp", output) == ["192.0.2.80", "192.0.2.81"]
    assert ("until keepalived or your load balancer" in output) == bool(option)
    config = load(exported(here, "192.0.2.81"), environment={})
    assert config.regions["frankfurt"].addresses == published
    assert len(set(config.node_keys["frankfurt"])) == 2


@pytest.mark.parametrize(
    ("tamper", "error"),
    [
        (lambda folder: (folder / "x.pem").symlink_to(folder / "node.key"), "not a regular file"),
        (lambda folder: folder.chmod(0o777), "every account can change"),
        (lambda folder: (folder / "gslb.yaml").chmod(0o666), "every account can change"),
    ],
    ids=["link", "folder", "file"],
)
def test_install_refuses_a_folder_that_another_account_may_have_prepared(here, tamper, error):
    assert gslb(f"init {OPTIONS}").exit_code == 0
    folder = exported(here, "edge-1")
    assert "node.key" in installation.read_folder(folder)
    tamper(folder)
    with pytest.raises(GslbError, match=error):
        installation.read_folder(folder)


@pytest.mark.parametrize(
    ("kind", "secret"),
    [
        ("slack", "https://hooks.slack.com/services/T0/B0/x"),
        ("teams", "https://e.0.environment.api.powerplatform.com:443/workflows/0?sig=x"),
        ("webhook", "https://hooks.example.com/x.logic.azure.com?y"),
        ("pagerduty", "a1" * 16),
    ],
)
def test_the_receiver_of_alerts_is_a_secret(here, kind, secret):
    assert secret not in gslb(f"init {OPTIONS} --alerts {secret}").output
    assert [name for name, text in files_in(here).items() if secret in text] == [
        "secrets/alerts.key"
    ]
    config = load(exported(here, "edge-1"), environment={})
    assert getattr(config.alerts.receivers["ops"], kind) == secret
    assert "go nowhere" not in gslb("check config").output


def test_check_warns_if_alerts_go_nowhere(cluster):
    assert "alerts go nowhere" in gslb(f"check {cluster[0]}/config").output


def test_the_breaker_watches_the_error_rate_and_spares_most_servers(cluster):
    config = load(cluster[0] / "config", environment=None)
    breaker = config.balancers["frankfurt"].pools["web"].breaker
    assert (breaker.error_rate, breaker.max_open) == (0.2, 0.25)


def test_odd_but_valid_values_are_written_literally(here):
    path = "/a},x:{'\"\\y"
    email = "a#:{b}\\@example.com"
    directory = "https://ca.example/a, b: {c}"
    more = ["--health-path", path, "--email", email, "--acme-directory", directory]
    assert gslb(f"init {OPTIONS}", *more).exit_code == 0
    config = load(here / "config", environment=None)
    assert config.balancers["frankfurt"].pools["web"].health.check.path == path
    assert (config.acme.email, config.acme.directory) == (email, directory)


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("app.example.com", "'a.example.com\ncluster: x'", "is not a host"),
        ("app.example.com", "../../x.com", "is not a DNS name"),
        ("app.example.com", "https://app.example.com/", "write only the name"),
        ("app.example.com", "192.0.2.1", "is not a domain"),
        ("app.example.com", "localhost", "at least two labels"),
        ("app.example.com", "bücher.example", "xn--bcher-kva.example"),
        ("app.example.com", ".".join(["a" * 61] * 4) + ".com", "the domain is too long"),
        ("--domain app.example.com", "", "missing: --domain"),
        ("--agree-to-terms", "", "add --agree-to-terms"),
        ("198.51.100.53", "192.0.2.53", "is the address of edge-1"),
        ("198.51.100.53", "192.0.2.1,192.0.2.2", "too many addresses"),
        ("198.51.100.53", "127.0.0.1", "gslb demo"),
        ("198.51.100.53", "'fe80::1%$(id)'", "scoped"),
        ("198.51.100.53", "''", "an address is missing"),
        (EDGES, " ".join(f"--edge 192.0.2.{n}" for n in range(1, 15)), "at most 13 edges"),
        ("Frankfurt", "../x=Frankfurt", "can't be the name of a region"),
        ("Frankfurt", "'a\nb=Frankfurt'", "can't be the name of a region"),
        ("Frankfurt", "gslb=Frankfurt", "can't be the name of a region"),
        ("Frankfurt", "edge-1=Frankfurt", "can't be the name of a region"),
        ("Frankfurt", "'new york'", "there already is a region new-york"),
        ("Frankfurt", "Frankfort", "did you mean"),
        ("Frankfurt", "50.1,8.7", "a name and coordinates"),
        ("Frankfurt", "a=91,0", "is not a location"),
        ("10.0.0.1:8000", "10.0.0.1", "write its host and port"),
        ("10.0.0.1:8000", "8000", "write its host and port"),
        ("10.0.0.1:8000", "10.0.0.1:65536", "write its host and port"),
        ("10.0.0.1:8000", "'[::1%}]:81'", "write its host and port"),
        ("10.0.0.1:8000", "'a}]:81'", "is not a DNS name"),
        ("10.0.0.1:8000", "127.0.0.1:80", "gslb needs port 80"),
        ("198.51.100.80", "192.0.2.80", "is the address of frankfurt"),
        ("198.51.100.80", "app.example.com", "nothing was written: targets[0]"),
        ("--agree-to-terms", "--health-path '/\nb: c'", "is not a path"),
        ("--agree-to-terms", "--concurrency 0", "is not a number of requests"),
        ("--agree-to-terms", "--email 'a@b\nc: d'", "is not a mail address"),
        ("--agree-to-terms", "--acme-directory http://ca.example", "not an HTTPS URL"),
    ],
    ids=lambda text: repr(text[:24]),
)
def test_wrong_input_gets_an_error_and_leaves_nothing(here, old, new, message):
    result = gslb(f"init new/cluster {OPTIONS.replace(old, new)}")
    assert message in result.stderr
    assert (result.exit_code, list(here.iterdir())) == (2, [])


@pytest.mark.parametrize("name", folder.ENTRIES)
def test_nothing_is_overwritten_and_no_link_is_followed(here, name):
    (here / name).symlink_to("elsewhere")
    assert f"already has {name}" in gslb(f"init {OPTIONS}").stderr
    assert list(here.iterdir()) == [here / name]


def test_a_file_that_appears_meanwhile_is_kept_and_the_rest_is_removed(here, monkeypatch):
    check = folder._check

    def check_and_interfere(*arguments):
        (here / "access.json").write_text("mine")
        return check(*arguments)

    monkeypatch.setattr(folder, "_check", check_and_interfere)
    assert "nothing was written" in gslb(f"init {OPTIONS}").stderr
    assert list(here.iterdir()) == [here / "access.json"]
    assert (here / "access.json").read_text() == "mine"


@pytest.mark.parametrize("error", [OSError(errno.ENOSPC, "disk full"), KeyboardInterrupt()])
def test_an_interruption_leaves_nothing(here, monkeypatch, error):
    replace = Path.replace

    def fail_at_the_end(source, target):
        if target.name == folder.ENTRIES[-1]:
            raise error
        return replace(source, target)

    monkeypatch.setattr(Path, "replace", fail_at_the_end)
    assert gslb(f"init new {OPTIONS}").exit_code != 0
    assert list(here.iterdir()) == []


def test_install_explains_a_wrong_folder_and_a_host_without_systemd(cluster, here, monkeypatch):
    directory, _ = cluster
    monkeypatch.setattr(installation, "SYSTEMD_MARK", here / "missing")
    assert "`gslb hosts export`" in gslb(f"install {directory}").stderr
    assert "cluster.key: No such file" in gslb(f"install {directory}/config").stderr
    assert "doesn't run systemd" in gslb(f"install {exported(directory, 'edge-1')}").stderr


def test_install_hides_a_private_key_in_a_pem_file_from_other_accounts():
    key = redis_files.new_key()
    certificate = redis_files.authority_file(key)["redis-ca.pem"]
    assert installation.file_mode("fullchain.pem", certificate.encode()) == 0o644
    assert installation.file_mode("privkey.pem", key.encode()) == 0o640
    assert installation.file_mode("combined.pem", (certificate + key).encode()) == 0o640
