"""Which names get automatic certificates, and what `gslb check` says about them."""

import pytest

from gslb.config.compile.certificate_names import automatic_names
from gslb.config.compile.plan import compile_plan
from gslb.config.load import load
from gslb.config.validate.acme import planned_certificates
from gslb.config.validate.notes import notes
from gslb.model.listeners import AUTOMATIC_NAMES_MAX
from tests.support.config.config_file import ConfigFile
from tests.support.config.config_files import CLUSTER, changed, loaded, problems

EAST = changed("east.yaml", '"0.0.0.0:80"', '{address: "0.0.0.0:443", tls: {certificates: auto}}')
EAST = EAST.replace("http://east", "https://east")
READY = CLUSTER.replace("redis: []", 'redis: ["redis://127.0.0.1"]') + (
    "acme: {agree_to_terms: true}\nsecrets: {cluster: {env: KEY}}\n"
)
KEY = "k" * 32


def compiled(folder, cluster=READY):
    config = loaded(folder, {"gslb.yaml": cluster, "east.yaml": EAST}, KEY=KEY)
    return config, compile_plan(config, generation=1, region=None, geo=None)


def test_a_name_outside_our_zones_needs_a_cname(tmp_path):
    names = automatic_names(*compiled(tmp_path))
    assert list(names) == ["east.example.net", "www.example.com", "api.example.com"]
    assert names["www.example.com"].regions == {"east"}
    assert names["www.example.com"].cname == ""
    assert names["east.example.net"].cname.startswith("_acme-challenge.east.example.net. CNAME _")


def test_consent_redis_and_the_cluster_key_are_required(tmp_path):
    text = " ".join(map(str, problems(tmp_path, {"east.yaml": EAST})))
    assert all(word in text for word in ("agree_to_terms", "needs a Redis", "secrets.cluster"))


@pytest.mark.parametrize("count", [AUTOMATIC_NAMES_MAX, AUTOMATIC_NAMES_MAX + 1])
def test_the_number_of_names_is_limited(tmp_path, count):
    services = "".join(f"  s{n}.example.com: {{regions: [east]}}\n" for n in range(count - 3))
    cluster = READY.replace("services:\n", f"services:\n{services}")
    found = problems(tmp_path, {"gslb.yaml": cluster, "east.yaml": EAST}, KEY=KEY)
    assert len(found) == count - AUTOMATIC_NAMES_MAX


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        ('0 issue "letsencrypt.org"', ""),
        ('0 issuewild ";"', ""),
        ('0 issue ";"', "allow no CA"),
        ('0 issue "ca.test"', 'allow only ca.test: add 0 issue "letsencrypt.org"'),
        ('0 issue "letsencrypt.org; validationmethods=http-01"', "add dns-01"),
    ],
)
def test_a_caa_record_may_forbid_a_certificate(tmp_path, data, reason):
    record = f"    records:\n      - {{name: '@', type: CAA, data: '{data}'}}\n"
    planned = planned_certificates(*compiled(tmp_path, READY.replace("    records:\n", record)))
    obstacles = " ".join(planned[-1].obstacles)
    assert reason in obstacles
    assert bool(obstacles) == bool(reason)


@pytest.mark.parametrize(("regions", "is_covered"), [("east, west", True), ("west", False)])
def test_a_wildcard_covers_one_label_in_its_own_regions(tmp_path, regions, is_covered):
    services = f"""services:
  "*.example.com": {{regions: [{regions}]}}
  a.b.example.com: {{regions: [east]}}
"""
    files = {
        "gslb.yaml": READY.replace("services:\n", services),
        "east.yaml": EAST,
        "west.yaml": changed(
            "west.yaml",
            '["127.0.0.1:8101"]',
            '["127.0.0.1:8101", {address: "127.0.0.1:8443", tls: {certificates: auto}}]',
        ),
    }
    config = loaded(tmp_path, files, KEY=KEY)
    names = automatic_names(config, compile_plan(config, generation=1, region=None, geo=None))
    assert {"*.example.com", "a.b.example.com"} <= names.keys()
    assert ("www.example.com" not in names) is is_covered


def test_mirrors_and_a_placeholder_need_no_certificates(tmp_path):
    mirrors = [f"m{number}" for number in range(AUTOMATIC_NAMES_MAX)]
    for name in mirrors:
        location = {"latitude": 50, "longitude": 8}
        mirror = {"region": name, "location": location, "url": f"https://{name}.example.net"}
        ConfigFile(tmp_path / f"{name}.yaml").write(mirror)
    listener = {"address": "0.0.0.0:443", "tls": {"certificates": "auto"}}
    cluster = {
        "cluster": "test",
        "acme": {"agree_to_terms": True},
        "edge": {"frontdoor": {"listen": [listener]}},
        "zones": {"example.org": {"nameservers": {"ns1": ["192.0.2.53"]}}},
        "services": {"mirrors.invalid": {"regions": mirrors, "aliases": ["dl.example.org"]}},
    }
    ConfigFile(tmp_path / "gslb.yaml").write(cluster)
    config = load(tmp_path, environment={})
    assert list(automatic_names(config, compile_plan(config))) == ["dl.example.org"]
    text = " ".join(notes(config))
    assert "At your DNS provider" not in text
    assert "Add the edges' addresses" in text


# TCP listeners

BROKER = "  mqtt.example.com: {regions: [east], aliases: [iot.example.com], tcp_pool: mqtt}\n"


def with_tcp_listener(services="", url="http://east.example.com", web=True, https=False):
    """The files of a cluster whose region `east` has a TCP listener with automatic certificates."""
    region = EAST.partition("url:")[0] + (
        f"url: {url}\n"
        "balancer:\n"
        "  listen:\n"
        '    - "0.0.0.0:80"\n'
        '    - {address: "0.0.0.0:8883", tcp: mqtt, tls: {certificates: auto}}\n'
        + '    - {address: "0.0.0.0:443", tls: {certificates: auto}}\n' * https
        + "  routes: [{match: {}, pool: web}]\n" * web
        + "  pools:\n"
        "    mqtt: {servers: [10.0.0.1:1883]}\n" + "    web: {servers: [10.0.0.1:80]}\n" * web
    )
    return {
        "gslb.yaml": READY.replace("services:\n", f"services:\n{services}"),
        "east.yaml": region,
    }


@pytest.mark.parametrize(
    ("options", "labels"),
    [
        ({"services": BROKER}, {"mqtt", "iot"}),
        ({"services": BROKER, "https": True}, {"mqtt", "iot", "www", "api"}),
        ({"web": False}, {"www", "api"}),
        ({}, {"east"}),
    ],
    ids=["its services", "beside HTTPS", "a region without HTTP", "the region's name"],
)
def test_the_names_of_a_tcp_listener(tmp_path, options, labels):
    config = loaded(tmp_path, with_tcp_listener(**options), KEY=KEY)
    names = automatic_names(config, compile_plan(config))
    assert {name: entry.regions for name, entry in names.items()} == {
        f"{label}.example.com": {"east"} for label in labels
    }


def test_a_tcp_listener_needs_a_name_and_the_consent(tmp_path):
    files = with_tcp_listener(url="http://192.0.2.20")
    [problem] = problems(tmp_path, files, KEY=KEY)
    assert "0.0.0.0:8883 of east has no name" in problem.message
    assert "tcp_pool: mqtt" in problem.remedy

    text = " ".join(map(str, problems(tmp_path, files | {"gslb.yaml": CLUSTER})))
    assert all(word in text for word in ("agree_to_terms", "needs a Redis", "secrets.cluster"))
