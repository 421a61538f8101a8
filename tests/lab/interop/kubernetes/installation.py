"""The setup of docs/howto/kubernetes.md: two clusters with the chart, and a region of virtual machines.

In addition, the zone is signed, the order of the regions is fixed, and us-east has a region node in
place of an ingress controller.
"""

import hashlib
import json
import shutil
import urllib.request

import dns.message
import dns.query

from gslb.config.files.key_directory import KeyDirectory
from gslb.tools.dnssec_keys import create_ring
from tests.lab.interop.kubernetes.control_plane import ControlPlane
from tests.lab.interop.kubernetes.pods import ROOT, Application, ChartPod, WebServer
from tests.support.certificates import Authority
from tests.support.config_file import ConfigFile
from tests.support.kubernetes_objects import host, ingress, manifest
from tests.support.network import ip
from tests.support.sandbox import until

HELM = ROOT / "deploy/helm"
ZONE = "apps.example.com"
EU, US, VMS = "eu-west", "us-east", "ap-south"
NETWORKS = {EU: "192.0.2", US: "198.51.100", VMS: "203.0.113"}
HOSTS = {"redis": [63], "watcher": [71, 72], "balancer": [10], "edge": [53]}  # in each network
REGIONS = {f"{network}.10": region for region, network in NETWORKS.items()}
EDGES = ("192.0.2.53", "198.51.100.53")
BALANCER = "198.51.100.10"
ADMIN_TOKEN = "t" * 40
US_VALUES = "balancer.enabled=true,balancer.replicas=1,balancer.discoverNamespaces={shop}"


def fetch(url, **headers):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(urllib.request.Request(url, headers=headers), timeout=10) as response:  # noqa: S310 - always HTTP
        return response.read().decode()


def admin(path, node=EDGES[0]):
    return json.loads(fetch(f"http://{node}:9470/v1{path}", Authorization=f"Bearer {ADMIN_TOKEN}"))


def query(name, kind="A", edge=EDGES[0]):
    message = dns.message.make_query(host(name), kind, want_dnssec=True)
    return dns.query.udp(message, edge, port=5300, timeout=10)


def regions_of(name):
    """The regions in the answers of both edges."""
    return {REGIONS[item.address] for edge in EDGES for item in query(name, edge=edge).answer[0]}


class Installation:
    """Starts everything. `stack` is an ExitStack that stops it."""

    def __init__(self, folder, stack):
        self._folder = folder
        self._stack = stack
        self._write_files()
        self.clusters = {}
        self.pods = {}  # lists, by region and component
        self.shops = {}
        self.entries = {}  # the ingress controller of eu-west, and the balancer of the machines
        for region in (EU, VMS):
            ip("address", "add", f"{NETWORKS[region]}.10/32", "dev", "lo")
            self.start_entry(region)
        for number, region in enumerate((EU, US), 2):
            cluster = self.clusters[region] = ControlPlane(folder / region, f"198.18.0.{number}")
            stack.callback(cluster.close)
            cluster.start()
            cluster.install_kind("monitoring.coreos.com", "ServiceMonitor")
            self.shops[region] = Application(cluster, "web")
            stack.callback(self.shops[region].close)
            cluster.apply(ingress("shop", "web"))
            self.install(region)
        self.upload_files()
        for component in HOSTS:
            for region in (US,) if component == "balancer" else (EU, US):
                self._start_pods(region, component)

    def start_entry(self, region):
        self.entries[region] = WebServer(f"{NETWORKS[region]}.10", 80)
        self._stack.callback(self.entries[region].close)

    def file(self, name):
        return ConfigFile(self._folder / "config" / name)

    def _write_files(self):
        shutil.copytree(HELM / "example/config", self._folder / "config")
        shared = self.file("gslb.yaml")
        shared.update(f"services/*.{ZONE}", steering=["failover"])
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
        region.set("url", f"http://{BALANCER}:8080")
        pools = {
            "web": {"discover": {"kubernetes": "shop/web"}, "retries": {"attempts": 1, "on": []}}
        }
        listeners = {"listen": ["0.0.0.0:8080"], "admin": "0.0.0.0:9470"}
        region.add("balancer", {"workers": 1, "pools": pools, **listeners})

        authority = Authority(self._folder / "redis")
        self._redis = authority.issue(*(f"{network}.63" for network in NETWORKS.values()))
        self.secrets = {"cluster.key": "c" * 64, "redis-password": "p" * 64}
        self.secrets["redis.crt"] = authority.file.read_text()
        for name in (EU, US):
            url = f"rediss://:{'p' * 64}@{NETWORKS[name]}.63:6379/0"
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
        for pods in self.pods.values():
            for pod in pods:
                pod.sync_volumes()

    def install(self, region):
        options = [f"--values={HELM}/example/values.yaml", f"--set=region={region}"]
        options.append("--set=edge.dnssecSecret=dnssec,serviceMonitor.enabled=true")
        if region == US:
            options.append(f"--set={US_VALUES}")
        self.clusters[region].run("helm", "upgrade", "--install", "gslb", HELM / "gslb", *options)

    def _start_pods(self, region, component):
        cluster = self.clusters[region]
        selector = f"app.kubernetes.io/component={component}"
        hosts = HOSTS[component]
        until(
            lambda: len(cluster.pods("gslb", selector)) == len(hosts), 60, "Pod Security admits it"
        )
        for document, number in zip(cluster.pods("gslb", selector), hosts, strict=True):
            pod = ChartPod(cluster, document, f"{NETWORKS[region]}.{number}")
            self._stack.callback(pod.close)
            self.pods.setdefault((region, component), []).append(pod)
            pod.sync_volumes()
            pod.start()
