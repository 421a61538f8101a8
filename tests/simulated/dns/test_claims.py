"""Names that clusters claim, from the watcher's publisher through Redis to the answers."""

import asyncio
import time

import dns.message
import pytest

from gslb.config.files.key_directory import KeyDirectory
from gslb.control.dns.claims.admission import Admission
from gslb.control.dns.claims.component import FIRST_CLAIMS_S
from gslb.control.dns.claims.models import Backend
from gslb.control.dns.dnssec.jobs import SignStatic
from gslb.edge.dns import claimed_names
from gslb.edge.dns.claimed_names import BATCH_S
from gslb.errors import SigningError
from gslb.store.encoding import CURSOR
from gslb.tools.dnssec_keys import create_ring
from tests.simulation.cluster import address
from tests.simulation.config_edits import use_node_keys
from tests.simulation.helpers import (
    BERLIN,
    FAILOVER_S,
    configure,
    dns_region,
    exchange_dns,
    explain,
    node_report,
    node_status,
    redirect_region,
    reload,
    start,
    transfer,
    use_other_balancer,
    waiting_for,
)
from tests.simulation.http_clients import request
from tests.simulation.signer import InlineSigner
from tests.simulation.trace import APPS, IN_BOTH, IN_VIRGINIA, NEAREST
from tests.simulation.watchers import READY, UNREADY, add_watcher, claim
from tests.support.dns.signed_zones import texts, validate

ZONE = "example.com"
NEW = "new.apps.example.com"
WITHIN_S = 3.0
POINTERS = [
    {"name": "cname", "type": "CNAME", "data": f"{IN_BOTH}."},
    {"name": "alias", "type": "ALIAS", "data": f"{IN_BOTH}."},
]


def prepare(new_cluster, *, has_nodes=False, region_count=2, edge_count=1, **service):
    """Return a cluster that isn't started, and the watchers of dublin and virginia."""
    cluster = new_cluster(servers_per_region=1, region_count=region_count, edge_count=edge_count)
    configure(cluster)
    regions = cluster.topology.regions
    for region in () if has_nodes else regions:
        use_other_balancer(cluster, region)
    defaults = {
        "from": "kubernetes",
        "namespaces": ["*"],
        "steering": ["failover"],
        "failback": "immediate",
    }
    service = {"regions": regions, **defaults, **service}
    cluster.file("gslb.yaml").update("services", **{APPS: service})
    cluster.file("gslb.yaml").update(f"zones/{ZONE}", records=POINTERS)
    dublin = add_watcher(cluster, "dublin", claim(IN_BOTH))
    return cluster, dublin, add_watcher(cluster, "virginia", claim(IN_BOTH), claim(IN_VIRGINIA))


def run(cluster):
    start(cluster)
    cluster.until(lambda: all(each["names"] for each in claims_status(cluster).values()), 5)
    cluster.until(lambda: node_status(cluster)["status_generation"], 5)


def claims_status(cluster):
    return node_status(cluster)["claims"]


def region_of(cluster, name=IN_BOTH):
    return dns_region(cluster, service=name)


def moves_to(cluster, region, name=IN_BOTH):
    cluster.until(lambda: region_of(cluster, name) == region, WITHIN_S)


def test_dns_and_the_front_door_follow_claims_and_readiness(new_cluster):
    cluster, dublin, virginia = prepare(new_cluster)
    run(cluster)

    def everywhere():
        names = (IN_BOTH, f"cname.{ZONE}", f"alias.{ZONE}")
        forwarded = request(cluster, "edge-1", "DELETE", Host=IN_BOTH).body.decode()
        regions = {redirect_region(cluster, IN_BOTH), cluster.topology.region_of(forwarded)}
        return regions | {region_of(cluster, name) for name in names}

    assert everywhere() == {"dublin"}
    assert region_of(cluster, IN_VIRGINIA) == redirect_region(cluster, IN_VIRGINIA) == "virginia"
    generation = node_status(cluster)["status_generation"]
    dublin.claims = [claim(IN_BOTH, UNREADY)]
    moves_to(cluster, "virginia")
    assert everywhere() == {"virginia"}
    assert node_status(cluster)["status_generation"] == generation
    for name in (IN_BOTH, f"cname.{ZONE}"):
        assert "no ready endpoint" in explain(cluster, BERLIN, name)["regions"][0]["reason"]
    assert "1 without a ready endpoint" in node_report(cluster)
    listed = cluster.api("/claims?limit=1")
    assert (listed["total"], [row["name"] for row in listed["names"]]) == (2, [IN_BOTH])

    assert region_of(cluster, NEW) == "dublin"
    virginia.claims = [claim(NEW)]
    moves_to(cluster, "virginia", NEW)
    assert region_of(cluster, IN_VIRGINIA) == "dublin"  # the wildcard's answer
    assert everywhere() == {"dublin"}  # it fails open


def test_the_probe_counts_and_a_region_without_kubernetes_serves_its_names(new_cluster):
    cluster, _, _ = prepare(new_cluster, region_count=3, static_claims={"mumbai": [IN_VIRGINIA]})
    run(cluster)
    assert region_of(cluster, IN_VIRGINIA) == "virginia"
    cluster.kill("virginia-web-1")
    cluster.until(lambda: region_of(cluster, IN_VIRGINIA) == "mumbai", FAILOVER_S)


def test_claims_outlast_the_api_server_the_watcher_redis_and_the_edge(new_cluster):
    cluster, _, virginia = prepare(new_cluster)
    run(cluster)
    virginia.kill()
    cluster.until(lambda: cluster.problems() == {("watcher_down", "virginia")}, 15, poll_s=1)
    virginia.error = "403 Forbidden"
    virginia.start()
    cluster.until(lambda: "403 Forbidden" in " ".join(cluster.gslb("status").output.split()), 5)
    assert region_of(cluster, IN_VIRGINIA) == "virginia"

    cluster.kill("redis", "edge-1")
    cluster.start("edge-1")
    assert cluster.until(lambda: region_of(cluster, IN_VIRGINIA), 5) == "virginia"
    virginia.error = ""
    virginia.claims = [claim(NEW)]
    cluster.wait(12)
    assert ("watcher_down", "virginia") not in cluster.problems()
    cluster.start("redis")
    cluster.until(lambda: region_of(cluster, NEW) == "virginia", 8)


def test_claims_that_were_changed_in_redis_are_not_used(new_cluster):
    cluster, dublin, _ = prepare(new_cluster)
    run(cluster)
    cluster.freeze("edge-1")
    dublin.claims = [claim(IN_BOTH, UNREADY)]
    cluster.wait(1)
    dublin.process.freeze()
    redis = cluster.programs["redis"].client()
    key = "gslb:simulated:node:watcher:dublin/watcher-1#claims"
    of_virginia = redis.get("gslb:simulated:node:watcher:virginia/watcher-2#claims")
    redis.set(key, redis.get(key)[: CURSOR.size] + of_virginia[CURSOR.size :])
    cluster.thaw("edge-1")
    cluster.wait(2)
    assert (region_of(cluster), region_of(cluster, IN_VIRGINIA)) == ("dublin", "virginia")
    dublin.process.thaw()
    moves_to(cluster, "virginia")


def test_with_node_keys_a_region_claims_only_for_itself(new_cluster):
    cluster, _, _ = prepare(new_cluster, has_nodes=True)
    use_node_keys(cluster)
    impostor = add_watcher(cluster, "virginia", keys_of="dublin")
    run(cluster)
    impostor.claims = [claim(NEW)]
    cluster.wait(WITHIN_S)
    assert (region_of(cluster, NEW), region_of(cluster, IN_VIRGINIA)) == ("dublin", "virginia")
    assert list(claims_status(cluster)["virginia"]["watchers"]) == ["virginia/watcher-2"]
    assert cluster.status().nodes.expected == 3


def test_a_region_without_servers_forwards_only_to_regions_that_claim_the_name(new_cluster):
    static_claims = {"mumbai": [NEW]}
    cluster, dublin, _ = prepare(
        new_cluster, has_nodes=True, region_count=3, static_claims=static_claims
    )
    dublin.claims = [claim(NEW), claim("own.apps.example.com")]
    run(cluster)
    cluster.kill("dublin-web-1")
    cluster.wait(8)
    assert cluster.get("dublin", host=NEW).body == b"mumbai-web-1"
    assert cluster.get("dublin", host="own.apps.example.com").status >= 500


def test_refused_claims_are_shown_until_a_reload_allows_them(new_cluster):
    cluster, _, virginia = prepare(new_cluster, namespaces=["shop"])
    virginia.claims = [claim(IN_VIRGINIA), claim(NEW, namespace="team-b")]
    run(cluster)
    assert region_of(cluster, NEW) == "dublin"
    assert ("claims_invalid", "virginia") in cluster.problems()
    assert "team-b" in node_report(cluster)
    cluster.file("gslb.yaml").update(f"services/{APPS}", namespaces=["shop", "team-*"])
    reload(cluster)
    moves_to(cluster, "virginia", NEW)
    assert not claims_status(cluster)["virginia"]["refused"]


def test_a_name_that_two_namespaces_claim_is_reported_until_a_service_settles_it(new_cluster):
    cluster, dublin, _ = prepare(new_cluster)
    run(cluster)
    assert cluster.problems() == set()
    dublin.claims = [claim(IN_BOTH), claim(IN_VIRGINIA, namespace="team-x")]
    cluster.until(lambda: cluster.problems() == {("claims_invalid", f"{APPS} conflict")}, 5)
    [listed] = cluster.api(f"/claims?search={IN_VIRGINIA}")["names"]
    assert listed["namespaces"] == ["shop", "team-x"]

    service = {"regions": cluster.topology.regions, "from": "kubernetes", "namespaces": ["shop"]}
    cluster.file("gslb.yaml").update("services", **{IN_VIRGINIA: service})
    reload(cluster)
    moves_to(cluster, "virginia", IN_VIRGINIA)
    cluster.until(lambda: cluster.problems() == {("claims_invalid", "dublin")}, 5)


def test_a_new_edge_is_ready_when_it_has_the_claims(new_cluster):
    cluster, _, _ = prepare(new_cluster)
    cluster.start()
    cluster.until(lambda: waiting_for(cluster) == [], 5, poll_s=0.01)
    assert region_of(cluster, IN_VIRGINIA) == "virginia"


def test_a_new_edge_waits_only_some_seconds_for_a_watcher(new_cluster):
    cluster, _, virginia = prepare(new_cluster)
    virginia.error = "403 Forbidden"
    start(cluster)
    cluster.until(lambda: waiting_for(cluster) == ["the claims of virginia"], 5)
    cluster.until(lambda: waiting_for(cluster) == [], FIRST_CLAIMS_S)


def test_a_new_edge_gets_the_claims_of_a_region_without_watchers_from_another_edge(new_cluster):
    cluster, _, virginia = prepare(new_cluster, edge_count=2)
    cluster.start(*(name for name in cluster.programs if name != "edge-2"))
    cluster.until(lambda: region_of(cluster, IN_VIRGINIA) == "virginia", 10)
    virginia.kill()
    cluster.wait(30)
    cluster.kill("redis")
    cluster.start("redis")
    cluster.start("edge-2")
    cluster.until(lambda: cluster.resolve(IN_VIRGINIA, edge="edge-2") == ["virginia"], 8)


def test_two_clusters_with_the_same_region_are_reported(new_cluster):
    cluster, _, _ = prepare(new_cluster)
    add_watcher(cluster, "dublin", claim(IN_BOTH))
    run(cluster)
    assert cluster.problems() == set()
    copied = add_watcher(cluster, "dublin", claim(IN_BOTH))
    copied.authority = "the CA of another cluster"
    copied.start()
    cluster.until(lambda: cluster.problems() == {("node_differs", "dublin watchers")}, 5)


def test_a_name_without_a_ready_endpoint_anywhere_is_reported(new_cluster):
    cluster, dublin, virginia = prepare(new_cluster, namespaces=["shop"])
    dublin.claims = [claim(IN_BOTH, UNREADY)]
    run(cluster)
    assert cluster.problems() == set()
    virginia.claims = [claim(IN_BOTH), claim(IN_VIRGINIA, UNREADY), claim(NEW, namespace="other")]
    cluster.until(lambda: ("claims_unready", APPS) in cluster.problems(), 5)
    assert {problem.command for problem in cluster.status().problems} == {"gslb zone claims"}

    def listed(*arguments, **options):
        return " ".join(cluster.output("zone", "claims", *arguments, **options).split())

    assert f"{IN_VIRGINIA} shop virginia: this name has no ready endpoint" in listed()
    assert "2 names, 1 refusal; --limit shows more" in listed("--limit", "1")
    assert f"{NEW} other virginia: refused: the `namespaces`" in listed("NEW")
    assert listed("nothing", exit_code=1) == "0 names, 0 refusals"


def test_the_list_of_claims_shows_covering_wildcards_and_stale_regions(new_cluster):
    cluster, _, virginia = prepare(new_cluster)
    virginia.claims = [claim(IN_BOTH), claim(f"*.{NEW}")]
    run(cluster)
    assert cluster.output("zone", "claims", f"a.{NEW}").endswith("0 names, 1 refusal\n")
    virginia.kill()
    cluster.wait(15)
    assert "The claims of virginia may be outdated" in cluster.output("zone", "claims")


def test_a_restart_applies_a_configuration_that_keeps_all_claims(new_cluster):
    cluster, _, _ = prepare(new_cluster)
    run(cluster)
    settings = cluster.file("gslb.yaml")
    settings.update("edge", frontdoor={"listen": ["0.0.0.0:8088"]})
    settings.update(f"zones/{ZONE}", records=[*POINTERS, {"name": "a", "type": "TXT", "data": "b"}])
    cluster.deploy("edge-1")
    cluster.kill("edge-1")
    cluster.start("edge-1")
    cluster.wait(30)
    assert cluster.problems() == set()


SHOP = {"from": "kubernetes", "namespaces": ["shop"]}
HIDING = {"name": f"_acme-challenge.{IN_VIRGINIA}.", "type": "TXT", "data": "token"}


@pytest.mark.parametrize(
    ("services", "records", "reason"),
    [
        ({APPS: SHOP | {"namespaces": ["shpo"]}}, [], "the namespace shop would be refused"),
        ({APPS: {}}, [], "doesn't have `from: kubernetes`"),
        ({IN_VIRGINIA: SHOP | {"namespaces": ["shpo"]}}, [], f"--accept no-claim/{IN_VIRGINIA}`"),
        ({}, [HIDING], "other records of the zone hide it"),
    ],
)
def test_a_change_that_takes_all_claims_from_a_name_needs_confirmation(
    new_cluster, services, records, reason
):
    cluster, _, _ = prepare(new_cluster, namespaces=["team-a", "shop"])
    run(cluster)
    for name, settings in services.items():
        service = {
            "regions": cluster.topology.regions,
            "steering": ["failover"],
            "failback": "immediate",
            **settings,
        }
        cluster.file("gslb.yaml").update("services", **{name: service})
    cluster.file("gslb.yaml").update(f"zones/{ZONE}", records=POINTERS + records)
    assert reason in " ".join(reload(cluster, exit_code=2).split())
    cluster.kill("edge-1")
    cluster.start("edge-1")
    assert cluster.until(lambda: region_of(cluster, IN_VIRGINIA), 5) == "virginia"
    reload(cluster, "--accept", "no-claim,no-answer" if records else "no-claim")
    assert cluster.api(f"/claims?search={IN_VIRGINIA}")["total"] == 0


def test_only_a_change_that_affects_a_claimed_name_needs_confirmation(new_cluster):
    static_claims = {"mumbai": [NEW, IN_BOTH]}
    cluster, _, _ = prepare(new_cluster, region_count=3, static_claims=static_claims)
    run(cluster)
    settings = cluster.file("gslb.yaml")
    settings.update(f"services/{APPS}", namespaces=["shop"], static_claims={"mumbai": [NEW]})
    reload(cluster)
    settings.update(f"services/{APPS}", static_claims={"mumbai": [f"x{NEW}"]})
    assert f"{NEW}: no region would claim it" in " ".join(reload(cluster, exit_code=2).split())


def test_explain_says_whether_a_name_is_claimed(new_cluster):
    cluster, _, _ = prepare(new_cluster)
    run(cluster)
    assert f"No region claims {NEW}" in cluster.output("explain", NEW, "--client", BERLIN)
    assert explain(cluster, BERLIN, IN_VIRGINIA)["claim_note"].endswith("claims of virginia.")
    assert explain(cluster, BERLIN)["claim_note"] == ""


def test_a_name_is_not_drained_from_its_only_region_but_that_region_can_be(new_cluster):
    cluster, _, _ = prepare(new_cluster)
    run(cluster)
    assert "no region left" in cluster.output("drain", f"{IN_VIRGINIA}@virginia", exit_code=2)
    assert f"no other region can serve {IN_VIRGINIA};" in cluster.output("drain", "virginia")
    assert region_of(cluster, IN_VIRGINIA) == "virginia"


def test_a_standby_without_endpoints_does_not_block_the_drain_of_a_region(new_cluster):
    cluster, _, virginia = prepare(new_cluster)
    virginia.claims = [claim(IN_BOTH, UNREADY)]
    run(cluster)
    assert "no other region" not in cluster.output("drain", "virginia", "--dry-run")
    assert f"can serve {IN_BOTH};" in cluster.output("drain", "dublin", "--dry-run")
    assert "no region left" in cluster.output("drain", f"{IN_BOTH}@dublin", exit_code=2)
    assert "no region left" in cluster.output("override", "force", "down", "dublin", exit_code=2)
    cluster.output("drain", "dublin")
    assert (region_of(cluster), region_of(cluster, NEW)) == ("dublin", "virginia")


def test_a_drain_is_not_done_while_a_name_has_no_other_region(new_cluster):
    cluster, _, virginia = prepare(new_cluster)
    run(cluster)
    cluster.output("drain", "virginia")
    cluster.wait(20)  # longer than the TTL
    assert f"can serve {IN_VIRGINIA};" in cluster.output("drain", "virginia", "--dry-run")
    output = cluster.output("drain", "virginia", "--wait", "80s", exit_code=1)
    assert f"virginia keeps the clients of {IN_VIRGINIA}" in output

    virginia.claims = [claim(IN_BOTH)]
    cluster.wait(3)
    assert "DNS answers have expired" in cluster.output("drain", "virginia", "--wait", "80s")


def test_a_drain_does_not_send_the_clients_of_a_name_back_to_a_drained_region(new_cluster):
    cluster, _, _ = prepare(new_cluster, region_count=3)
    add_watcher(cluster, cluster.topology.regions[2], claim(NEW))
    run(cluster)
    cluster.output("drain", "dublin")
    assert f"{IN_BOTH} would have no region" in cluster.output("drain", "virginia", exit_code=2)

    cluster.output("undrain", "dublin")
    cluster.output("override", "force", "down", f"{IN_BOTH}@dublin")
    assert IN_BOTH in cluster.output("drain", "virginia")
    assert region_of(cluster) == "virginia"


def test_a_claim_for_the_wildcard_does_not_block_the_drain_of_a_region(new_cluster):
    cluster, dublin, virginia = prepare(new_cluster)
    dublin.claims, virginia.claims = [claim(APPS)], [claim(APPS, UNREADY)]
    run(cluster)
    assert f"no other region can serve {APPS};" in cluster.output("drain", "dublin")
    assert region_of(cluster, NEW) == "dublin"


def test_an_override_applies_to_one_claimed_name(new_cluster):
    cluster, dublin, _ = prepare(new_cluster)
    run(cluster)
    assert "unknown target" in cluster.output("drain", f"{NEW}@dublin", exit_code=1)
    assert "log in again" in cluster.output("drain", f"{IN_BOTH}@dublin", "--dry-run")
    cluster.output("drain", f"{IN_BOTH}@dublin")
    assert (region_of(cluster), region_of(cluster, NEW)) == ("virginia", "dublin")
    assert "dublin: an override sets it to draining" in " ".join(
        cluster.output("zone", "claims").split()
    )
    assert "no region left" in cluster.output("drain", f"{IN_BOTH}@virginia", exit_code=2)
    cluster.output("undrain", f"{IN_BOTH}@dublin")
    assert region_of(cluster) == "dublin"

    dublin.claims = [claim(IN_BOTH, UNREADY)]
    moves_to(cluster, "virginia")
    cluster.output("override", "force", "up", f"{IN_BOTH}@dublin")
    assert region_of(cluster) == "dublin"
    cluster.output("override", "weight", f"{IN_BOTH}@dublin", "0%")
    assert (region_of(cluster), region_of(cluster, NEW)) == ("virginia", "dublin")


def test_a_region_that_has_lost_most_endpoints_gives_up_a_share_of_that_name(new_cluster):
    cluster, dublin, _ = prepare(new_cluster)
    dublin.claims = [claim(IN_BOTH, READY, Backend(2, 10))]
    run(cluster)

    def staying(name):
        subnets = (f"141.20.{number}.0/24" for number in range(100))
        return sum(dns_region(cluster, subnet, name) == "dublin" for subnet in subnets)

    assert 25 <= staying(IN_BOTH) <= 55
    assert staying(NEW) == staying(NEAREST) == 100


def test_100_000_ingresses_of_one_namespace_leave_room_for_10_000_other_names(new_cluster):
    cluster, _, virginia = prepare(new_cluster)
    virginia.claims = [
        *(claim(f"x{number}.apps.{ZONE}", namespace="flood") for number in range(100_000)),
        *(claim(f"n{number}.apps.{ZONE}") for number in range(10_000)),
    ]
    run(cluster)
    assert claims_status(cluster)["virginia"]["full_namespaces"] == ["flood"]
    for label in ("n0", "n9999", "x0"):
        assert region_of(cluster, f"{label}.apps.{ZONE}") == "virginia"
    assert ("claims_invalid", "virginia") in cluster.problems()
    assert cluster.logged("watcher-2", "is reached: omitting the newest of flood")
    assert "namespace flood" in node_report(cluster)


# DNSSEC and secondaries


def sign(cluster):
    settings = cluster.file("gslb.yaml")
    settings.update(f"zones/{ZONE}", dnssec=True)
    keys = KeyDirectory(settings.path.with_name("dnssec"))
    keys.path.mkdir()
    create_ring(keys, ZONE)


def signed_query(name, kind):
    return exchange_dns(dns.message.make_query(name, kind, want_dnssec=True))


def validated(cluster, name):
    """Return the region in a valid answer, and whether the name is signed as a real one."""
    response = signed_query(name, "A")
    validate(response, signed_query(ZONE, "DNSKEY").answer[0], time.time())
    [answer] = texts(response.answer, "A")
    return cluster.region_at(answer), response.answer[-1][0].labels == name.count(".") + 1


def test_a_claim_is_a_real_name_and_nothing_waits_for_the_signer(new_cluster, monkeypatch):
    cluster, dublin, virginia = prepare(new_cluster)
    sign(cluster)
    run(cluster)
    cluster.until(lambda: validated(cluster, IN_VIRGINIA) == ("virginia", True), WITHIN_S)
    assert validated(cluster, f"below.{IN_VIRGINIA}") == ("dublin", False)
    assert texts(signed_query(IN_VIRGINIA, "NSEC").answer, "NSEC")
    virginia.claims = [claim(IN_BOTH)]
    cluster.until(lambda: validated(cluster, IN_VIRGINIA) == ("dublin", False), WITHIN_S)
    jobs = []

    async def crash(_, job):
        jobs.append(job)
        raise SigningError("the signer has crashed")

    monkeypatch.setattr(InlineSigner, "run", crash)
    dublin.claims = [claim(IN_BOTH, UNREADY)]
    cluster.until(lambda: validated(cluster, IN_BOTH) == ("virginia", True), WITHIN_S)
    assert validated(cluster, f"alias.{ZONE}") == ("virginia", True)
    assert jobs == []
    virginia.claims = [claim(IN_BOTH), claim(NEW)]
    cluster.until(lambda: validated(cluster, NEW) == ("virginia", False), WITHIN_S)
    monkeypatch.undo()
    cluster.until(lambda: validated(cluster, NEW) == ("virginia", True), 8, poll_s=1)


@pytest.mark.parametrize("fails", [False, True])
def test_a_new_edge_is_not_ready_while_it_signs(new_cluster, monkeypatch, fails):
    cluster, _, _ = prepare(new_cluster)
    sign(cluster)
    run_job = InlineSigner.run

    async def run_slowly(signer, job):
        if isinstance(job, SignStatic):
            await asyncio.sleep(20)
            if fails:
                raise SigningError("the signer has crashed")
        return await run_job(signer, job)

    monkeypatch.setattr(InlineSigner, "run", run_slowly)
    cluster.start()
    cluster.wait(15)
    assert waiting_for(cluster) == [f"the signatures of {ZONE}"]
    cluster.until(lambda: waiting_for(cluster) == [], 10)
    assert bool(signed_query(IN_VIRGINIA, "A").answer) != fails


def test_names_beyond_the_limit_of_the_chain_are_reported_and_stay_valid(new_cluster, monkeypatch):
    monkeypatch.setattr(claimed_names, "SIGNATURES_MAX", 25)  # one name and its parent
    cluster, _, _ = prepare(new_cluster)
    sign(cluster)
    run(cluster)
    cluster.until(lambda: cluster.problems() == {("claims_invalid", ZONE)}, 5)
    cluster.wait(WITHIN_S)
    regions, are_real = zip(
        *(validated(cluster, each) for each in (IN_BOTH, IN_VIRGINIA)), strict=True
    )
    assert (regions, sorted(are_real)) == (("dublin", "virginia"), [False, True])


def test_a_restart_keeps_the_signatures_of_claimed_names(new_cluster):
    cluster, _, _ = prepare(new_cluster)
    sign(cluster)
    run(cluster)
    cluster.wait(WITHIN_S)
    before = signed_query(IN_VIRGINIA, "A").answer
    cluster.kill("edge-1")
    cluster.start("edge-1")
    cluster.wait(WITHIN_S)
    assert validated(cluster, IN_VIRGINIA) == ("virginia", True)
    assert signed_query(IN_VIRGINIA, "A").answer == before


@pytest.mark.parametrize("is_signed", [False, True])
def test_secondaries_get_the_claimed_names(new_cluster, is_signed):
    cluster, dublin, _ = prepare(new_cluster)
    secondaries = [{"addresses": [address("clients")]}]
    cluster.file("gslb.yaml").update(f"zones/{ZONE}", secondaries=secondaries)
    if is_signed:
        sign(cluster)
    run(cluster)
    cluster.wait(BATCH_S)
    serial, before = transfer(cluster)
    assert before[IN_VIRGINIA] == "virginia"
    assert before[IN_BOTH] == before[APPS] == before[f"*.{IN_VIRGINIA}"] == "dublin"

    dublin.claims = [claim(IN_BOTH, UNREADY)]
    cluster.wait(BATCH_S + WITHIN_S)
    next_serial, after = transfer(cluster)
    assert next_serial > serial
    assert after == before | {IN_BOTH: "virginia", f"alias.{ZONE}": "virginia"}


@pytest.mark.parametrize("is_signed", [False, True])
def test_a_new_edge_transfers_no_zone_that_lacks_the_claimed_names(new_cluster, is_signed):
    cluster, _, virginia = prepare(new_cluster)
    secondaries = [{"addresses": [address("clients")]}]
    cluster.file("gslb.yaml").update(f"zones/{ZONE}", secondaries=secondaries)
    if is_signed:
        sign(cluster)
    virginia.error = "it is still starting"
    cluster.start()
    cluster.wait(5)
    assert region_of(cluster) == "dublin"
    assert transfer(cluster) is None
    virginia.error = ""
    _, regions = cluster.until(lambda: transfer(cluster), WITHIN_S)
    assert regions[IN_VIRGINIA] == "virginia"


def test_a_change_of_a_pool_does_not_admit_all_claims_again(new_cluster, monkeypatch):
    cluster, _, _ = prepare(new_cluster, has_nodes=True)
    run(cluster)
    cluster.wait(WITHIN_S)
    before = cluster.api("/status", on="dublin-a")["plan_generation"]
    admitted = []
    monkeypatch.setattr(Admission, "admit", lambda *arguments: admitted.append(arguments))
    cluster.output("override", "weight", "dublin/web/dublin-web-1", "50%", on="dublin-a")
    cluster.until(lambda: cluster.api("/status", on="dublin-a")["plan_generation"] > before, 2)
    assert admitted == []


def test_claims_that_change_all_the_time_arrive_and_do_not_fill_redis(new_cluster):
    cluster, _, virginia = prepare(new_cluster)
    run(cluster)
    for number in range(30):
        virginia.claims = [claim(f"{each}.{NEW}") for each in range(number + 1)]
        cluster.wait(0.5)
    assert region_of(cluster, f"25.{NEW}") == "virginia"
    assert len(cluster.programs["redis"].client().keys("*#claims")) == 2


def test_a_region_that_no_service_uses_can_be_drained_and_awaited(new_cluster):
    cluster, _, _ = prepare(new_cluster, region_count=3)
    *used, unused = cluster.topology.regions
    services = {name: {"regions": used} for name in (APPS, "www.example.com")}
    cluster.file("gslb.yaml").update("services", **services)
    start(cluster)
    cluster.output("drain", unused)
    cluster.wait(20)  # longer than the TTL
    assert "DNS answers have expired" in cluster.output("drain", unused, "--wait", "3s")
