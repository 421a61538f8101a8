"""A node judges each certificate from a file by its own lifetime, and by what it is used for."""

import time
from dataclasses import replace

import pytest

from gslb.config.schema.alerts import RulesSection
from gslb.control.certificates import component
from gslb.control.certificates.component import CertificateWatcher
from gslb.control.certificates.problems import DAY_S
from gslb.http.tls.outbound import outbound_files
from gslb.model import KeyPair, Listener, ListenTls, ServerTls, Status
from gslb.runtime.component import NodeSnapshot
from tests.support.tls.certificates import CLIENT_AUTH, SERVER_AUTH, Authority

HOST = "www.example.com"
BOTH = SERVER_AUTH, CLIENT_AUTH


class Node:
    """The watcher of a region's node, which knows the CA `public`."""

    def __init__(self, new_node, folder):
        self.public = Authority(folder / "public", "public")
        self.private = Authority(folder / "private", "private")
        self.plans = new_node("eu-west/a", probe={"ca": str(self.public.file)}).plans
        self.watcher = CertificateWatcher("eu-west/a", self.plans, (), ())

    def use(self, *at_listener, in_pool=None, url=None):
        plan = self.plans.plan
        if at_listener:
            tls = ListenTls(tuple(map(pair_of, at_listener)))
            plan = replace(plan, listeners=(Listener("127.0.0.1:8443", tls=tls),))
        if in_pool:
            tls = ServerTls(certificate=str(in_pool.certificate), key=str(in_pool.key))
            pools = {"web": replace(plan.balancer.pools["web"], tls=tls)}
            plan = replace(plan, balancer=replace(plan.balancer, pools=pools))
        if url:
            plan = replace(plan, regions={"eu-west": replace(plan.regions["eu-west"], url=url)})
        self.watcher.configure(plan)

    def renews(self, old, new):
        """Replace the files of `old`, and return whether the node uses the new ones."""
        new.copy_to(old)
        return self.uses(old)

    def uses(self, issued):
        self.watcher._reload_changed()
        in_use = self.watcher.keys.pairs[pair_of(issued)]
        return in_use.certificate == issued.certificate.read_bytes()

    def problems(self):
        snapshot = NodeSnapshot(self.plans.plan, Status(), RulesSection(), 0.0)
        return list(self.watcher.find_problems(snapshot))

    def status(self):
        return [file.problem for file in self.watcher.describe().certificates if file.problem]


def pair_of(issued):
    return KeyPair(str(issued.certificate), str(issued.key))


@pytest.fixture
def node(new_node, tmp_path):
    return Node(new_node, tmp_path)


@pytest.fixture
def wait(monkeypatch):
    monkeypatch.setattr(component, "RETRY_INTERVAL_S", 0)
    now = time.time()
    return lambda days: monkeypatch.setattr(time, "time", lambda: now + days * DAY_S)


def test_a_certificate_of_six_days_is_quiet_then_a_ticket_and_then_a_page(wait, node):
    wait(0)
    node.use(node.public.issue(HOST, days=6, age_days=0))
    assert (node.problems(), node.status()) == ([], [])
    wait(5)
    assert [problem.level for problem in node.problems()] == [None]
    assert node.status() == ["expires in 24 h: renew it"]
    wait(5.75)
    assert [problem.level for problem in node.problems()] == ["page"]


def test_a_pool_keeps_its_client_certificate_until_just_before_that_expires(wait, node):
    wait(0)
    issued = node.public.issue(HOST, days=30, usages=BOTH)
    node.use(issued, in_pool=issued)
    assert not node.renews(issued, node.public.issue(HOST, usages=[SERVER_AUTH]))
    [problem] = node.problems()
    assert "can't use new" in problem.text and "clientAuth" in problem.text

    wait(30 - 30 / DAY_S)
    assert node.uses(issued), "the listener never presents an expired one"
    [problem] = node.problems()
    assert "uses faulty" in problem.text and "clientAuth" in problem.text


def test_a_listener_needs_only_server_authentication(node):
    issued = node.public.issue(HOST, usages=BOTH)
    node.use(issued)
    assert node.renews(issued, node.public.issue(HOST, usages=[SERVER_AUTH]))
    assert node.problems() == []
    assert not node.renews(issued, node.public.issue(HOST, usages=[CLIENT_AUTH]))
    assert "serverAuth" in node.status()[0]


def test_a_client_certificate_that_never_had_the_usage_is_reported_but_renewed(node):
    issued = node.public.issue(HOST, usages=[SERVER_AUTH])
    node.use(issued)
    node.use(issued, in_pool=issued)  # a reload, with the same files
    assert "clientAuth" in node.status()[0]
    assert node.renews(issued, node.public.issue(HOST, usages=[SERVER_AUTH]))
    assert len(node.problems()) == 1
    node.use(issued)
    assert node.problems() == []


def test_a_client_certificate_may_move_to_a_private_ca_and_drop_its_names(node, caplog):
    issued = node.public.issue(HOST, usages=BOTH)
    node.use(in_pool=issued)
    assert node.renews(issued, node.private.issue(common_name="gslb", usages=[CLIENT_AUTH]))
    assert node.problems() == []
    assert "no path" not in caplog.text


def test_a_client_certificate_covers_no_name_of_a_listener(node):
    issued = node.public.issue(HOST)
    node.use(issued, in_pool=node.public.issue(HOST))
    assert not node.renews(issued, node.public.issue("other.example.com"))


@pytest.mark.parametrize("url", ["https://192.0.2.1", "https://[2001:db8::1]:8443"])
def test_the_first_certificate_keeps_the_address_of_a_url(node, url):
    addresses = "192.0.2.1", "2001:db8::1"
    first, second = (node.public.issue(HOST, *addresses) for _ in range(2))
    node.use(first, second, url=url)
    assert not node.renews(first, node.public.issue(HOST)), "without SNI, nobody gets the second"
    assert node.renews(second, node.public.issue(HOST))


def test_a_client_certificate_for_redis_keeps_its_usage(tmp_path):
    authority = Authority(tmp_path)
    issued = authority.issue(HOST, usages=BOTH)
    files = outbound_files(None, str(issued.certificate), str(issued.key))
    assert files.refresh() == []
    old = files.material
    authority.issue(HOST, usages=[SERVER_AUTH]).copy_to(issued)
    [error] = files.refresh()
    assert "clientAuth" in str(error)
    assert files.material == old
