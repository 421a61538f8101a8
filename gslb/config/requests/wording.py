"""Puts routes, guards and outcomes into words."""

from collections.abc import Collection, Iterator
from itertools import islice
from pathlib import PurePath

from gslb.common.text import NAMES_MAX
from gslb.config.files.hidden_values import shown_url
from gslb.config.requests.outcome import Demands, Kind, RequestOutcome
from gslb.model import AccessRule, Auth, BasicAuth, NetworkSet, Redirect, Respond, Route, Split

OPEN = "open to everybody"
_KINDS: dict[Kind, str] = {
    "allow": "`allow`",
    "deny": "`deny`",
    "client_certificate": "client certificate",
    "auth": "login",
    "respond": "refusal",
}


def describe_route(route: Route) -> str:
    """Return what a route matches, such as "GET /api/* with the header origin"."""
    parts = ",".join(route.methods), ",".join(route.hosts), route.path_label
    conditions = (
        f"from {_some_networks(one.networks)}"
        if one.source == "client"
        else f"with the {one.source} {one.name}"
        for one in route.conditions
    )
    return " ".join(filter(None, (*parts, *conditions)))


def describe_kinds(kinds: Collection[Kind]) -> str:
    """Return a text such as "`allow` and login"."""
    return " and ".join(word for kind, word in _KINDS.items() if kind in kinds)


def describe_networks(rule: AccessRule | None) -> Iterator[str]:
    """Yield texts such as "only 10.0.0.0/8" and "not 10.9.0.0/16"."""
    if rule is not None and rule.allow is not None:
        yield f"only {_some_networks(rule.allow)}"
    if rule is not None and rule.deny.bounds:
        yield f"not {_some_networks(rule.deny)}"


def _some_networks(networks: NetworkSet) -> str:
    first = [str(one) for one in islice(networks.networks(), NAMES_MAX + 1)]
    return " ".join([*first[:NAMES_MAX], *["…"] * len(first[NAMES_MAX:])]) or "nobody"


def describe_login(auth: Auth, *, in_detail: bool = False) -> str:
    """Return the kind of a login, and with `in_detail` also its file or its pool."""
    if isinstance(auth, BasicAuth):
        return f"a password from {PurePath(auth.file).name}" if in_detail else "a password"
    if not in_detail:
        return "single sign-on"
    names = " ".join(name for name, _ in auth.subrequest_headers)  # their values may be secrets
    return f"single sign-on at {auth.pool} {shown_url(auth.path)}" + (names and f" (sent {names})")


def describe_demands(demands: Demands, *, in_detail: bool = False) -> str:
    """Return a text such as "only 10.0.0.0/8, a password". `in_detail` adds files and pools."""
    parts = list(describe_networks(demands.networks))
    if demands.client_ca:
        source = f" from {PurePath(demands.client_ca).name}" if in_detail else ""
        parts.append(f"a client certificate{source}")
    parts += sorted(describe_login(one, in_detail=in_detail) for one in demands.logins)
    return ", ".join(parts) or OPEN


def describe_action(outcome: RequestOutcome) -> str:
    """Return who answers a request that has passed its guards, such as "pool web"."""
    route, refusing = outcome.route, outcome.refused_by
    if route is None:
        return "no route"
    if refusing is not None and refusing is not route:
        return f"refused with 403, as {refusing.path_label} is"
    if isinstance(route.action, Respond):
        return f"responds with {route.action.status}"
    if refusing is not None:
        return "refused with 403 at this listener"
    if isinstance(route.action, Redirect):
        prefix = f" with the prefix {route.action.prefix}" if route.action.prefix else ""
        return f"redirects to {shown_url(route.action.to)}{prefix} ({route.action.status})"
    return ", ".join(_forwarding(route))


def _forwarding(route: Route) -> Iterator[str]:
    if isinstance(route.action, Split):
        yield "pools " + " ".join(f"{name}:{weight}" for name, weight in route.action.weights)
    else:
        yield f"pool {route.pool}"
    if (rewrite := route.rewrite) is not None:
        new = rewrite.path or rewrite.substitute or (rewrite.prefix and f"{rewrite.prefix}*")
        yield f"as {shown_url(new)}" if new else "normalized"
    if route.forward_host:
        yield f"with the Host {route.forward_host}"
    if route.mirror is not None:
        yield f"copied to {route.mirror.pool}"


# Before and after


def contrast_demands(before: Demands, after: Demands) -> tuple[str, str]:
    """Describe two different demands, with as much detail as tells them apart."""
    old, new = describe_demands(before), describe_demands(after)
    if old == new and before.networks == after.networks:
        old, new = (describe_demands(one, in_detail=True) for one in (before, after))
    if old != new:
        return old, new
    rules = before.networks or AccessRule(), after.networks or AccessRule()
    if client := rules[1].client_beyond(rules[0]):
        return old, f"{new}, which now admits {client}"
    if client := rules[0].client_beyond(rules[1]):
        return old, f"{new}, which now refuses {client}"
    return old, f"{new}, but other ones"


def contrast_outcomes(before: RequestOutcome, after: RequestOutcome) -> tuple[str, str] | None:
    """Describe only what differs, or return None if nothing does."""
    parts = []
    actions = describe_action(before), describe_action(after)
    if actions[0] != actions[1]:
        parts.append(actions)
    if before.route is None or after.route is None or before.refused_by or after.refused_by:
        # Guards are news only on the side that admits anybody.
        texts = [_with_demands(*pair) for pair in zip(actions, (before, after), strict=True)]
        return (texts[0], texts[1]) if parts else None
    if before.demands != after.demands:
        parts.insert(0, contrast_demands(before.demands, after.demands))
    if before.route.limits != after.route.limits:
        parts.append((_describe_limits(before.route), _describe_limits(after.route)))
    return (", ".join(p[0] for p in parts), ", ".join(p[1] for p in parts)) if parts else None


def _with_demands(action: str, outcome: RequestOutcome) -> str:
    is_guarded = outcome.demands.kinds and not outcome.refused_by
    return f"{describe_demands(outcome.demands)}, {action}" if is_guarded else action


def _describe_limits(route: Route) -> str:
    return f"limited by {' '.join(route.limits)}" if route.limits else "no limit of its own"
