"""Which of the subdivisions that rules name a database has."""

from gslb.common.packaged_data import geo_database
from gslb.control.plans.plan_comparison import lost_subdivisions
from gslb.model import Service
from gslb.steering.geo.database import Database
from gslb.steering.geo.subdivisions import search
from gslb.steering.policies.geo import Geo
from tests.support.geo.small_geo import small_geo


def test_a_search_stops_at_the_last_code_that_it_needs():
    database = Database(geo_database(), mapped=True)
    assert {"US-CA"} <= search(database, {"US-CA"}) < search(database, {"DE-BY"})
    assert search(database, ()) == set()


def test_the_rules_of_by_location_can_lose_their_subdivision_too():
    old, new = Database(geo_database(), mapped=True), Database(small_geo())
    first, second, *_ = sorted(set(old.subdivisions()) - set(new.subdivisions()))
    chains = {f"subdivision {first}": (Geo({second: ()}),), "country DE": (Geo({"DE-BY": ()}),)}
    service = Service("any", (), (), chains_by_location=chains)
    assert lost_subdivisions([service], old, new) == {first, second}
    assert lost_subdivisions([service], new, old) == set()
