"""What a request gets, and whether that admits a client whom another outcome refuses."""

from collections.abc import Iterable
from dataclasses import dataclass, replace
from functools import reduce
from typing import Literal

from gslb.model import (
    AccessPolicy,
    AccessRule,
    Auth,
    BasicAuth,
    ForwardAuth,
    Listener,
    Respond,
    Route,
)

# The kinds of guards, by their keys in YAML.
type Kind = Literal["allow", "deny", "client_certificate", "auth", "respond"]


@dataclass(frozen=True, slots=True)
class Demands:
    """All that the guards of a request demand of its client.

    Attributes:
        networks: Where it must be, or None for anywhere.
        client_ca: The file of the authorities from which it needs a certificate, or "".
        logins: It must pass each of these.
    """

    networks: AccessRule | None = None
    client_ca: str = ""
    logins: frozenset[Auth] = frozenset()

    @classmethod
    def of(cls, routes: Iterable[Route], listener: Listener, logins: Iterable[Auth]) -> Demands:
        policies = [route.access for route in routes]
        rules = [one.networks for one in policies if one.networks is not None]
        needs_certificate = listener.requires_client_certificate or any(
            one.requires_certificate for one in policies
        )
        return cls(
            reduce(AccessRule.__and__, rules) if rules else None,
            listener.client_ca if needs_certificate else "",
            frozenset(map(_deciding_part, logins)),
        )

    @classmethod
    def of_policy(cls, policy: AccessPolicy, listener: Listener | None = None) -> Demands:
        """Return those of one route. Without a listener, all authorities count as the same."""
        client_ca = (listener and listener.client_ca) or "any"
        return cls(
            policy.networks,
            client_ca if policy.requires_certificate else "",
            frozenset([_deciding_part(policy.auth)] if policy.auth else []),
        )

    @property
    def kinds(self) -> set[Kind]:
        networks = self.networks or AccessRule()
        values: dict[Kind, object] = {
            "allow": networks.allow,
            "deny": networks.deny.bounds,
            "client_certificate": self.client_ca,
            "auth": self.logins,
        }
        return {kind for kind, value in values.items() if value}

    def within(self, balancer: AccessRule | None) -> Demands:
        """Add the `allow` and `deny` of a balancer."""
        return self if balancer is None else replace(self, networks=balancer & self.networks)

    def lacks(self, other: Demands) -> set[Kind]:
        """Return the kinds of guards by which `other` refuses a client that these admit."""
        kinds: set[Kind] = set()
        if other.networks is not None:
            own = self.networks or AccessRule()
            if own.client_beyond(AccessRule(other.networks.allow)):
                kinds.add("allow")
            if own.client_beyond(AccessRule(None, other.networks.deny)):
                kinds.add("deny")
        if other.client_ca not in ("", self.client_ca):
            kinds.add("client_certificate")
        if not other.logins <= self.logins:
            kinds.add("auth")
        return kinds


def _deciding_part(auth: Auth) -> Auth:
    """Leave out the settings of a login that don't decide who passes."""
    if isinstance(auth, BasicAuth):
        return auth
    fields = tuple(sorted((name.lower(), value) for name, value in auth.subrequest_headers))
    return ForwardAuth(auth.pool, auth.path, subrequest_headers=fields)


@dataclass(frozen=True, slots=True)
class RequestOutcome:
    """What a request gets, once it has passed the `allow` and `deny` of the balancer.

    Attributes:
        route: Its route, or None if it gets 404 for lack of one.
        guards: The routes whose guards it must pass, each once. They may lie above its path, or have
            another spelling of it.
        demands: What these and its listener demand.
        refused_by: The one of them that refuses it for every client, if any.
        server_path: The path that servers get, without the query; "" if it reaches none.
    """

    route: Route | None
    guards: tuple[Route, ...] = ()
    demands: Demands = Demands()
    refused_by: Route | None = None
    server_path: str = ""

    @property
    def shows_content(self) -> bool:
        """Whether some client gets more than an error or a redirect."""
        action = self.route.action if self.route is not None and not self.refused_by else None
        return bool(self.server_path) or (isinstance(action, Respond) and action.status < 300)

    def lifts(self, other: RequestOutcome, balancer: AccessRule | None) -> set[Kind]:
        """Return the kinds of guards of `other` that refuse a client who gets content here."""
        if not self.shows_content:
            return set()
        if other.refused_by is not None:
            return {"respond" if other.refused_by.refuses_all else "client_certificate"}
        demands = self.demands.within(balancer)
        if self.route is not None and (client := self.route.client):  # no others get this outcome
            demands = demands.within(AccessRule(client.networks))
        return demands.lacks(other.demands)
