"""A configuration is compiled once, and the results go with it."""

import gc
import weakref

from gslb.config.compile.plan import compile_plan
from gslb.config.requests.table import route_tables
from gslb.model import GeoSource
from tests.support.config.guarded_files import ADMIN, OFFICE, config_of, files, site, to


def guarded():
    return config_of(files(site(to(path=ADMIN) | OFFICE), east={}), strict=True)


def test_plans_and_tables_share_their_routes():
    config = guarded()
    geo = GeoSource("/geo.mmdb", "1")
    first = compile_plan(config, region="west")
    second = compile_plan(config, region="west", generation=5, geo=geo)
    assert (first.generation, first.geo, second.generation, second.geo) == (1, None, 5, geo)
    assert first.balancer is second.balancer
    assert compile_plan(config, region="east").balancer.region == "east"
    assert route_tables(config, first)["west"].routes[0] is first.balancer.routes[0]


def test_a_changed_copy_is_compiled_again():
    config = guarded()
    assert compile_plan(config).cluster == "test"
    assert compile_plan(config.model_copy(update={"cluster": "other"})).cluster == "other"


def test_the_results_are_freed_with_the_configuration():
    config = guarded()
    route_tables(config, compile_plan(config))
    parts = config, config.balancers["west"].routes[0], compile_plan(config, region="west").balancer
    references = list(map(weakref.ref, parts))
    del config, parts
    gc.collect()
    assert [reference() for reference in references] == [None] * 3
