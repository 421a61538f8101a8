"""A host that only a route names gets no automatic certificate, which must not be a surprise."""

import pytest

from gslb.config.compile.certificate_names import automatic_names
from gslb.config.compile.plan import compile_plan
from gslb.config.validate.notes import notes
from gslb.control.rollout.client_precheck import client_findings
from tests.support.config.config_files import CLUSTER, EAST, WEST, loaded
from tests.support.tls.certificates import Authority

KEY = "k" * 32
READY = CLUSTER.replace("redis: []", 'redis: ["redis://127.0.0.1"]') + (
    "acme: {agree_to_terms: true}\nsecrets: {cluster: {env: KEY}}\n"
)
WIKI = "wiki.example.org"
WITH_ALIAS = READY.replace("regions: [east]", f"regions: [east]\n    aliases: [{WIKI}]")


def files(match=f"host: {WIKI}", cluster=READY, certificates="auto"):
    listeners = (
        f'{{address: "0.0.0.0:443", tls: {{certificates: {certificates}}}}}, '
        '{address: "0.0.0.0:80", name: plain}'
    )
    east = EAST.replace('"0.0.0.0:80"', listeners).replace("http://east", "https://east")
    east += f"  routes: [{{match: {{{match}}}, respond: {{}}}}, {{pool: web}}]\n"
    return {"gslb.yaml": cluster, "west.yaml": WEST, "east.yaml": east}


def certificate_notes(config):
    return [note for note in notes(config) if "no automatic certificate" in note]


def with_service(name, regions="east"):
    return READY.replace("services:\n", f"services:\n  '{name}': {{regions: [{regions}]}}\n")


@pytest.mark.parametrize(
    ("host", "cluster"),
    [
        (WIKI, READY),
        ("*.example.org", READY),
        ("a.b.example.com", with_service("*.example.com")),
    ],
    ids=["name", "wildcard", "too deep for the wildcard"],
)
def test_a_host_that_only_a_route_names_gets_a_note_and_no_certificate(tmp_path, host, cluster):
    config = loaded(tmp_path, files(f"host: '{host}'", cluster), KEY=KEY)
    [note] = certificate_notes(config)
    assert note.startswith(f"east: there is no automatic certificate for {host},")
    assert "`aliases`" in note
    assert host not in automatic_names(config, compile_plan(config))


@pytest.mark.parametrize(
    ("match", "cluster"),
    [
        (f"host: {WIKI}", WITH_ALIAS),
        (f"host: {WIKI}, listener: plain", READY),
        ("host: east.example.net", READY),
        ("host: 192.0.2.10", READY),
        ("host: '*.example.com'", READY),
        ("host: a.example.com", with_service("*.example.com")),
        ("host: a.example.com", with_service("a.example.com", "west")),
    ],
    ids=["alias", "HTTP", "url", "address", "services", "wildcard", "served elsewhere"],
)
def test_other_hosts_get_none(tmp_path, match, cluster):
    assert not certificate_notes(loaded(tmp_path, files(match, cluster), KEY=KEY))


@pytest.fixture
def lost(new_node, tmp_path):
    async def find(old, new):
        (tmp_path / "key").write_text(KEY)
        node = new_node("east/a", files=old, secrets={"cluster": {"file": str(tmp_path / "key")}})
        (tmp_path / "new").mkdir()
        findings = await client_findings(node.plans, loaded(tmp_path / "new", new, KEY=KEY))
        return [one.name for one in findings if one.name.startswith("no-certificate")]

    return find


async def test_a_host_that_is_no_longer_an_alias_loses_its_certificate(lost):
    assert await lost(files(cluster=WITH_ALIAS), files()) == [f"no-certificate/{WIKI}"]


async def test_a_host_loses_the_wildcard_that_covered_it(lost):
    match = "host: a.example.com"
    old = files(match, with_service("*.example.com"))
    assert await lost(old, files(match)) == ["no-certificate/a.example.com"]


async def test_a_host_without_a_certificate_loses_none(lost):
    assert await lost(files(), files(f"host: [{WIKI}, new.example.org]")) == []


@pytest.mark.parametrize(
    ("cluster", "count"), [(READY, 1), (WITH_ALIAS, 0)], ids=["route", "alias"]
)
async def test_a_change_from_files_to_auto(lost, tmp_path, cluster, count):
    issued = Authority(tmp_path).issue(WIKI, "*.example.com", "east.example.net")
    old = files(certificates=f"[{{certificate: {issued.certificate}, key: {issued.key}}}]")
    assert await lost(old, files(cluster=cluster)) == [f"no-certificate/{WIKI}"] * count
