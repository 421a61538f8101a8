"""A region's workers have its stored domains from their first request on, whatever control does."""

import contextlib
import os
import signal
import ssl

import pytest

from gslb.control.certificates.acme.models import CertificateChain, HeldCertificate
from gslb.control.domains.store.database import FILE, DomainDatabase, LogChanges
from gslb.http.tls.material import CertificateInfo
from gslb.tools.demo.clients import NoAnswer, get
from tests.e2e.support.node_processes import alive, workers
from tests.support.clusters.background_load import Load
from tests.support.clusters.sandbox import free_port, running, until
from tests.support.tls.certificates import Authority

pytestmark = [pytest.mark.e2e, pytest.mark.slow]

SERVICE, SHOP = "www.example.com", "shop.customer.example"


def store(folder, certificates):
    """Write a node's file of domains, from the chain and the key of each."""
    folder.mkdir(0o700, parents=True, exist_ok=True)
    with contextlib.closing(DomainDatabase(folder / FILE)) as database:
        table = database.load("edge-1")
        for name, (chain, key) in certificates.items():
            table.add(name, SERVICE, 1, 1)
            info = CertificateInfo((name,), 0, 2**32)
            table.hold(SERVICE, HeldCertificate(CertificateChain(name, 1, "ca", chain), key, info))
        log = table.entries
        database.save({"domains": LogChanges(log.saved(), log.rows)}, table.unsaved_certificates)


def configure(box):
    """Give eu-west a listener with automatic certificates, and return its URL. No edge will run."""
    (box.config / "cluster.key").write_text("k" * 64)
    file = box.file("gslb.yaml")
    acme = {"agree_to_terms": True, "directory": f"https://127.0.0.1:{free_port()}/"}
    file.update("", acme=acme, secrets={"cluster": {"file": "cluster.key"}})
    file.set("state/redis", [f"redis://127.0.0.1:{free_port()}"])
    file.set(f"services/{SERVICE}", {"regions": ["eu-west"], "customer_domains": True})
    address = f"127.0.0.1:{free_port()}"
    listener = {"address": address, "tls": {"certificates": "auto"}}
    box.file("eu-west.yaml").append("balancer/listen", listener)
    return f"https://{address}/"


def test_stored_domains_are_served_at_a_start_and_while_processes_are_replaced(small, tmp_path):
    url = configure(small)
    authority = Authority(tmp_path / "ca")
    issued = authority.issue(SHOP)
    pair = issued.certificate.read_text(), issued.key.read_text()
    store(small.folder / "run/state/eu-west-demo", {SHOP: pair})
    trusting = ssl.create_default_context(cafile=authority.file)

    def ask():
        assert get(url, host=SHOP, tls=trusting).status == 200

    def has_worker():
        with contextlib.suppress(NoAnswer):
            return get(f"http://127.0.0.1:{small.ports['8101']}/.well-known/gslb").status == 200
        return False

    def pids():
        return {one["pid"] for one in small.status("eu-west")["processes"] if one["ready"]}

    def control():
        return small.status("eu-west")["processes"][0]["pid"]

    with running(small.cluster(), "eu-west-backends", "eu-west") as cluster:
        until(has_worker, 30, "the first worker")
        ask()

        with Load(ask) as load:
            before = pids()
            os.kill(control(), signal.SIGKILL)
            until(lambda: len(pids() - before) == 1, 30, "a new control")
            load.wait_for(5)
            before = pids()
            os.kill(cluster.members["eu-west"].process.pid, signal.SIGUSR2)
            until(lambda: len(pids() - before) == len(before), 60, "the restart in place")
            until(lambda: not any(map(alive, before)), 60, "the end of the old worker")
            load.wait_for(5)
        assert load.failed == []

        (worker,), stopped = workers(small, "eu-west").values(), control()
        os.kill(stopped, signal.SIGSTOP)
        os.kill(worker, signal.SIGKILL)
        until(lambda: not alive(worker) and has_worker(), 8, "a new worker")
        ask()
        os.kill(stopped, signal.SIGCONT)
