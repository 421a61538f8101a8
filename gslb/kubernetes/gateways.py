"""Reduces a Gateway to what decides which routes it serves, and under which names.

Source: the Gateway API's reference for `Listener` and `AllowedRoutes` (apis/v1/gateway_types.go).
"""

import json
from dataclasses import dataclass
from typing import NamedTuple

from gslb.common.json_documents import JsonObject
from gslb.kubernetes.objects import (
    GATEWAY_GROUP,
    KubernetesObject,
    ObjectKind,
    identity,
    normalized_host,
)

_ROUTE_KINDS = ("HTTPRoute", "GRPCRoute")
_OTHER_PROTOCOLS = frozenset({"TCP", "TLS", "UDP"})


class GatewayListener(NamedTuple):
    """A listener of a Gateway.

    Attributes:
        hostname: A name, a wildcard, or "" for all names.
        kinds: Which of HTTPRoute and GRPCRoute it takes.
        is_shared: Whether it takes routes from other namespaces than the Gateway's.
        selector: The hash of the label selector for these namespaces, if there is one.
    """

    name: str
    port: int
    hostname: str
    kinds: tuple[str, ...]
    is_shared: bool
    selector: int | None


@dataclass(frozen=True, slots=True)
class Gateway(KubernetesObject):
    """A Gateway of the Gateway API."""

    listeners: tuple[GatewayListener, ...]

    @property
    def size(self) -> int:
        return len(self.listeners) or 1


def _from_gateway(document: JsonObject) -> Gateway:
    return Gateway(*identity(document), tuple(map(_listener, document["spec"]["listeners"])))


def _listener(listener: JsonObject) -> GatewayListener:
    allowed = listener.get("allowedRoutes", {})
    listed = [(each.get("group", GATEWAY_GROUP), each["kind"]) for each in allowed.get("kinds", ())]
    kinds = tuple(kind for kind in _ROUTE_KINDS if not listed or (GATEWAY_GROUP, kind) in listed)
    namespaces = allowed.get("namespaces", {})
    origin = namespaces.get("from", "Same")
    selector = json.dumps(namespaces.get("selector"), sort_keys=True)
    return GatewayListener(
        listener["name"],
        listener["port"],
        normalized_host(listener.get("hostname", "")),
        kinds=() if listener["protocol"] in _OTHER_PROTOCOLS else kinds,
        is_shared=origin != "Same",
        selector=hash(selector) if origin == "Selector" else None,
    )


GATEWAYS = ObjectKind(
    f"/apis/{GATEWAY_GROUP}/v1", "gateways", _from_gateway, is_optional=True, may_be_forbidden=True
)
