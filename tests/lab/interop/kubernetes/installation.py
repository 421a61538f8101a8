"""The setup of docs/howto/kubernetes.md: two clusters with the chart, and a region of virtual machines.

In addition, the zone is signed, the order of the regions is fixed, and us-east has a region node in
place of an ingress controller.
"""

import contextlib
import hashlib
import json
import re
import shutil
import urllib.request
from http.client import HTTPException

import dns.message
import dns.query
from dns.exception import DNSException

from gslb.config.files.key_directory import KeyDirectory
from gslb.tools.dnssec_keys import create_ring
from tests.lab.interop.kubernetes.control_plane import ControlPlane
from tests.lab.interop.kubernetes.node import TOOLS_IMAGE, Node
from tests.lab.interop.kubernetes.web_server import WebServer
from tests.support.clusters.background_load import Load
from tests.support.clusters.sandbox import seconds_until, until
from tests.support.config.config_file import ConfigFile
from tests.support.config.kubernetes_objects import host, ingress, manifest, service
from tests.support.hosts.images import ROOT
from tests.support.hosts.network import ip
from tests.support.tls.certificates import Authority

HELM = ROOT / "deploy/helm"
ZONE = "apps.example.com"
EU, US, VMS = "eu-west", "us-east", "ap-south"
NETWORKS = {EU: "192.0.2", US: "198.51.100", VMS: "203.0.113"}
LOAD_BALANCERS = {"redis": 63, "balancer": 10, "edge": 53}  # in each network
REGIONS = {f"{network}.10": region for region, network in NETWORKS.items()}
EDGES = ("192.0.2.53", "198.51.100.53")
BALANCER = "198.51.100.10"
ADMIN_TOKEN = "t" * 40
VALUES = (
    f"image.repository=localhost/gslb,image.tag=v1,redis.image={TOOLS_IMAGE}",
    "edge.dnssecSecret=dnssec,serviceMonitor.enabled=true",
    "edge.resources.requests.cpu=200m,balancer.resources.requests.cpu=200m",  # for two cores
)
US_VALUES = "balancer.enabled=true,balancer.replicas=1,balancer.discoverNamespaces={shop}"


def fetch(url, **headers):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(urllib.request.Request(url, headers=headers), timeout=10) as response:  # noqa: S310 - always HTTP
        return response.read().decode()


def admin(path, pod):
    return json.loads(
        fetch(f"http://{pod.address}:9470/v1{path}", Authorization=f"Bearer {ADMIN_TOKEN}")
    )


def query(name, kind="A", edge=EDGES[0], port=53):
    message = dns.message.make_query(host(name), kind, want_dnssec=True)
    return dns.query.udp(message, edge, port=port, timeout=10)


def regions_of(name):
    """The regions in the answers of both edges."""
    return {REGIONS[item.address] for edge in EDGES for item in query(name, edge=edge).answer[0]}


def all_are_up(edge):
    states = {region["state"] for region in admin("/status", edge)["regions"].values()}
    return states == {"up"}


def moves(name, region, event=""):
    took_s = seconds_until(
        lambda: regions_of(name) == {region}, 60, f"{name} is answered with {region}"
    )
    if event:
        print(f"\n{event}: {took_s:.2f} s")
    return took_s


@contextlib.contextmanager
def always(condition):
    """Checks a condition again and again while the block runs."""

    def check():
        try:
            assert condition()
        except (OSError, HTTPException, DNSException) as error:
            raise AssertionError(error) from error

    with Load(check) as load:
        yield load
        load.wait_for(20)
    assert not load.failed, load.failed[:5]


class Application:
    """The Deployment and the Service shop/web, with two pods."""

    def __init__(self, cluster, node):
        self._cluster = cluster
        self._node = node
        cluster.apply(service("web", {"selector": {"app": "web"}}))
        self.deploy("v1")

    def deploy(self, version):
        probe = {"periodSeconds": 1, "timeoutSeconds": 10, "failureThreshold": 1}
        container = {
            "name": "app",
            "image": TOOLS_IMAGE,
            "command": ["python", "/web_server.py", version],
            "readinessProbe": {"httpGet": {"path": "/ready", "port": 8000}, **probe},
            "lifecycle": {"preStop": {"sleep": {"seconds": 10}}},
        }
        labels = {"app": "web"}
        template = {"metadata": {"labels": labels}, "spec": {"containers": [container]}}
        spec = {"replicas": 2, "selector": {"matchLabels": labels}, "template": template}
        self._cluster.apply(manifest("apps/v1", "Deployment", "web", spec=spec))

    def pods(self):
        return self._node.pods("shop", "app=web")

    def set_ready(self, *, is_ready):
        for pod in self.pods():
            fetch(f"http://{pod.address}:8000/ready={200 if is_ready else 503}")
        until(lambda: {pod.is_ready for pod in self.pods()} == {is_ready}, 30, "their probes")


class Installation:
    """Starts everything. `stack` is an ExitStack that stops it."""

    def __init__(self, folder, images, stack):
        self._folder = folder
        self._stack = stack
        self._write_files()
        self.clusters = {}
        self._nodes = {}
        self._values = {EU: [*VALUES], US: [*VALUES, US_VALUES]}
        self.shops = {}
        self.entries = {}  # the ingress controller of eu-west, and the balancer of the machines
        for region in (EU, VMS):
            ip("address", "add", f"{NETWORKS[region]}.10/32", "dev", "lo")
            self.start_entry(region)
        for number, region in enumerate((EU, US), 2):
            cluster = self.clusters[region] = ControlPlane(folder / region, f"198.18.0.{number}")
            stack.callback(cluster.close)
            # The garbage collector would watch all 100,000 Ingresses that eu-west gets.
            cluster.start(*["garbagecollector"] if region == US else [])
            node = self._nodes[region] = Node(cluster, f"10.{200 + number}")
            stack.callback(node.close)
            node.start(images)
        self.upload_files()
        for region, cluster in self.clusters.items():
            cluster.install_kind("monitoring.coreos.com", "ServiceMonitor")
            self._nodes[region].wait_until_ready()
            self.shops[region] = Application(cluster, self._nodes[region])
            cluster.apply(ingress("shop", "web"))
            self.install(region)
            self._create_load_balancers(region)

    def start_entry(self, region):
        self.entries[region] = WebServer(f"{NETWORKS[region]}.10", 80)
        self._stack.callback(self.entries[region].close)

    def file(self, name):
        return ConfigFile(self._folder / "config" / name)

    def _write_files(self):
        shutil.copytree(HELM / "example/config", self._folder / "config")
        shared = self.file("gslb.yaml")
        shared.update(f"services/*.{ZONE}", steering=["failover"], failback="immediate")
        shared.update(f"zones/{ZONE}", dnssec=True)
        digest = hashlib.sha256(ADMIN_TOKEN.encode()).hexdigest()
        shared.update("admin", operators={"test": {"token": f"sha256:{digest}"}})
        shared.add("reload", {"canary": "2s"})
        (self._folder / "dnssec").mkdir()
        create_ring(KeyDirectory(self._folder / "dnssec"), ZONE)

        region = self.file("us-east.yaml")
        region.remove("targets")
        region.remove("check")
        region.add("addresses", [BALANCER])
        region.set("url", f"http://{BALANCER}")
        pools = {
            "web": {"discover": {"kubernetes": "shop/web"}, "retries": {"attempts": 1, "on": []}}
        }
        listeners = {"listen": ["0.0.0.0:8080"], "admin": "0.0.0.0:9470"}
        region.add("balancer", {"workers": 1, "pools": pools, **listeners})

        authority = Authority(self._folder / "redis")
        self._redis = authority.issue(*(f"{network}.63" for network in NETWORKS.values()))
        self.secrets = {"cluster.key": "c" * 64}
        self.secrets["redis.crt"] = authority.file.read_text()
        self.set_redis_password("p" * 64)

    def set_redis_password(self, password):
        self.secrets["redis-password"] = password
        for name in (EU, US):
            url = f"rediss://:{password}@{NETWORKS[name]}.63:6379/0"
            self.secrets[f"redis-{name}.url"] = f"{url}?ssl_ca_certs=/etc/gslb/redis.crt\n"

    def upload_files(self):
        def files(name):
            return {path.name: path.read_text() for path in (self._folder / name).iterdir()}

        tls = {
            "tls.crt": self._redis.certificate.read_text(),
            "tls.key": self._redis.key.read_text(),
        }
        for cluster in self.clusters.values():
            cluster.apply(
                manifest("v1", "ConfigMap", "gslb", "gslb", data=files("config")),
                manifest("v1", "Secret", "gslb", "gslb", stringData=self.secrets),
                manifest("v1", "Secret", "dnssec", "gslb", stringData=files("dnssec")),
                manifest("v1", "Secret", "redis-tls", "gslb", stringData=tls),
            )

    def install(self, region, *values):
        """Installs or upgrades the chart. These values are added to the earlier ones."""
        self._values[region] += values
        options = [f"--values={HELM}/example/values.yaml", f"--set=region={region}"]
        options += [f"--set={value}" for value in self._values[region]]
        self.clusters[region].run("helm", "upgrade", "--install", "gslb", HELM / "gslb", *options)

    def kubectl(self, region, *arguments):
        return self.clusters[region].run("kubectl", *arguments)

    def _create_load_balancers(self, region):
        """Does the work of a cloud provider: the addresses lead to kube-proxy."""
        for component, number in LOAD_BALANCERS.items():
            if (region, component) == (EU, "balancer"):
                continue
            address = f"{NETWORKS[region]}.{number}"
            ip("route", "add", address, "via", self._nodes[region].address)
            path = f"/api/v1/namespaces/gslb/services/{region}-{component}/status"
            status = {"loadBalancer": {"ingress": [{"ip": address}]}}
            self.clusters[region].request("PATCH", path, {"status": status}, "merge-patch+json")

    def pods(self, region, components="edge,balancer,watcher,redis"):
        return self._nodes[region].pods("gslb", f"app.kubernetes.io/component in ({components})")

    def claims(self, region):
        return admin("/status", self.edge)["claims"][region]

    def watchers_report(self, region, pattern):
        def both_do():
            errors = self.claims(region)["watchers"].values()
            return sum(bool(re.search(pattern, error)) for error in errors) == 2

        return seconds_until(both_do, 60, f"both watchers of {region} report {pattern}")

    def wait_until_well(self):
        """Also finds `edge` and `balancer`, the pods whose admin API the tests use."""

        def all_are_ready():
            pods = (*self.pods(EU), *self.pods(US))
            return all(pod.is_ready and not pod.is_terminating for pod in pods)

        for region in (EU, US):
            self.kubectl(region, "rollout", "status", "deployment,statefulset", "--timeout=5m")
        until(all_are_ready, 120, "all pods are ready")
        self.edge = self.pods(EU, "edge")[0]
        self.balancer = self.pods(US, "balancer")[0]
        for region in (EU, US):
            self.watchers_report(region, "^$")
            for edge in self.pods(region, "edge"):
                assert query(
                    "shop", edge=edge.address, port=5300
                ).answer  # so it has signed the zone
                until(lambda edge=edge: all_are_up(edge), 60, "all regions are up")
        self_report = f"http://{BALANCER}/.well-known/gslb"
        until(
            lambda: json.loads(fetch(self_report))["healthy"] == 1, 60, "us-east takes all clients"
        )
        moves("shop", EU)
