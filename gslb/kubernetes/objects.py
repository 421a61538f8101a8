"""Reduces the JSON of Kubernetes objects to the few values that gslb needs.

Addresses in the status of an Ingress, a Gateway or a Service are deliberately not read: behind NAT
they are private. DNS answers contain only addresses from the configuration.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import lru_cache, partial
from itertools import islice
from typing import NamedTuple

from gslb.common.json_documents import JsonObject

HOSTNAMES_ANNOTATION = "gslb/hostnames"
IGNORE_ANNOTATION = "gslb/ignore"
SERVICE_LABEL = "kubernetes.io/service-name"
SOLVER_LABEL = "acme.cert-manager.io/http01-solver"
CHALLENGE_PATH = "/.well-known/acme-challenge"
GATEWAY_GROUP = "gateway.networking.k8s.io"
# For each namespace and kind:
ENTRIES_MAX = 20_000  # pairs of a host name and a backend
ENDPOINTS_MAX = 200_000
HOST_CHARACTERS_MAX = 255  # longer than any valid name
STRINGS_CACHED = 4096
_MESH_PARENTS = frozenset({"Service", "ServiceEntry"})  # the second is Istio's
_RESPONDING_FILTERS = frozenset({"RequestRedirect", "ExtensionRef"})


class ServiceName(NamedTuple):
    """Identifies a Service."""

    namespace: str
    name: str


# Stands for a backend that a gateway can't use. No Service has this name, so it is never ready.
UNRESOLVED = ServiceName("", "")
# Stands for a backend other than a Service, such as a bucket. It has no endpoints, and is ready.
OPAQUE = ServiceName("", "opaque")
# None is a response of the controller itself, such as a redirect.
Backends = tuple[ServiceName | None, ...]


@dataclass(frozen=True, slots=True)
class KubernetesObject:
    """What all objects have. `created` is an RFC 3339 time in UTC, so it sorts as text."""

    namespace: str
    name: str
    created: str

    @property
    def size(self) -> int:
        """How much of its namespace's limit it uses."""
        return 1


@dataclass(frozen=True, slots=True)
class HostSource(KubernetesObject):
    """An Ingress, a route or a Service.

    Attributes:
        hosts: Its host names, which may be invalid, each with its backends.
        is_external: Whether it is a Service of type ExternalName.
        is_rejected: Whether it is a route that no gateway has accepted.
    """

    hosts: tuple[tuple[str, Backends], ...]
    is_external: bool = False
    is_rejected: bool = False

    @property
    def size(self) -> int:
        return sum(len(backends) or 1 for _, backends in self.hosts) or 1


class Parent(NamedTuple):
    """What a route refers to in `parentRefs`.

    Attributes:
        gateway: The name of the Gateway; "" for another kind, such as a ListenerSet.
        section: The name of a listener, or "" for any.
        port: The port of the listeners, or 0 for any.
    """

    namespace: str
    gateway: str
    section: str
    port: int
    has_accepted: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class GatewayRoute(HostSource):
    """An HTTPRoute or a GRPCRoute. Its `hosts` are its own names, which listeners may change."""

    kind: str
    backends: Backends
    parents: tuple[Parent, ...]

    @property
    def size(self) -> int:
        return (len(self.hosts) or 1) * max(len(self.backends), len(self.parents))


class PodEndpoint(NamedTuple):
    """One address of a pod. `pod` is the hash of its name, or else of the address."""

    pod: int
    address: str
    is_serving: bool
    is_terminating: bool


@dataclass(frozen=True, slots=True)
class EndpointSlice(KubernetesObject):
    """Some of the endpoints of a Service, and their TCP ports with the names."""

    service: str
    address_type: str
    ports: tuple[tuple[str, int], ...]
    endpoints: tuple[PodEndpoint, ...]

    @property
    def size(self) -> int:
        return 1 + len(self.ports) + len(self.endpoints)


@dataclass(frozen=True, slots=True)
class ObjectKind[T: KubernetesObject]:
    """A kind of objects.

    Attributes:
        api: The path of its group and version.
        plural: Its name in paths and in RBAC rules.
        convert: Reduces an object, or returns None if it is of no interest.
        size_max: The limit for one namespace: see ObjectTable.
        is_optional: Whether a cluster may lack this kind.
        may_be_forbidden: Whether it also counts as lacking if the service account can't read it.
    """

    api: str
    plural: str
    convert: Callable[[JsonObject], T | None]
    size_max: int = ENTRIES_MAX
    is_optional: bool = False
    may_be_forbidden: bool = False

    def path(self, namespace: str) -> str:
        """Return the path of the objects in a namespace, or with "" in all."""
        scope = f"/namespaces/{namespace}" if namespace else ""
        return f"{self.api}{scope}/{self.plural}"


@lru_cache(maxsize=STRINGS_CACHED)
def _shared(text: str) -> str:
    """Return an earlier copy of a string."""
    return text


def identity(document: JsonObject) -> tuple[str, str, str]:
    """Return the fields of a KubernetesObject."""
    metadata = document["metadata"]
    return _shared(metadata["namespace"]), metadata["name"], _shared(metadata["creationTimestamp"])


def normalized_host(host: str) -> str:
    """Return a host name in lower case, without the last dot, and of a limited length."""
    return host.lower().removesuffix(".")[:HOST_CHARACTERS_MAX]


def _is_ignored(document: JsonObject) -> bool:
    metadata = document["metadata"]
    is_solver = SOLVER_LABEL in metadata.get("labels", {})
    is_annotated = metadata.get("annotations", {}).get(IGNORE_ANNOTATION, "").lower() == "true"
    # Controllers take down the route of an object that is being deleted, and then its finalizer.
    return is_solver or is_annotated or "deletionTimestamp" in metadata


def _source(document: JsonObject, hosts: Iterable[tuple[str, Backends]]) -> HostSource | None:
    if _is_ignored(document):
        return None
    named = tuple((normalized_host(host), backends) for host, backends in hosts if host)
    return HostSource(*identity(document), named) if named else None


def _from_ingress(document: JsonObject) -> HostSource | None:
    namespace, _, _ = identity(document)
    spec = document["spec"]
    default_paths = [{"backend": spec.get("defaultBackend", {})}]
    hosts = []
    # A tenant can write 250,000 rules. One more than the limit is enough for the table to refuse it.
    named_rules = (rule for rule in spec.get("rules", ()) if rule.get("host"))
    for rule in islice(named_rules, ENTRIES_MAX + 1):
        backends = [
            _ingress_backend(namespace, path["backend"])
            for path in rule.get("http", {}).get("paths") or default_paths
            if not path.get("path", "").startswith(CHALLENGE_PATH)
        ]
        if backends:
            hosts.append((rule["host"], tuple(dict.fromkeys(backends))))
    return _source(document, hosts)


def _ingress_backend(namespace: str, backend: JsonObject) -> ServiceName | None:
    if "resource" in backend:
        return OPAQUE
    service = backend.get("service")
    # With this port, the AWS Load Balancer Controller takes the name for an action, like a redirect.
    if service is None or service["port"].get("name") == "use-annotation":
        return None
    return ServiceName(namespace, service["name"])


def _from_route(kind: str, document: JsonObject) -> HostSource | None:
    """Convert an HTTPRoute or a GRPCRoute."""
    namespace, _, _ = identity(document)
    spec = document["spec"]
    rules = [rule for rule in spec.get("rules", ()) if not _is_challenge(rule)]
    gateways = [
        parent for parent in spec.get("parentRefs", ()) if parent.get("kind") not in _MESH_PARENTS
    ]
    if not rules or not gateways or _is_ignored(document):
        return None
    backends: list[ServiceName | None] = []
    for rule in rules:
        responds = any(each["type"] in _RESPONDING_FILTERS for each in rule.get("filters", ()))
        if responds and not rule.get("backendRefs"):
            backends.append(None)
        backends += [_route_backend(namespace, reference) for reference in _used_references(rule)]

    accepted = _accepted_references(document, gateways)
    accepting = [conditions for each in accepted for conditions in each]
    if accepting and all(each.get("ResolvedRefs") == "False" for each in accepting):
        backends = _with_unresolved(backends, spec["rules"])
    unique = tuple(dict.fromkeys(backends))
    parents = (
        _parent(namespace, reference, has_accepted=bool(conditions))
        for reference, conditions in zip(gateways, accepted, strict=True)
    )
    return GatewayRoute(
        *identity(document),
        tuple((normalized_host(host), unique) for host in spec.get("hostnames", ()) if host),
        is_rejected=not accepting,
        kind=kind,
        backends=unique,
        parents=tuple(parents),
    )


def _parent(namespace: str, reference: JsonObject, *, has_accepted: bool) -> Parent:
    group, kind, namespace, name = _referent(namespace, reference)
    gateway = _shared(name) if (group, kind) == (GATEWAY_GROUP, "Gateway") else ""
    section, port = _section(reference)
    return Parent(_shared(namespace), gateway, _shared(section), port, has_accepted)


def _referent(namespace: str, reference: JsonObject) -> tuple[str, str, str, str]:
    """Return the group, the kind, the namespace and the name of a route's parent."""
    group, kind = reference.get("group", GATEWAY_GROUP), reference.get("kind", "Gateway")
    return group, kind, reference.get("namespace", namespace), reference["name"]


def _section(reference: JsonObject) -> tuple[str, int]:
    return reference.get("sectionName", ""), int(reference.get("port", 0))


def _used_references(rule: JsonObject) -> list[JsonObject]:
    return [reference for reference in rule.get("backendRefs", ()) if reference.get("weight") != 0]


def _with_unresolved(
    backends: list[ServiceName | None], rules: list[JsonObject]
) -> list[ServiceName | None]:
    """Account for a reference that a gateway can't resolve. The status doesn't say which it is."""
    targets = set()
    for rule in rules:
        references = rule.get("backendRefs", [])
        filters = [each for owner in (rule, *references) for each in owner.get("filters", ())]
        has_mirror = any("requestMirror" in each for each in filters)
        if has_mirror or _is_challenge(rule) or references != _used_references(rule):
            return backends  # it may be one that serves no client
        extensions = (each["extensionRef"] for each in filters if "extensionRef" in each)
        targets |= {
            (each.get("kind"), each.get("namespace"), each["name"], each.get("port"))
            for each in (*references, *extensions)
        }
    return [UNRESOLVED] if len(targets) == 1 else [*backends, UNRESOLVED]


def _is_challenge(rule: JsonObject) -> bool:
    paths = [match.get("path", {}).get("value", "") for match in rule.get("matches") or [{}]]
    return all(path.startswith(CHALLENGE_PATH) for path in paths)


def _accepted_references(
    route: JsonObject, references: list[JsonObject]
) -> list[list[dict[str, str]]]:
    """Return for each parent the conditions, by type, of the controllers that accept the route.

    A controller may leave the status of a former parent. Until it has reported on a listener, its
    status for the rest of that Gateway counts, so that a change of `sectionName` keeps the names.
    """
    namespace = route["metadata"]["namespace"]
    by_referent: dict[object, list[JsonObject]] = {}
    for status in route.get("status", {}).get("parents", ()):
        by_referent.setdefault(_referent(namespace, status["parentRef"]), []).append(status)

    accepted = []
    for reference in references:
        statuses = by_referent.get(_referent(namespace, reference), [])
        exact = [each for each in statuses if _section(each["parentRef"]) == _section(reference)]
        conditions = (
            {condition["type"]: condition["status"] for condition in status.get("conditions", ())}
            for status in exact or statuses
        )
        accepted.append([each for each in conditions if each.get("Accepted") == "True"])
    return accepted


def _route_backend(namespace: str, reference: JsonObject) -> ServiceName:
    if reference.get("group") or reference.get("kind", "Service") != "Service":
        return OPAQUE
    return ServiceName(_shared(reference.get("namespace", namespace)), _shared(reference["name"]))


def _from_service(document: JsonObject) -> HostSource | None:
    namespace, name, created = identity(document)
    service_type = document["spec"].get("type")
    if service_type == "ExternalName":
        return HostSource(namespace, name, created, (), is_external=True)
    if service_type != "LoadBalancer":
        return None
    hosts = document["metadata"].get("annotations", {}).get(HOSTNAMES_ANNOTATION, "")
    backends = (ServiceName(namespace, name),)
    return _source(document, [(host.strip(), backends) for host in hosts.split(",", ENTRIES_MAX)])


def _from_slice(document: JsonObject) -> EndpointSlice | None:
    service = document["metadata"].get("labels", {}).get(SERVICE_LABEL)
    if service is None:
        return None
    ports = tuple(
        (_shared(port.get("name", "")), port["port"])
        for port in document.get("ports") or ()
        if port.get("port") and port.get("protocol", "TCP") == "TCP"
    )
    endpoints = tuple(_endpoint(endpoint) for endpoint in document.get("endpoints") or ())
    address_type = _shared(document["addressType"])
    return EndpointSlice(*identity(document), service, address_type, ports, endpoints)


def _endpoint(endpoint: JsonObject) -> PodEndpoint:
    address = endpoint["addresses"][0]
    conditions = endpoint.get("conditions", {})
    is_terminating = conditions.get("terminating", False)
    # `ready` respects publishNotReadyAddresses, but says nothing about a terminating pod.
    is_serving = conditions.get("serving" if is_terminating else "ready", True)
    # Kubernetes doesn't validate the name, so a tenant could fill the memory with it.
    pod = hash(endpoint.get("targetRef", {}).get("name", address))
    return PodEndpoint(pod, address, is_serving, is_terminating)


INGRESSES = ObjectKind("/apis/networking.k8s.io/v1", "ingresses", _from_ingress)
HTTP_ROUTES = ObjectKind(
    f"/apis/{GATEWAY_GROUP}/v1", "httproutes", partial(_from_route, "HTTPRoute"), is_optional=True
)
GRPC_ROUTES = ObjectKind(
    f"/apis/{GATEWAY_GROUP}/v1", "grpcroutes", partial(_from_route, "GRPCRoute"), is_optional=True
)
SERVICES = ObjectKind("/api/v1", "services", _from_service)
HOST_SOURCES = (INGRESSES, HTTP_ROUTES, GRPC_ROUTES, SERVICES)
ENDPOINT_SLICES = ObjectKind(
    "/apis/discovery.k8s.io/v1", "endpointslices", _from_slice, ENDPOINTS_MAX
)
