"""The reference deployment with Django and Patroni in two regions. The third site has only an edge and etcd."""

import contextlib
import json
import secrets
import shutil
import sys
from collections import Counter
from http.client import HTTPConnection
from pathlib import Path

from tests.lab.deployment.deployment import MONITOR, WAIT_S, Deployment, log
from tests.lab.deployment.sites import NAMES, Site, sites_named
from tests.lab.deployment.tutorial import Reader, Step, step_with
from tests.lab.interop.apps.application import DEBIAN_PYTHON
from tests.lab.interop.apps.databases import patroni_settings
from tests.support.clusters.sandbox import ROOT, until
from tests.support.config.config_file import ConfigFile
from tests.support.hosts.lossy_switch import Link
from tests.support.hosts.network import inside
from tests.support.measuring.cpu_time import hurry
from tests.support.repo.primary_designs import apply_design

PACKAGES = ROOT / ".cache/django"  # those of requirements.txt
PYTHONPATH = f"{PACKAGES}:{Path(__file__).parent}"
THREADS = 40  # as in the guide


class PrimaryDeployment(Deployment):
    """Patroni has its default timers. Replication is synchronous, so no acknowledged write may be lost."""

    def __init__(self, folder: Path, design: str) -> None:
        super().__init__(folder, sites_named(NAMES))
        self.design = design
        *self.regions, self.witness = self.sites
        self._data = folder / "postgresql"
        self._secret_key = secrets.token_hex()
        self._isolated: tuple[str, ...] = ()

    def set_up(self, webhook_url: str, *, requests_wait: bool) -> None:
        first, second = self.regions
        self.folder.chmod(0o711)  # PostgreSQL doesn't run as root
        self._data.mkdir()
        shutil.chown(self._data, "postgres")
        # That user may be unable to read the checkout.
        shutil.copytree(PACKAGES / "patroni", self._data / "patroni")
        for site in self.sites:
            self._start_etcd(site)
        self._start_patroni(first)

        reader = Reader(self, canary=False)
        reader.describe(webhook_url, self.sites, self.regions)
        self._configure(requests_wait=requests_wait)

        until(lambda: self.has_role(first, "primary"), WAIT_S, "the first primary")
        migrate = self._python(first, 5432, "django_site")
        self.network.run(first.region_host, *migrate).check_returncode()
        log("The database has its tables")
        self._start_patroni(second)
        for site in self.regions:
            self._start_django(site)
        hosts = [site.edge for site in self.sites] + [site.name for site in self.regions]
        # All at once, so that the edges don't begin with a failover.
        install = step_with("gslb hosts install").command
        reader.follow([Step(f"echo {' '.join(hosts)} | xargs -n 1 -P 0 {install}")])

    def _configure(self, *, requests_wait: bool) -> None:
        apply_design(self.design, self.cluster)
        for site in self.regions:
            region = ConfigFile(self.cluster / f"config/{site.name}.yaml")
            region.update("balancer", workers=2)
            if not requests_wait:
                region.update("balancer", timeouts={"primary": "0s"})
        # All hosts share the cores of this machine.
        rules = {"host_overloaded": {"enabled": False}}
        ConfigFile(self.cluster / "config/gslb.yaml").update("alerts", rules=rules)

        patronictl = self.home / ".config/patroni/patronictl.yaml"
        patronictl.parent.mkdir(parents=True)
        etcd = {"host": f"{self.sites[0].region_address}:2379", "use_proxies": True}
        patronictl.write_text(json.dumps({"scope": "app", "etcd3": etcd}))

    # The programs

    def start_application(self, site: Site) -> None:
        self._start_etcd(site)
        if site in self.regions:
            self._start_patroni(site)
            self._start_django(site)

    def replace_tutorial_servers(self) -> None:
        """They never run here."""

    def hurry_regions(self) -> None:
        """Linux shares the CPUs between sessions. A whole node is one, but so is each process of PostgreSQL."""
        for site in self.regions:
            workers = "pgrep --ns $$ --nslist net gslb-work"
            for pid in self.network.run(site.region_host, "sh", "-c", workers).stdout.split():
                hurry(int(pid))

    def _start(self, site: Site, name: str, *command: str) -> None:
        # The empty environment keeps this machine's proxy settings away.
        environment = ("env", "--ignore-environment", "PATH=/usr/bin")
        self.network.start(f"{site.region_host}.{name}", site.region_host, *environment, *command)

    def _start_etcd(self, site: Site) -> None:
        members = (f"{one.name}=http://{one.region_address}:2380" for one in self.sites)
        self._start(
            site,
            "etcd",
            "etcd",
            f"--name={site.name}",
            f"--initial-cluster={','.join(members)}",
            "--listen-peer-urls=http://0.0.0.0:2380",
            "--listen-client-urls=http://0.0.0.0:2379",
            f"--initial-advertise-peer-urls=http://{site.region_address}:2380",
            f"--advertise-client-urls=http://{site.region_address}:2379",
            "--heartbeat-interval=200",
            # Each step of Patroni would take longer with the leader of etcd in Sydney.
            f"--election-timeout={4000 if site == self.witness else 1500}",
            "--pre-vote",
        )

    def _start_patroni(self, site: Site) -> None:
        # Patroni exits if the members of etcd have yet to agree on their version.
        version = f"curl -s {site.region_address}:2379/version | grep 'etcdcluster...3.[1-9]'"
        self.wait_for(version, [], host=MONITOR)
        settings = patroni_settings(site.region_address, "127.0.0.1:2379", str(self._data))
        settings |= {"scope": "app", "name": site.name}
        settings["etcd3"]["use_proxies"] = True  # only the member at its own site
        settings["bootstrap"] = {
            "dcs": {"synchronous_mode": True, "postgresql": {"use_pg_rewind": True}},
            "initdb": [{"encoding": "UTF8"}, "no-sync"],
        }
        settings["restapi"]["listen"] = "0.0.0.0:8008"  # the host is behind NAT
        postgresql = settings["postgresql"]
        postgresql |= {"listen": "0.0.0.0:5432", "basebackup": {"checkpoint": "fast"}}
        postgresql["parameters"] |= {"fsync": "off", "dynamic_shared_memory_type": "sysv"}
        file = self._data / f"{site.name}.yaml"
        file.write_text(json.dumps(settings))
        # After a power-off, its process ID may belong to another process.
        Path(postgresql["data_dir"], "postmaster.pid").unlink(missing_ok=True)
        # PostgreSQL leaves the process group, but it ends with these namespaces, as does its shared memory.
        contained = ("unshare", "--pid", "--ipc", "--mount-proc", "--fork")
        as_postgres = ("setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups")
        patroni = ("env", f"PYTHONPATH={self._data}", DEBIAN_PYTHON, "-m", "patroni", str(file))
        self._start(site, "patroni", *contained, *as_postgres, *patroni)

    def _start_django(self, site: Site) -> None:
        gunicorn = self._python(site, 5433 if self.design == "tcp" else 5432, "gunicorn")
        options = ("--bind=0.0.0.0:8000", f"--threads={THREADS}", "--keep-alive=75")
        self._start(site, "www", *gunicorn, *options, "django_site")

    def _python(self, site: Site, database_port: int, module: str) -> list[str]:
        command = ["env", f"PYTHONPATH={PYTHONPATH}", f"SECRET_KEY={self._secret_key}"]
        command += [f"CITY={site.city}", f"DATABASE_PORT={database_port}"]
        return [*command, sys.executable, "-m", module]

    # The database

    def has_role(self, site: Site, role: str) -> bool:
        """`role` is an endpoint of Patroni, such as "primary" or "sync"."""
        with (
            inside(self.network.namespace(MONITOR)),
            contextlib.closing(HTTPConnection(site.region_address, 8008, timeout=3)) as connection,
        ):
            connection.request("GET", f"/{role}")
            response = connection.getresponse()
            return json.load(response)["state"] == "running" and response.status == 200

    def wait_for_replication(self) -> tuple[Site, Site]:
        """Returns the sites of the primary and of its synchronous standby."""
        until(
            lambda: any(self.has_role(site, "sync") for site in self.regions),
            WAIT_S,
            "a synchronous standby",
        )
        first, second = self.regions
        return (first, second) if self.has_role(first, "primary") else (second, first)

    def stored_notes(self, site: Site) -> Counter[str]:
        command = f"psql -h {site.region_address} -U postgres -Atc 'TABLE note'"
        return Counter(self.run(command, host=MONITOR).split())

    # Faults

    def isolate(self, site: Site) -> None:
        """Separates the hosts of a site from the other hosts. Unlike after `cut`, all users reach both sides."""
        self._isolated = site.hosts
        self._update_links()

    def heal(self) -> None:
        self._isolated = ()
        super().heal()

    def _link(self, source: str, target: str) -> Link:
        is_between_hosts = source in self.nodes and target in self.nodes
        if is_between_hosts and (source in self._isolated) != (target in self._isolated):
            return Link(loss=1.0)
        return super()._link(source, target)
