"""The configuration decides which claims count."""

import pytest

from gslb.config.compile.plan import compile_plan
from gslb.control.dns.claims.admission import Admission, merge_namespaces
from gslb.control.dns.claims.codec import summarize
from gslb.control.dns.claims.models import Backend, Claim
from tests.support.config.config_files import changed, loaded, problems, tolerated

SERVICES = """services:
  "*.example.com": {regions: [west, east], from: kubernetes, namespaces: [team-*]}
  "*.east.example.com": {regions: [east], from: kubernetes}
  "*.vm.example.com":
    {regions: [west, east], from: kubernetes, static_claims: {east: ["*.vm.example.com"]}}
  pay.example.com: {regions: [west], from: kubernetes, namespaces: [pay], aliases: [pay.test]}
  both.example.com: {regions: [west, east], from: kubernetes, namespaces: [blue, green, team-*]}
"""
SHOP = "shop.example.com"


def with_services(text):
    return {"gslb.yaml": changed("gslb.yaml", "services:\n", text)}


@pytest.fixture(scope="module")
def admission(tmp_path_factory):
    config = loaded(tmp_path_factory.mktemp("claims"), with_services(SERVICES))
    return Admission(compile_plan(config, generation=1, region=None, geo=None), config.services)


def admit(admission, *claims, region="west"):
    return admission.admit(region, summarize(claims).claims)


@pytest.mark.parametrize(
    ("host", "reason"),
    [
        ("", "not a valid host name"),
        ("a b\n.example.com", "not a valid host name"),
        ("\ud800ü.example.com", "not a valid host name"),
        (f"{'a' * 64}.example.com", "not a valid host name"),
        pytest.param("," * 200_000, "not a valid host name", id="commas"),
        ("example.com", "no service matches"),
        ("www.example.com", "doesn't have `from: kubernetes`"),
        ("pay.example.com", "`namespaces` of pay.example.com"),
        ("a.east.example.com", "west is not a Kubernetes region"),
        ("mail.example.com", "other records"),
        ("a.mail.example.com", "other records"),
        ("*.a.example.com", "a service of its own"),
        ("a.b.c.d.example.com", "more than 3 labels"),
        pytest.param("a." * 115 + "vm.example.com", "more than 3 labels", id="deep"),
    ],
)
def test_a_refused_claim_affects_no_other(admission, host, reason):
    admitted = admit(admission, Claim(host, "team-a", ()), Claim(SHOP, "team-a", ()))
    assert list(admitted.names) == [SHOP]
    [refused] = admitted.refused
    assert reason in refused.reason


@pytest.mark.parametrize(
    ("host", "namespace", "names"),
    [
        ("Shop.Example.com.", "team-a", [SHOP]),
        ("a.b.c.example.com", "team-a", ["a.b.c.example.com"]),
        ("*.example.com", "team-a", ["*.example.com"]),
        ("pay.test", "pay", ["pay.example.com"]),
        ("grafana.internal", "monitoring", []),
    ],
)
def test_the_name_for_which_a_claim_counts(admission, host, namespace, names):
    admitted = admit(admission, Claim(host, namespace, ()))
    assert (list(admitted.names), admitted.refused) == (names, ())


@pytest.mark.parametrize("namespaces", [("team-a", "team-a"), ("team-a", "team-b")])
@pytest.mark.parametrize(
    ("backends", "expected"),
    [
        ([(2, 2), (1, 2)], ("all", 1.0)),
        ([(90, 90), (1, 4)], ("all", 0.35)),
        ([(2, 2), (1, 1000)], ("all", 0.05)),
        ([(2, 2), (0, 0)], ("some", 1.0)),
        ([(0, 2), (0, 0)], ("none", 1.0)),
    ],
)
def test_every_backend_counts(admission, namespaces, backends, expected):
    pairs = zip(namespaces, backends, strict=True)
    claims = (Claim(SHOP, namespace, (Backend(*backend),)) for namespace, backend in pairs)
    claim = admit(admission, *claims).names[SHOP]
    assert (claim.readiness, claim.share) == expected


@pytest.mark.parametrize(
    ("host", "west", "east", "service"),
    [
        (SHOP, "team-a", "team-a", None),
        (SHOP, "team-a", "team-b", "*.example.com"),
        (SHOP, "team-a", "refused", None),
        ("both.example.com", "blue", "green", None),
        ("both.example.com", "blue", "team-a", "both.example.com"),
    ],
)
def test_a_name_of_two_namespaces_is_a_conflict_unless_its_own_service_lists_both(
    admission, host, west, east, service
):
    regions = [
        admit(admission, Claim(host, west, ())),
        admit(admission, Claim(host, east, ()), region="east"),
    ]
    expected = {service: {host: [west, east]}} if service else {}
    assert admission.conflicts(merge_namespaces(regions)) == expected


def test_only_the_last_labels_of_a_deep_host_are_examined(admission, monkeypatch):
    """With all labels, a tenant could occupy the control process for seconds with each change."""
    examined = []
    monkeypatch.setattr(
        "gslb.control.dns.claims.admission.host_name", lambda name: examined.append(name) or name
    )
    admitted = admit(admission, Claim("a." * 120 + "other.test", "evil", ()))
    assert (admitted.names, admitted.refused) == ({}, ())
    assert [name.count(".") < 10 for name in examined] == [True]


def test_a_service_must_say_which_namespaces_may_claim_it(tmp_path):
    trusting = '  all.example.com: {regions: [west], from: kubernetes, namespaces: ["*"]}\n'
    errors = tolerated(tmp_path, with_services(SERVICES + trusting))
    assert [error.path for error in errors] == [
        "services.*.east.example.com.namespaces",
        "services.*.vm.example.com.namespaces",
    ]


def test_a_static_wildcard_joins_the_claimed_names_of_its_service(admission):
    west = admit(admission, Claim("a.vm.example.com", "team-a", ()), Claim(SHOP, "team-a", ()))
    merged = admission.merge({"west": west})
    assert {name: [claim.region for claim in claims] for name, claims in merged.items()} == {
        "a.vm.example.com": ["west", "east"],
        SHOP: ["west"],
    }


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ("namespaces: [shop]", "nobody can claim"),
        ("from: kubernetes, namespaces: [Shop]", "not the name of a namespace"),
        ("from: kubernetes, static_claims: {east: [a.example.com]}", "not a region of this"),
        ("from: kubernetes, static_claims: {west: [a.test]}", "not a name of this service"),
        ("from: kubernetes, steering: [leader]", "follows its check"),
    ],
)
def test_invalid_settings(tmp_path, settings, message):
    files = with_services(f'services:\n  "*.example.com": {{regions: [west], {settings}}}\n')
    assert any(message in problem.message for problem in problems(tmp_path, files))
