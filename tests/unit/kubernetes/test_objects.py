"""Which host names and backends of Kubernetes objects count."""

import pickle

import pytest

from gslb.kubernetes.objects import (
    ENDPOINT_SLICES,
    ENTRIES_MAX,
    HTTP_ROUTES,
    INGRESSES,
    OPAQUE,
    SERVICES,
    SOLVER_LABEL,
    UNRESOLVED,
)
from tests.support.config.kubernetes_objects import (
    endpoint,
    endpoint_slice,
    host,
    ingress,
    route,
    service,
)

WEB = ("shop", "web")
CHALLENGE = "/.well-known/acme-challenge/"


def backends(kind, document):
    ((_, found),) = kind.convert(document).hosts
    return found


def test_every_backend_of_an_ingress_counts_except_an_acme_solver():
    document = ingress("a", "web", "api")
    solver = ingress("a", "solver", path=CHALLENGE)
    document["spec"]["rules"][0]["http"]["paths"] += solver["spec"]["rules"][0]["http"]["paths"]
    assert backends(INGRESSES, document) == (WEB, ("shop", "api"))
    assert INGRESSES.convert(solver) is None


@pytest.mark.parametrize(
    "metadata",
    [
        {"labels": {SOLVER_LABEL: "true"}},
        {"annotations": {"gslb/ignore": "true"}},
        {"deletionTimestamp": "2026"},
    ],
)
def test_an_object_that_claims_nothing(metadata):
    document = ingress("a", "web")
    document["metadata"] |= metadata
    assert INGRESSES.convert(document) is None


@pytest.mark.parametrize(
    ("backend", "expected"),
    [
        ({"service": {"name": "web", "port": {"number": 80}}}, WEB),
        ({"service": {"name": "redirect", "port": {"name": "use-annotation"}}}, None),
        ({"resource": {"kind": "Bucket", "name": "web"}}, OPAQUE),
    ],
)
def test_a_rule_without_paths_has_the_default_backend(backend, expected):
    document = ingress("a")
    document["spec"] = {"defaultBackend": backend, "rules": [{"host": host("a")}, {}]}
    assert backends(INGRESSES, document) == (expected,)


@pytest.mark.parametrize("count", [ENTRIES_MAX, 10 * ENTRIES_MAX])
def test_an_ingress_is_converted_only_until_it_exceeds_the_limit(count):
    document = ingress("a")
    document["spec"]["rules"] = [{}] * count + [{"host": "a"}] * count
    assert INGRESSES.convert(document).size == min(count, ENTRIES_MAX + 1)


def test_the_backends_of_a_route():
    document = route(
        "a",
        {"name": "web"},
        {"name": "new", "weight": 0},
        {"name": "api", "namespace": "other"},
        {"name": "web", "kind": "ServiceImport"},
    )
    solver = {"matches": [{"path": {"value": CHALLENGE}}], "backendRefs": [{"name": "solver"}]}
    document["spec"]["rules"].append(solver)
    assert backends(HTTP_ROUTES, document) == (WEB, ("other", "api"), OPAQUE)


def test_a_route_counts_only_if_a_gateway_has_accepted_it():
    new = route("a", {"name": "web"})
    del new["status"]
    for document in (new, route("a", {"name": "web"}, accepted="False")):
        assert HTTP_ROUTES.convert(document).is_rejected


@pytest.mark.parametrize("kind", ["Service", "ServiceEntry"])
def test_the_route_of_a_mesh_claims_nothing(kind):
    mesh = route("a", {"name": "web"})
    mesh["status"]["parents"][0]["parentRef"]["kind"] = kind
    mesh["spec"]["parentRefs"][0]["kind"] = kind
    assert HTTP_ROUTES.convert(mesh) is None


@pytest.mark.parametrize(
    ("parents", "counts"),
    [
        ([], False),
        ([{"name": "other"}], False),
        ([{"name": "public", "namespace": "other"}], False),
        ([{"name": "public", "namespace": "shop", "kind": "Gateway", "sectionName": "tls"}], True),
    ],
)
def test_the_status_of_a_former_gateway_does_not_count(parents, counts):
    document = route("a", {"name": "web"})
    document["spec"]["parentRefs"] = parents
    source = HTTP_ROUTES.convert(document)
    assert (source is not None and not source.is_rejected) == counts


MIRROR = {"filters": [{"type": "RequestMirror", "requestMirror": {"backendRef": {"name": "gone"}}}]}
MIDDLEWARE = {"filters": [{"type": "ExtensionRef", "extensionRef": {"name": "gone"}}]}


@pytest.mark.parametrize(
    ("references", "expected"),
    [
        ([{"name": "web"}], (UNRESOLVED,)),
        ([{"name": "web", "kind": "Unknown"}], (UNRESOLVED,)),
        ([{"name": "web"}, {"name": "web", "port": 81}], (WEB, UNRESOLVED)),
        ([{"name": "web"}, {"name": "gone", "weight": 0}], (WEB,)),
        ([{"name": "web", **MIRROR}], (WEB,)),
        ([{"name": "web"}, {"name": "web", **MIDDLEWARE}], (WEB, UNRESOLVED)),
        ([{"name": "web"}, {"name": "web", "kind": "ServiceImport"}], (WEB, OPAQUE, UNRESOLVED)),
    ],
)
def test_a_backend_that_the_gateway_cannot_resolve_is_not_ready(references, expected):
    assert backends(HTTP_ROUTES, route("a", *references, resolved="False")) == expected


def test_only_a_load_balancer_claims_the_names_in_its_annotation():
    names = {"gslb/hostnames": "A.example.com., b.example.com,"}
    source = SERVICES.convert(service("web", {"type": "LoadBalancer"}, annotations=names))
    assert dict(source.hosts) == {"a.example.com": (WEB,), "b.example.com": (WEB,)}
    assert SERVICES.convert(service("web", annotations=names)) is None


@pytest.mark.parametrize("count", [ENTRIES_MAX, 5 * ENTRIES_MAX])
def test_an_annotation_is_split_only_until_it_exceeds_the_limit(count):
    names = {"gslb/hostnames": ",".join("a" * count)}
    source = SERVICES.convert(service("web", {"type": "LoadBalancer"}, annotations=names))
    assert source.size == min(count, ENTRIES_MAX + 1)


def test_an_endpoint_without_conditions_is_ready():
    item = ENDPOINT_SLICES.convert(endpoint_slice("web", {"addresses": ["10.0.0.1"]}))
    assert item.endpoints[0][1:] == ("10.0.0.1", True, False)


def test_the_free_texts_of_an_endpoint_take_no_memory():
    bloated = endpoint("10.0.0.1", pod="😀" * 255) | {"zone": "😈" * 63}
    item = ENDPOINT_SLICES.convert(endpoint_slice("web", bloated))
    assert len(pickle.dumps(item.endpoints)) < 150


def test_the_parents_of_a_route_without_names_count_towards_the_limit():
    document = route("a", {"name": "web"})
    document["spec"] |= {"hostnames": [], "parentRefs": [{"name": name} for name in "abc"]}
    assert HTTP_ROUTES.convert(document).size == 3
