"""deploy/ is right as far as the tools here can tell: systemd, Compose, Helm, Prometheus, our own `check`."""

import fnmatch
import ipaddress
import json
import os
import re
import shutil
import subprocess
import sys
from functools import cache
from http.server import SimpleHTTPRequestHandler
from pathlib import Path

import pytest
from ruamel.yaml import YAML

from gslb import __version__
from gslb.common.metrics import METRICS
from gslb.config.compile.plan import compile_plan
from gslb.config.load import load
from gslb.node.worker.worker import DRAIN_GRACE_S
from tests.support.http.http_stub import http_stub

ROOT = Path(__file__).resolve().parents[3]
DEPLOY = ROOT / "deploy"
IMAGE_GEO = "/opt/gslb/gslb-geo.mmdb"


@cache
def yaml(path):
    return YAML(typ="safe", pure=True).load(path.read_text())


def yaml_all(text):
    return [document for document in YAML(typ="safe", pure=True).load_all(text) if document]


def config_of(name, tmp_path):
    """A deployment's configuration by our own loader; only the image's GeoIP path is one that is here."""
    folder = tmp_path / name
    shutil.copytree(DEPLOY / name / "config", folder)
    shared = folder / "gslb.yaml"
    text = shared.read_text()
    assert IMAGE_GEO in text
    shared.write_text(text.replace(IMAGE_GEO, str(ROOT / "data/gslb-geo.mmdb")))
    return load(folder, environment=compose_environment())


SECRETS = {"CLUSTER_KEY": "c" * 64, "REDIS_PASSWORD": "p" * 64}


def compose_environment():
    """The variables that Compose gives to an edge, with secrets as its first lines say to make them."""
    given = yaml(COMPOSE)["services"]["edge-1"]["environment"]
    return {
        key: re.sub(r"\$\{(\w+)[^}]*\}", lambda match: SECRETS[match[1]], text)
        for key, text in given.items()
    }


# systemd

UNITS = sorted((DEPLOY / "systemd").glob("*.service"))
NODE_UNITS = [unit for unit in UNITS if "@" in unit.name]


def here(unit, tmp_path):
    """The unit with a gslb that is on this machine: `verify` looks whether the program is there."""
    copy = tmp_path / unit.name
    program = Path(sys.executable).with_name("gslb")
    text = unit.read_text().replace("ExecStart=redis-server", f"ExecStart={program}")
    copy.write_text(text.replace("/opt/gslb/bin/gslb", str(program)))
    return copy


@pytest.mark.needs("systemd-analyze")
@pytest.mark.parametrize("unit", UNITS, ids=lambda unit: unit.name)
def test_systemd_takes_the_units(unit, tmp_path):
    done = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", here(unit, tmp_path)],
        capture_output=True,
        text=True,
        check=False,
    )
    about_it = [line for line in done.stderr.splitlines() if unit.name in line]
    assert (done.returncode, about_it) == (0, [])


@pytest.mark.needs("systemd-analyze")
@pytest.mark.parametrize("unit", UNITS, ids=lambda unit: unit.name)
def test_a_unit_may_do_little(unit, tmp_path):
    command = [
        "systemd-analyze",
        "security",
        "--offline=yes",
        "--threshold=20",
        here(unit, tmp_path),
    ]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout[-200:]


@pytest.mark.parametrize(("role", "unit"), [*zip(("edge", "region"), NODE_UNITS, strict=True)])
def test_a_unit_isolates_its_node_and_lets_it_drain(role, unit):
    lines = dict(
        line.split("=", 1) for line in unit.read_text().splitlines() if re.match(r"[A-Z]\w+=", line)
    )
    assert (lines["Type"], lines["TimeoutStartSec"]) == ("notify", "infinity")
    assert lines["DynamicUser"] == "yes"
    assert lines["AmbientCapabilities"] == lines["CapabilityBoundingSet"] == "CAP_NET_BIND_SERVICE"
    assert int(lines["TimeoutStopSec"]) > DRAIN_GRACE_S
    assert lines["KillMode"] == "mixed"  # the supervisor stops the workers in order
    assert (
        lines["StateDirectory"]
        == lines["CacheDirectory"]
        == lines["LogsDirectory"]
        == f"gslb-{role}-%i"
    )


def test_the_unit_of_drills_may_command_the_nodes():
    assert all("\nGroup=gslb\n" in unit.read_text() for unit in UNITS if "redis" not in unit.name)
    for unit in NODE_UNITS:  # the node's socket is in this folder
        folder = unit.name.replace("@.service", "-%i")
        assert f"\nRuntimeDirectory={folder}\nRuntimeDirectoryMode=0750\n" in unit.read_text()


@pytest.mark.parametrize("unit", UNITS, ids=lambda unit: unit.name)
def test_a_units_documentation_is_installed(unit):
    [name] = re.findall(
        r"^Documentation=file:/usr/share/doc/gslb/(.*)$", unit.read_text(), re.MULTILINE
    )
    assert (ROOT / "docs" / name).exists()
    assert " docs /usr/share/doc/gslb\n" in (DEPLOY / "install").read_text()


# The installer


@pytest.mark.parametrize(("had_unit", "expected"), [("false", ["disable"]), ("true", [])])
def test_the_installer_stops_only_a_redis_that_it_has_brought(had_unit, expected):
    """The real commands would change this machine."""
    [function] = re.findall(r"(?ms)^add_redis\(\).*?^}", (DEPLOY / "install").read_text())
    script = f"""
        has_unit={had_unit}
        has_systemd() {{ true; }}
        add_package() {{ has_unit=true; echo "$1"; }}
        systemctl() {{ if [ "$1" = cat ]; then $has_unit; else echo "$1"; fi; }}
        {function}
        add_redis
    """
    assert subprocess.check_output(["sh", "-euc", script], text=True).split() == [
        "redis-server",
        *expected,
    ]


@pytest.mark.parametrize(
    ("available_mib", "swap_mib", "has_nodes", "is_refused"),
    [
        (100, 0, "true", True),
        (175, 0, "true", False),
        (100, 512, "true", False),
        (100, 0, "false", False),
    ],
)
def test_the_installer_refuses_an_upgrade_that_would_freeze_the_nodes(
    tmp_path, available_mib, swap_mib, has_nodes, is_refused
):
    meminfo = tmp_path / "meminfo"
    meminfo.write_text(
        f"MemTotal: 471040 kB\nMemAvailable: {available_mib << 10} kB\nSwapFree: {swap_mib << 10} kB\n"
    )
    functions = re.findall(
        r"(?ms)^(?:fail|check_memory)\(\).*?^}", (DEPLOY / "install").read_text()
    )
    script = "\n".join((*functions, f"has_running_nodes() {{ {has_nodes}; }}", "check_memory"))
    command = ["sh", "-euc", script.replace("/proc/meminfo", str(meminfo))]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, "only 100 MiB of memory" in done.stderr) == (is_refused, is_refused)


@pytest.mark.parametrize(
    ("paths", "is_refused"),
    [
        ("/usr /usr", False),
        ("/opt/python /opt/python", False),
        (f"{Path('/root', '.pyenv')} /opt/python", True),
        (f"/usr/local {Path('/home', 'ops', '.local')}", True),
    ],
)
def test_the_installer_refuses_a_python_that_the_units_hide(paths, is_refused):
    text = (DEPLOY / "install").read_text()
    functions = re.findall(r"(?ms)^(?:fail|check_python_location)\(\).*?^}", text)
    python = f"answer() {{ echo {paths}; }}; python=answer"
    command = ["sh", "-euc", "\n".join((*functions, python, "check_python_location"))]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, "in a home directory" in done.stderr) == (is_refused, is_refused)


# The image

DOCKERFILE = (DEPLOY / "Dockerfile").read_text()
STEPS = re.sub(r"\\\n", " ", DOCKERFILE).splitlines()


def ignored(path):
    """Whether the build leaves `path` of the checkout out, by Dockerfile.dockerignore: the last match counts."""
    out = False
    for line in (DEPLOY / "Dockerfile.dockerignore").read_text().splitlines():
        pattern = line.strip()
        if not pattern or pattern.startswith("#"):
            continue
        parents = (path, *list(map(str, Path(path).parents))[:-1])
        if any(
            fnmatch.fnmatch(parent, pattern.lstrip("!").removeprefix("**/")) for parent in parents
        ):
            out = not pattern.startswith("!")
    return out


def test_what_the_image_copies_is_in_the_checkout_and_in_the_context():
    from_here = [
        line.split()[1:-1] for line in STEPS if line.startswith("COPY ") and "--from" not in line
    ]
    copied = [source for sources in from_here for source in sources]
    assert "gslb" in copied
    for source in copied:
        assert (ROOT / source).exists(), source
        assert not ignored(source), source
    for kept_out in (".git", ".venv", "tests", "deploy", ".gslb", "docs"):
        assert ignored(kept_out), kept_out


def test_the_image_runs_as_nobody_special():
    final = DOCKERFILE.split("\nFROM ")[-1]
    assert re.search(r"^USER (\d+):\d+$", final, re.MULTILINE)[1] != "0"


@pytest.mark.parametrize(("path", "exit_code"), [("/", 0), ("/missing", 1)])
def test_the_health_check_of_the_image_uses_no_proxy(path, exit_code):
    _, *arguments = json.loads(re.search(r"HEALTHCHECK .*\n +CMD (.*)", DOCKERFILE)[1])
    with http_stub(SimpleHTTPRequestHandler) as server:
        environment = {
            "GSLB_HEALTH": f"http://127.0.0.1:{server.server_port}{path}",
            "http_proxy": "http://127.0.0.1:1",
        }
        check = subprocess.run([sys.executable, *arguments], env=environment, check=False)
    assert check.returncode == exit_code


def test_images_have_a_version():
    """A new release of an image comes by a commit, not with the next start."""
    texts = [
        DOCKERFILE,
        COMPOSE.read_text(),
        (CHART / "values.yaml").read_text(),
    ]
    image_pattern = r"^(?:ARG PYTHON=|\s*(?:- )?image: (?:\$\{GSLB_IMAGE:-)?)([^\s}]+)"
    images = {name for text in texts for name in re.findall(image_pattern, text, re.MULTILINE)}
    assert {name.split(":")[0] for name in images} == {"gslb", "python", "redis"}
    assert [
        name for name in images - {"gslb"} if not re.search(r":\d+\.\d+\.\d+-|@sha256:", name)
    ] == []
    chart = yaml(CHART / "Chart.yaml")
    assert chart["version"] == chart["appVersion"] == __version__


# Compose

COMPOSE = DEPLOY / "compose/compose.yaml"


def test_compose_takes_the_file():
    judge = pytest.importorskip("compose_spec")
    text = COMPOSE.read_text().replace("${GSLB_IMAGE:-gslb}", "gslb")  # as Compose reads it
    judge.PyOptions(apply_merge=True).from_yaml(text).validate()
    with pytest.raises(ValueError, match="comand"):
        judge.PyOptions(apply_merge=True).from_yaml(text.replace("    command:", "    comand:"))


def port(listen):
    return int(listen.rpartition(":")[2])


def test_compose_and_its_configuration_agree(tmp_path):
    services = yaml(COMPOSE)["services"]
    config = config_of("compose", tmp_path)
    plan = compile_plan(config, generation=1, region=None, geo=None)
    at = {name: service["networks"]["gslb"]["ipv4_address"] for name, service in services.items()}
    subnet = ipaddress.ip_network(yaml(COMPOSE)["networks"]["gslb"]["ipam"]["config"][0]["subnet"])
    assert all(ipaddress.ip_address(address) in subnet for address in at.values())
    assert len(set(at.values())) == len(at)

    assert {
        address for server in config.zones["example.com"].nameservers.values() for address in server
    } == {at["edge-1"]}
    assert sorted(config.state.redis) == sorted(
        f"redis://:{SECRETS['REDIS_PASSWORD']}@{at[f'redis-{name}']}:6379/0"
        for name in plan.regions
    )
    for name, region in plan.regions.items():
        assert services[name]["command"][:3] == ["region", "--name", name]
        assert (region.ipv4, region.url) == ((at[name],), f"http://{at[name]}")
        pools = compile_plan(config, generation=1, region=name, geo=None).balancer.pools
        servers = {(server.host, server.port) for pool in pools.values() for server in pool.servers}
        backends = f"{name}-backends"
        assert servers == {
            (at[backends], port(listen)) for listen in services[backends]["command"][1:]
        }
        balancer = config.regions[name].balancer
        assert [port(listen.address) for listen in balancer.listen] == [80]
        assert port(balancer.admin) == 9470

    edge = config.edge
    inside = {port(edge.dns.listen[0]), port(edge.frontdoor.listen[0].address)}
    assert {
        int(mapping.split(":")[2].split("/")[0]) for mapping in services["edge-1"]["ports"]
    } == inside
    assert {
        mapping.split("/")[1] for mapping in services["edge-1"]["ports"] if ":53/" in mapping
    } == {
        "udp",
        "tcp",
    }
    assert all(mapping.startswith("127.0.0.1:") for mapping in services["edge-1"]["ports"])


def test_compose_keeps_state_and_rights_small():
    file = yaml(COMPOSE)
    for name, service in file["services"].items():
        assert service["read_only"] is True, name
        assert service["cap_drop"] == ["ALL"], name
        for volume in service.get("volumes", ()):
            source, target = volume.split(":")[:2]
            assert source.startswith("./") or source in file["volumes"], volume
            assert target in {"/etc/gslb", "/var/lib/gslb"}
        # whose Dockerfile has one
        assert "healthcheck" in service or "GSLB_IMAGE" in service["image"]


def test_a_new_container_is_the_same_node_with_the_same_state(tmp_path):
    state = config_of("compose", tmp_path).state.directory
    nodes = {name: one for name, one in yaml(COMPOSE)["services"].items() if "volumes" in one}
    assert len({node["hostname"] for node in nodes.values()}) == len(nodes) == 4
    for name, node in nodes.items():
        assert f"{name}:{state}" in node["volumes"]


def test_only_nodes_with_the_password_reach_redis(tmp_path):
    config = config_of("compose", tmp_path)
    assert config.secrets.cluster == (SECRETS["CLUSTER_KEY"],)
    assert config.state.require_signatures
    for name, service in yaml(COMPOSE)["services"].items():
        if name.startswith("redis"):
            assert service["command"][-2:] == ["--requirepass", "${REDIS_PASSWORD:?}"]
            assert "ports" not in service


# The Helm chart. `make -C tests/lab kubernetes` installs it, and runs its pods.

CHART = DEPLOY / "helm/gslb"
EXAMPLE = DEPLOY / "helm/example"
EVERYTHING = (
    "balancer.enabled=true,balancer.discoverNamespaces={shop},"
    "edge.ports.https=8443,serviceMonitor.enabled=true,"
    "priorityClassName=high,podAnnotations.team=dns,"
    "edge.service.loadBalancerIP=192.0.2.53,edge.service.loadBalancerClass=example.com/lb"
)


@cache
def helm(command, values):
    options = [f"--values={EXAMPLE}/values.yaml", "--set=region=eu-west", f"--set={values}"]
    return subprocess.run(
        ["helm", *command.split(), CHART, *options], capture_output=True, text=True, check=False
    )


def of_kind(*kinds, values=EVERYTHING):
    done = helm("template", values)
    assert done.returncode == 0, done.stderr
    found = [manifest for manifest in yaml_all(done.stdout) if manifest["kind"] in kinds]
    assert found
    return found


@pytest.mark.needs("helm")
def test_helm_lint_accepts_the_chart():
    done = helm("lint --strict", EVERYTHING)
    assert done.returncode == 0, done.stdout


@pytest.mark.needs("helm")
@pytest.mark.parametrize(
    ("values", "message"),
    [("region=", "region"), ("edge.replica=3", "replica"), ("redis.tlsSecret=", "only with TLS")],
)
def test_the_chart_refuses_wrong_values(values, message):
    done = helm("template", values)
    assert done.returncode != 0 and message in done.stderr


@pytest.mark.needs("helm")
def test_every_part_of_the_chart_is_optional():
    done = helm("template", "edge.enabled=false,redis.enabled=false,watcher.enabled=false")
    assert (done.returncode, yaml_all(done.stdout)) == (0, [])


@pytest.mark.needs("helm")
def test_services_and_probes_name_ports_that_are_there():
    pods = [manifest["spec"]["template"] for manifest in of_kind("StatefulSet", "Deployment")]
    for service in of_kind("Service"):
        selector = service["spec"]["selector"].items()
        (pod,) = (pod for pod in pods if selector <= pod["metadata"]["labels"].items())
        (container,) = pod["spec"]["containers"]
        protocols = {port["name"]: port["protocol"] for port in container["ports"]}
        for wanted in service["spec"]["ports"]:
            assert protocols[wanted["targetPort"]] == wanted["protocol"]
            assert wanted["targetPort"] != "admin" or service["spec"]["clusterIP"] == "None"
        probe = container["startupProbe"]
        assert (probe.get("httpGet") or probe["tcpSocket"])["port"] in protocols
        # the supervisor replaces what hangs; a stalled control harms nobody
        assert "livenessProbe" not in container


@pytest.mark.needs("helm")
def test_the_chart_and_the_example_configuration_agree():
    config = load(EXAMPLE / "config", environment=None)
    names = []
    for region in config.watched_regions:
        (edges,) = of_kind("StatefulSet", values=f"region={region}")
        names += [
            f"{edges['metadata']['name']}-{index}" for index in range(edges["spec"]["replicas"])
        ]
    assert sorted(names) == sorted(config.edges)
    ports = yaml(CHART / "values.yaml")["edge"]["ports"]
    assert ports["dns"] == port(config.edge.dns.listen[0])
    assert ports["admin"] == port(config.edge.admin.listen)


@pytest.mark.needs("helm")
def test_the_values_for_providers_reach_the_pods_and_the_service():
    for workload in of_kind("StatefulSet", "Deployment"):
        pod = workload["spec"]["template"]
        assert pod["spec"]["priorityClassName"] == "high"
        assert pod["metadata"]["annotations"] == {"team": "dns"}
    (fixed,) = (each["spec"] for each in of_kind("Service") if "loadBalancerIP" in each["spec"])
    assert (fixed["loadBalancerIP"], fixed["loadBalancerClass"]) == ("192.0.2.53", "example.com/lb")


@pytest.mark.needs("helm")
def test_the_chart_grants_only_list_and_watch():
    rules = [rule for role in of_kind("Role", "ClusterRole") for rule in role["rules"]]
    assert {verb for rule in rules for verb in rule["verbs"]} == {"list", "watch"}


@pytest.mark.needs("helm")
def test_a_redis_without_tls_admits_only_gslb_and_needs_a_password():
    values = "redis.tlsSecret=,redis.service.type=ClusterIP,watcher.enabled=false"
    (policy,) = of_kind("NetworkPolicy", values=values)
    ours = {"podSelector": {"matchLabels": {"app.kubernetes.io/name": "gslb"}}}
    assert [rule["from"] for rule in policy["spec"]["ingress"]] == [[ours]]
    (redis,) = of_kind("Deployment", values=values)
    command = redis["spec"]["template"]["spec"]["containers"][0]["command"]
    done = subprocess.run(
        [*command, "--version"], env={"REDIS_PASSWORD": ""}, capture_output=True, check=False
    )
    assert done.returncode != 0 and b"REDIS_PASSWORD" in done.stderr


# Prometheus and grafana

RULES = DEPLOY / "prometheus/gslb.rules.yaml"
BOARD = DEPLOY / "grafana/gslb.json"
GIVEN = {"instance", "job", "le"}  # by Prometheus


@cache
def rules():
    return [rule for group in yaml(RULES)["groups"] for rule in group["rules"]]


def expressions():
    board = json.loads(BOARD.read_text())
    queries = [target["expr"] for panel in board["panels"] for target in panel.get("targets", ())]
    variables = [
        variable["query"] for variable in board["templating"]["list"] if variable["type"] == "query"
    ]
    return [rule["expr"] for rule in rules()] + queries + variables


def metrics_in(expression):
    """Every metric of ours in an expression, with its matchers."""
    for name, matchers in re.findall(r"\b(gslb_\w+)(?:\{([^}]*)\})?", expression):
        metric = METRICS.get(name) or METRICS.get(re.sub(r"_(bucket|sum|count)$", "", name))
        assert metric is not None, f"{name} is no metric of gslb/common/telemetry.py"
        assert (metric.name == name) == (metric.kind != "histogram"), name
        yield metric, re.findall(r'(\w+)=~?"([^"]*)"', matchers)


@pytest.mark.parametrize("expression", sorted(set(expressions())))
def test_expressions_use_metrics_and_labels_that_are_defined(expression):
    metrics = list(metrics_in(expression))
    assert metrics or "up{" in expression
    labels = {label for metric, _ in metrics for label in metric.labels} | GIVEN
    for metric, matchers in metrics:
        for label, value in matchers:
            assert label in {*metric.labels, *GIVEN}, f"{metric.name} has no label {label}"
            last = metric.labels[-1:] == (label,)
            assert not (last and metric.values) or value in metric.values, (
                f"{label} is never {value}"
            )
    for group in re.findall(r"by \(([^)]*)\)", expression):
        assert set(re.split(r",\s*", group)) <= labels, group


@pytest.mark.parametrize(
    "rule", [rule for rule in rules() if "alert" in rule], ids=lambda rule: rule["alert"]
)
def test_an_alert_says_what_it_is_about(rule):
    assert rule["labels"]["severity"] in {"critical", "warning"}
    summary_labels = set(re.findall(r"\$labels\.(\w+)", rule["annotations"]["summary"]))
    groups = re.findall(r"by \(([^)]*)\)", rule["expr"])
    kept = (
        set(re.split(r",\s*", groups[0]))
        if groups
        else {*next(metrics_in(rule["expr"]))[0].labels, *GIVEN}
    )
    assert summary_labels <= kept


@pytest.mark.needs("promtool")
def test_promtool_takes_the_rules_and_they_fire_when_they_should():
    subprocess.run(["promtool", "check", "rules", RULES], check=True, capture_output=True)
    tests = [RULES.with_name(name) for name in ("gslb.rules.test.yaml", "gslb.week.test.yaml")]
    env = os.environ | {"GOGC": "800", "GOMAXPROCS": "1"}  # a quarter less CPU time
    done = subprocess.run(
        ["promtool", "test", "rules", *tests], env=env, check=False, capture_output=True, text=True
    )
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_tests_of_the_rules_reach_those_that_page():
    tested = set(
        re.findall(r"alertname: (\w+)", RULES.with_name("gslb.rules.test.yaml").read_text())
    )
    paging = {
        rule["alert"] for rule in rules() if rule.get("labels", {}).get("severity") == "critical"
    }
    assert paging <= tested


@pytest.mark.needs("promtool")
def test_promtool_takes_the_scrape_configuration(tmp_path):
    for name in ("prometheus.yaml", "gslb.rules.yaml"):
        shutil.copy(RULES.with_name(name), tmp_path)
    subprocess.run(
        ["promtool", "check", "config", tmp_path / "prometheus.yaml"],
        check=True,
        capture_output=True,
    )


def test_each_rate_on_the_board_spans_two_scrapes_a_minute_apart():
    """`$__rate_interval` is four times the query's `interval`, or else only a minute by default."""
    panels = json.loads(BOARD.read_text())["panels"]
    windows = {
        (window, target.get("interval"))
        for panel in panels
        for target in panel.get("targets", ())
        for window in re.findall(r"\[(.*?)\]", target["expr"])
    }
    assert windows == {("$__rate_interval", "30s")}


def test_the_board_is_laid_out_without_overlap():
    panels = json.loads(BOARD.read_text())["panels"]
    assert len({panel["id"] for panel in panels}) == len(panels)
    taken = set()
    for panel in panels:
        grid = panel["gridPos"]
        cells = {(grid["x"] + x, grid["y"] + y) for x in range(grid["w"]) for y in range(grid["h"])}
        assert not cells & taken
        assert max(x for x, _ in cells) < 24
        taken |= cells
