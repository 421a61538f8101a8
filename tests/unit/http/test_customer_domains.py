"""Which hosts are customers' domains, and which requests are those of a CA."""

import pytest

from gslb.http.customer_domains import CustomerDomains
from gslb.model import Plan, Service, Status, World
from gslb.model.domains import DomainRow, PackedDomains

APP, SHOP, BLOG = "app.example.com", "shop.test", "blog.test"
PATH = b"/.well-known/acme-challenge/"


def world(*, takes_domains=True, challenges=()):
    service = Service(APP, (), (), takes_domains=takes_domains)
    return World(Plan("test", 1, {}, {APP: service}, {}), Status(challenges=dict(challenges)))


@pytest.fixture
def domains():
    known = CustomerDomains()
    known.follow(world())
    known.replace(b"1", PackedDomains.of([DomainRow(SHOP, APP)]))
    return known


@pytest.mark.parametrize(
    ("host", "service"),
    [(SHOP, APP), (f"{SHOP}.:8443", APP), (f"www.{SHOP}", ""), (APP, ""), ("", "")],
)
def test_a_domain_is_found_with_any_port_but_covers_no_other_name(domains, host, service):
    assert domains.service_of(host) == service


def test_changes_apply_only_to_their_own_table(domains):
    changes = PackedDomains.of([DomainRow(SHOP), DomainRow(BLOG, APP)])
    domains.update(b"0", changes)
    assert [domains.service_of(SHOP), domains.service_of(BLOG)] == [APP, ""]
    domains.update(b"1", changes)
    assert [domains.service_of(SHOP), domains.service_of(BLOG)] == ["", APP]
    domains.replace(b"2", PackedDomains.of([DomainRow(SHOP, APP)]))
    assert [domains.service_of(SHOP), domains.service_of(BLOG)] == [APP, ""]


def test_a_table_that_is_sent_again_undoes_no_removal(domains):
    domains.update(b"1", PackedDomains.of([DomainRow(SHOP)]))
    domains.replace(b"1", PackedDomains.of([DomainRow(SHOP, APP)]))
    assert not domains.service_of(SHOP)


def test_domains_end_with_the_plan_in_which_their_service_takes_none(domains):
    domains.follow(world(takes_domains=False))
    assert not domains.service_of(SHOP)


def test_a_challenge_is_answered_while_it_is_pending_even_for_an_unknown_domain(domains):
    domains.follow(world(challenges={f"{BLOG}/token": "token.key"}))
    assert PATH + b"token" in domains.own_paths
    assert domains.key_authorization(b"GET", BLOG, PATH + b"token") == b"token.key"
    assert domains.key_authorization(b"POST", BLOG, PATH + b"token") is None
    domains.follow(world())
    assert domains.key_authorization(b"GET", BLOG, PATH + b"token") is None
