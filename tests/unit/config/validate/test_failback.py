"""A service with a standby must say when its clients return. A node still loads it without that."""

import pytest

from tests.support.config.config_files import EAST, changed, tolerated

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
def test_any_choice_of_the_service_or_a_region_will_do(tmp_path, choice):
    line, service = f"failback: {choice}", (FAILOVER, "families: ipv4")
    for files in (
        {"gslb.yaml": cluster(*service, line)},
        {"gslb.yaml": cluster(*service), "east.yaml": EAST + line},
    ):
        assert not any(one.path.endswith("steering") for one in tolerated(tmp_path, files))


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
