"""A service with a standby must say when its clients return. A node still loads it without that."""

import pytest

from tests.support.config.config_files import EAST, WEST, changed, tolerated

FAILOVER = "steering: [failover]"


def cluster(*service):
    return changed("gslb.yaml", "steering: [nearest]", "\n    ".join(service))


def test_failover_without_a_choice_of_failback(tmp_path):
    [error] = tolerated(tmp_path, {"gslb.yaml": cluster(FAILOVER)})
    assert error.path.endswith("steering")
    assert "`failback: manual`" in error.remedy
    assert "`failback: immediate`" in error.remedy
    assert not error.remedy_version


@pytest.mark.parametrize("choice", ["immediate", "after 10m", "manual"])
def test_any_choice_of_the_service_or_its_primary_will_do(tmp_path, choice):
    line, service = f"failback: {choice}", (FAILOVER, "families: ipv4")
    for files in (
        {"gslb.yaml": cluster(*service, line)},
        {"gslb.yaml": cluster(*service), "west.yaml": WEST + line},
    ):
        assert not any(one.path.endswith("steering") for one in tolerated(tmp_path, files))


@pytest.mark.parametrize("choice", ["after 5m", "manual"])
@pytest.mark.parametrize(("primary", "standby"), [("west", "east"), ("east", "west")])
def test_the_choice_of_a_standby_says_nothing_about_the_primary(tmp_path, choice, primary, standby):
    def errors(region):
        main = cluster(f"steering: [{{failover: {{order: [{primary}]}}}}]", "families: ipv4")
        texts = {"gslb.yaml": main, "west.yaml": WEST, "east.yaml": EAST}
        texts[f"{region}.yaml"] += f"failback: {choice}"
        return [one for one in tolerated(tmp_path, texts) if one.path.endswith("steering")]

    [error] = errors(standby)
    assert f"return to {primary} " in error.message
    assert errors(primary) == []


def test_failover_for_the_clients_of_one_location(tmp_path):
    keys = "steering: [nearest]", "by_location: {countries: {DE: [failover]}}"
    [error] = tolerated(tmp_path, {"gslb.yaml": cluster(*keys)})
    assert error.path.endswith("by_location")
    assert tolerated(tmp_path, {"gslb.yaml": cluster(*keys, "failback: immediate")}) == []


def test_a_single_region_has_no_standby(tmp_path):
    text = cluster(FAILOVER).replace("regions: [west, east]", "regions: [west]")
    assert tolerated(tmp_path, {"gslb.yaml": text}) == []


def test_a_download_mirror_has_no_data_of_its_own(tmp_path):
    place = EAST.partition("addresses")[0].replace("east", "cdn")
    mirror = place + "url: http://mirror.example.net/pub/\n"
    keys = "regions: [cdn, west], steering: failover, frontdoor: {mode: redirect}"
    service = f"mirrors.invalid: {{aliases: [dl.example.org], {keys}}}"
    text = changed("gslb.yaml", "services:\n", f"services:\n  {service}\n")
    assert tolerated(tmp_path, {"gslb.yaml": text, "cdn.yaml": mirror}) == []
