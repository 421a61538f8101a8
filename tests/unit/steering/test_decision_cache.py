from ipaddress import ip_address

from gslb.model import (
    Decision,
    Location,
    Region,
    RegionAddresses,
    RegionStatus,
    Service,
    State,
    Status,
)
from gslb.steering import decision_cache
from gslb.steering.decision_cache import DecisionCache
from gslb.steering.geo.locate import Locator
from gslb.steering.policies.fence import Fence
from gslb.steering.policy import POLICIES

NAME = "www.example.com"
CLIENT = ip_address("192.0.2.1")
REGIONS = tuple(
    Region(name, Location(0.0, 0.0), (), (), f"http://{name}.example.net") for name in ("eu", "us")
)


def cache(policy: str = "failover", status: Status | None = None) -> DecisionCache[Decision]:
    services = {NAME: Service(NAME, REGIONS, (POLICIES.get(policy)(),))}
    return DecisionCache(
        services, status or Status(), Locator(None, services).find, lambda decision: decision
    )


def test_one_decision_for_a_client_class():
    decisions = cache()
    first = decisions.find(NAME, ip_address("192.0.2.1"), 0.0)
    assert [region.name for region in first.regions] == ["eu"]
    assert decisions.find(NAME, ip_address("2001:db8::1"), 5.0) is first


def test_a_decision_that_expires_is_made_again():
    status = Status(
        1, {"eu": RegionStatus(State.UP, changes_in_s=1.0), "us": RegionStatus(State.UP)}
    )
    decisions = cache(status=status)
    client = ip_address("192.0.2.1")
    first = decisions.find(NAME, client, 0.0)
    assert decisions.find(NAME, client, first.valid_until - 0.1) is first
    assert decisions.find(NAME, client, first.valid_until) is not first


def test_a_status_of_another_generation_drops_the_decisions():
    decisions = cache()
    client = ip_address("192.0.2.1")
    first = decisions.find(NAME, client, 0.0)
    decisions.update(Status(regions={"eu": RegionStatus(State.UP)}))
    assert decisions.find(NAME, client, 0.0) is first
    decisions.update(Status(1, {"eu": RegionStatus(State.DOWN)}))
    assert [region.name for region in decisions.find(NAME, client, 0.0).regions] == ["us"]


def test_a_retry_goes_to_another_region_only_while_that_is_up():
    decisions = cache(status=Status(services={f"{NAME}@eu": RegionStatus(State.UP)}))
    assert decisions.find_without(frozenset({"eu"}), NAME, CLIENT, 0.0).regions == REGIONS[1:]
    decisions.update(Status(1, services={f"{NAME}@us": RegionStatus(State.DOWN)}))
    assert decisions.find_without(frozenset({"eu"}), NAME, CLIENT, 0.0) is None


def test_only_the_clients_of_a_lost_family_leave_a_region():
    decisions = cache(status=Status(addresses={"eu": RegionAddresses(lost=6)}))
    clients = CLIENT, ip_address("2001:db8::1")
    assert [decisions.find(NAME, client, 0.0).regions[0] for client in clients] == [*REGIONS]


def test_a_fence_also_limits_the_regions_of_sessions_and_retries():
    services = {NAME: Service(NAME, REGIONS, (Fence(unknown=("us",)), POLICIES.get("failover")()))}
    fenced = DecisionCache(services, Status(), Locator(None, services).find, str)
    assert (fenced.permitted(NAME, CLIENT), cache().permitted(NAME, CLIENT)) == ({"us"}, None)


def test_one_decision_for_a_hash_unit_where_a_hash_decides():
    decisions = cache("weighted")
    first = {unit: decisions.find(NAME, ip_address(f"192.0.{unit}.1"), 0.0) for unit in range(60)}
    assert {decision.regions[0].name for decision in first.values()} == {"eu", "us"}
    for unit, decision in first.items():
        assert decisions.find(NAME, ip_address(f"192.0.{unit}.77"), 0.0) is decision


def test_decisions_are_bounded(monkeypatch):
    monkeypatch.setattr(decision_cache, "DECISIONS_MAX", 10)
    decisions = cache("weighted")
    for unit in range(100):
        assert decisions.find(NAME, ip_address(f"192.0.{unit}.1"), 0.0).regions
    assert len(decisions._entries) <= 10
