"""Signed answers stay valid through failovers, reloads, restarts, wrong clocks and failing signers."""

import asyncio
import shutil
import time
from functools import partial

import dns.message
import dns.rcode
import dns.rdatatype
import dns.update
import pytest

from gslb.config.files.key_directory import KeyDirectory
from gslb.control.dns.dnssec.jobs import OpenZone, SignDynamic
from gslb.control.dns.dnssec.validity import DAY_S
from gslb.errors import SigningError
from gslb.store.replay import SENDER_S
from gslb.tools.dnssec_keys import create_ring
from tests.simulation.dynamic_updates import (
    CHALLENGE,
    KEY,
    ZONE,
    allow_updates,
    exchange,
    new_update,
    txt_records,
)
from tests.simulation.helpers import skip_time
from tests.simulation.signer import InlineSigner
from tests.simulation.trace import FENCED, NEAREST
from tests.support.dns.signed_zones import texts, validate

MAIL = {"name": "mail", "type": "A", "data": "192.0.2.25"}
UNSIGNED_ZONE = {
    "nameservers": {"ns.example.net.": []},
    "updates": [{"key": "certbot", "secret": {"file": "certbot.key"}}],
}


def start_signed(new_cluster, edge_count=1, others=None, **zone):
    cluster = new_cluster(edge_count=edge_count, region_count=2)
    settings = cluster.file("gslb.yaml")
    settings.update(f"zones/{ZONE}", dnssec=True, **zone)
    settings.update("zones", **others or {})
    settings.remove(f"services/{FENCED}")  # secondaries can't enforce a fence
    allow_updates(cluster)
    keys = KeyDirectory(settings.path.with_name("dnssec"))
    keys.path.mkdir()
    create_ring(keys, ZONE)
    cluster.start()
    cluster.wait_ready()
    return cluster


def validated(name, kind="A", edge="edge-1", days_later=0):
    keys, response = (
        exchange(edge, dns.message.make_query(*question, want_dnssec=True).to_wire())
        for question in ((ZONE, "DNSKEY"), (name, kind))
    )
    for message in (keys, response):
        validate(message, keys.answer[0], time.time() + days_later * DAY_S)
    return texts(response.answer, kind)


def add_challenge(text):
    update = new_update()
    update.add(CHALLENGE, 60, "TXT", text)
    return exchange("edge-1", update.to_wire()).rcode()


def break_signers(monkeypatch):
    """Returns the list of the jobs that are attempted."""
    jobs = []

    async def crash(_, job):
        jobs.append(job)
        raise SigningError("the signer has crashed")

    monkeypatch.setattr(InlineSigner, "run", crash)
    return jobs


def restart(cluster, clock_error_s=0):
    cluster.stop("edge-1")
    cluster.nodes["edge-1"].host.clock_error_s = clock_error_s
    cluster.start("edge-1")
    cluster.until(cluster.resolve, within_s=10)


def test_an_update_is_confirmed_when_all_edges_serve_it_signed(new_cluster):
    start_signed(new_cluster, edge_count=2)
    assert add_challenge("token") == dns.rcode.NOERROR
    for edge in ("edge-2", "edge-1"):
        assert validated(CHALLENGE, "TXT", edge) == ['"token"']


@pytest.mark.rule(18)
def test_neither_queries_nor_a_failover_need_the_signer(new_cluster, monkeypatch):
    cluster = start_signed(new_cluster)
    cluster.wait(3)
    jobs = break_signers(monkeypatch)
    for number in range(20):
        assert validated(f"random{number}.{ZONE}") == []

    before = validated(NEAREST)
    cluster.kill(cluster.region_at(before[0]))
    cluster.until(lambda: validated(NEAREST) != before, within_s=3)
    assert jobs == []


def test_every_answer_during_a_reload_is_valid(new_cluster):
    cluster = start_signed(new_cluster)
    assert add_challenge("token") == dns.rcode.NOERROR
    cluster.file("gslb.yaml").update(f"zones/{ZONE}", records=[MAIL])
    cluster.deploy()
    edge = cluster.nodes["edge-1"]
    edge.call(edge._control.on_sighup)

    def has_mail():
        assert validated(CHALLENGE, "TXT") and validated(NEAREST)
        return validated(f"mail.{ZONE}")

    cluster.until(has_mail, within_s=5, poll_s=0)
    cluster.output("rollback", "--yes")
    assert not has_mail()


def test_while_the_signer_crashes_the_last_signed_zone_stays_in_service(new_cluster, monkeypatch):
    cluster = start_signed(new_cluster)
    assert add_challenge("old") == dns.rcode.NOERROR
    break_signers(monkeypatch)
    assert add_challenge("new") == dns.rcode.SERVFAIL

    restart(cluster)
    assert validated(CHALLENGE, "TXT") == ['"old"']
    assert validated(NEAREST)
    cluster.until(lambda: ("dnssec_failed", ZONE) in cluster.problems(), within_s=10)

    cluster.file("gslb.yaml").update(f"zones/{ZONE}", records=[MAIL])
    cluster.deploy()
    assert "can't be signed: the signer has crashed" in cluster.gslb("reload").output
    assert validated(f"mail.{ZONE}") == []

    monkeypatch.undo()
    cluster.until(lambda: ("dnssec_failed", ZONE) not in cluster.problems(), within_s=15)
    assert validated(CHALLENGE, "TXT") == ['"new"', '"old"']


@pytest.mark.parametrize("wrong_days", [-31, 31])
def test_an_edge_that_cannot_know_that_its_clock_is_wrong_signs_validly(new_cluster, wrong_days):
    cluster = start_signed(new_cluster)
    cluster.kill("redis")
    shutil.rmtree(next(cluster.nodes["edge-1"].state_directory.rglob("signatures")))
    restart(cluster, wrong_days * DAY_S)
    assert validated(NEAREST)
    assert validated(f"nowhere.{ZONE}") == []


@pytest.mark.parametrize("off_days", [7, 60])
def test_an_edge_that_was_off_renews_and_tells_its_secondaries(new_cluster, off_days):
    cluster = start_signed(new_cluster, secondaries=[{"addresses": ["192.0.2.53"]}])
    cluster.kill("redis")
    cluster.wait(2)
    soa = validated(ZONE, "SOA")
    restart(cluster, off_days * DAY_S)
    a_month_later = partial(validated, days_later=off_days + 30)
    assert a_month_later(NEAREST)
    cluster.until(lambda: a_month_later(ZONE, "SOA") != soa, within_s=2)


def rcodes(days_later):
    """Ask for one answer of each kind, and validate those that aren't SERVFAIL."""
    questions = (ZONE, "DNSKEY"), (NEAREST, "A"), (CHALLENGE, "TXT"), (f"nowhere.{ZONE}", "A")
    queries = (dns.message.make_query(*question, want_dnssec=True) for question in questions)
    responses = [exchange("edge-1", query.to_wire()) for query in queries]
    for response in responses:
        if response.rcode() != dns.rcode.SERVFAIL:
            for rrset in (*response.answer, *response.authority):
                if rrset.rdtype == dns.rdatatype.RRSIG:
                    assert rrset[0].expiration > time.time() + days_later * DAY_S
    return [dns.rcode.to_text(response.rcode()) for response in responses]


def transfer_rcode():
    return exchange("edge-1", dns.message.make_query(ZONE, "AXFR").to_wire()).rcode()


@pytest.mark.parametrize("was_off", [True, False], ids=["restart", "jump"])
def test_expired_signatures_are_never_served(new_cluster, monkeypatch, was_off):
    cluster = start_signed(new_cluster, secondaries=[{"addresses": ["0.0.0.0/0"]}])
    assert add_challenge("token") == dns.rcode.NOERROR
    cluster.kill("redis")
    cluster.wait(SENDER_S + 1)  # until then, the clocks of the other nodes would outvote the edge's
    signed = ["NOERROR", "NOERROR", "NOERROR", "NXDOMAIN"]
    assert rcodes(0) == signed  # they are cached now
    assert transfer_rcode() == dns.rcode.NOERROR

    run = InlineSigner.run
    broken = object  # the kind of jobs that fail

    async def crash_if_broken(signer, job):
        if isinstance(job, broken):
            raise SigningError("the signer has crashed")
        return await run(signer, job)

    monkeypatch.setattr(InlineSigner, "run", crash_if_broken)
    if was_off:
        restart(cluster, 60 * DAY_S)
    else:
        cluster.nodes["edge-1"].host.clock_error_s = 60 * DAY_S
        cluster.wait(1.5)
    assert rcodes(60) == ["SERVFAIL"] * 4
    assert transfer_rcode() == dns.rcode.SERVFAIL
    assert cluster.resolve() == ["dublin"]
    assert txt_records("edge-1") == ["token"]

    # The static signatures are renewed first.
    broken = SignDynamic
    cluster.until(lambda: rcodes(60)[1] == "NOERROR", within_s=7, poll_s=0.5)
    monkeypatch.undo()
    cluster.until(lambda: rcodes(60) == signed, within_s=7, poll_s=0.5)
    assert validated(CHALLENGE, "TXT", days_later=60) == ['"token"']
    assert transfer_rcode() == dns.rcode.NOERROR


def test_a_clock_that_was_ahead_costs_no_signatures(new_cluster, monkeypatch):
    cluster = start_signed(new_cluster)
    cluster.kill("redis")
    break_signers(monkeypatch)
    restart(cluster, 60 * DAY_S)
    cluster.until(lambda: ("dnssec_failed", ZONE) in cluster.problems(), within_s=15, poll_s=1)
    restart(cluster)
    assert validated(NEAREST)


def test_a_secondary_that_a_reload_adds_is_told_about_renewed_signatures(new_cluster):
    cluster = start_signed(new_cluster)
    cluster.file("gslb.yaml").update(f"zones/{ZONE}", secondaries=[{"addresses": ["192.0.2.53"]}])
    cluster.deploy()
    cluster.output("reload")
    cluster.kill("redis")
    cluster.wait(5)
    soa = validated(ZONE, "SOA")
    skip_time(cluster, DAY_S)
    cluster.until(lambda: validated(ZONE, "SOA") != soa, within_s=5)


def test_a_reload_does_not_take_back_an_update_that_came_during_it(new_cluster, monkeypatch):
    cluster = start_signed(new_cluster)
    assert add_challenge("old") == dns.rcode.NOERROR
    run = InlineSigner.run
    opened = []

    async def open_slowly(signer, job):
        if isinstance(job, OpenZone):
            opened.append(job)
            await asyncio.sleep(0.5)
        return await run(signer, job)

    monkeypatch.setattr(InlineSigner, "run", open_slowly)
    cluster.file("gslb.yaml").update(f"zones/{ZONE}", records=[MAIL])
    cluster.deploy()
    edge = cluster.nodes["edge-1"]
    edge.call(edge._control.on_sighup)
    cluster.until(lambda: opened, within_s=5, poll_s=0.01)
    assert add_challenge("new") == dns.rcode.NOERROR
    cluster.until(lambda: validated(f"mail.{ZONE}"), within_s=5, poll_s=0.01)
    assert validated(CHALLENGE, "TXT") == ['"new"', '"old"']


def test_a_frozen_signer_does_not_hold_up_the_updates_of_an_unsigned_zone(new_cluster, monkeypatch):
    start_signed(new_cluster, edge_count=2, others={"example.org": UNSIGNED_ZONE})
    assert add_challenge("old") == dns.rcode.NOERROR
    monkeypatch.setattr(InlineSigner, "run", lambda *_: asyncio.Event().wait())
    assert add_challenge("token") == dns.rcode.SERVFAIL

    update = dns.update.UpdateMessage("example.org", keyring={KEY.name: KEY})
    update.add("_acme-challenge", 60, "TXT", "token")
    assert exchange("edge-1", update.to_wire()).rcode() == dns.rcode.NOERROR


def test_an_update_that_needs_too_many_copies_of_a_wildcard_is_refused(new_cluster, monkeypatch):
    monkeypatch.setattr("gslb.control.dns.dnssec.wildcard_copies.COPY_SIGNATURES_MAX", 100)
    start_signed(new_cluster, records=[MAIL | {"name": "*"}])
    for host, rcode in (("first", dns.rcode.NOERROR), ("second", dns.rcode.REFUSED)):
        update = new_update()
        update.add(f"_acme-challenge.a.b.c.d.e.f.{host}", 60, "TXT", "token")
        assert exchange("edge-1", update.to_wire()).rcode() == rcode
    assert add_challenge("token") == dns.rcode.NOERROR


def test_a_large_zone_that_was_edited_is_served_while_it_is_signed_at_a_start(
    new_cluster, monkeypatch
):
    monkeypatch.setattr("gslb.control.rollout.start_config.SIGNED_AT_START_BYTES_MAX", 0)
    cluster = start_signed(new_cluster)
    cluster.file("gslb.yaml").update(f"zones/{ZONE}", records=[MAIL])
    cluster.deploy()
    monkeypatch.setattr("tests.simulation.signer.JOB_S", 3)
    restart(cluster)
    assert validated(NEAREST)
    cluster.until(lambda: validated(f"mail.{ZONE}"), within_s=30)
