"""A few combinations of settings with real nodes. `make -C tests/lab combinations` starts all of them."""

import pytest

from gslb.tools.demo import clients
from tests.lab.combinations.generator import all_pairs, generate, pairs_of, problems_of
from tests.lab.combinations.settings import Files, Site
from tests.lab.combinations.trial import Trial

WITH_TLS_EVERYWHERE = {
    "listener": "tls 1.3 beside redirect_to_https",
    "certificate": "one for each",
    "service check": "http",
    "frontdoor.listen": "redirect_to_https",
    "routes": "redirect for other hosts",
    "limit for all": "concurrency",
    "sticky": "cookie for the domain",
    "pool": "tls, proxy_protocol",
    "health": "tls",
    "region_failover": "redirect",
    "request": "POST",
}
AS_USERS_RUN_IT = {
    "listener": "tls, http2",
    "sticky": "cookie",
    "workers": "4",
    "change": "restart",
}


@pytest.fixture
def site(tmp_path, monkeypatch):
    monkeypatch.setattr(clients, "TIMEOUT_S", 5.0)  # the machine may be busy
    return Site(tmp_path)


def test_every_pair_is_in_a_combination_unless_it_is_refused():
    refused = frozenset({("pool", "http2"), ("health", "http")})
    combinations = list(generate(lambda combination: not refused <= combination.items(), seed=0))
    assert set(all_pairs()) - set().union(*map(pairs_of, combinations)) == {refused}


@pytest.mark.needs("curl", "haproxy")
@pytest.mark.e2e
@pytest.mark.slow
@pytest.mark.parametrize(
    "combination", [WITH_TLS_EVERYWHERE, AS_USERS_RUN_IT], ids=["tls", "usual"]
)
def test_a_combination_that_is_accepted_works(site, combination):
    files = Files(site, combination)
    assert problems_of(files, site.folder / "checked") == []
    Trial(files).run()


@pytest.mark.needs("curl", "haproxy")
@pytest.mark.e2e
@pytest.mark.slow
def test_regions_serve_although_their_url_leads_to_the_redirect_to_https(site):
    """`gslb check` refuses this, but it can't see it behind a mapping of ports."""
    files = Files(site, {"listener": "redirect_to_https", "frontdoor.listen": "tls, http2"})
    assert len(problems_of(files, site.folder / "checked")) == 2
    Trial(files).serve()
