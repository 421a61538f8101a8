"""Checks the header rules of routes, and that no route trusts a field which its client has written."""

from collections.abc import Container, Hashable, Iterator, Mapping, Sequence

from gslb.balancer.routing.rewrite import canonical, for_any_status
from gslb.common.remarks import Remark
from gslb.config.compile.identity_fields import identity_fields, sign_on_fields
from gslb.config.compile.plan import all_edges
from gslb.config.files.source import RouteList, Source, all_route_lists
from gslb.config.files.yaml_reader import Document
from gslb.config.schema.cluster import ClusterFile
from gslb.config.schema.config import Config
from gslb.config.schema.plugins import KeyPath, suggest
from gslb.config.schema.region import RegionFile
from gslb.config.schema.routes import RouteHeadersSection, RouteSettings
from gslb.http.variables import header_variables, names_user
from gslb.model import BasicAuth, HeadEdits

# Those of gslb, and the usual ones of CDNs. Each `real_ip_header` counts, too.
_ADDRESS_FIELDS = "Forwarded", "X-Forwarded-For", "X-Real-IP", "CF-Connecting-IP", "True-Client-IP"


def check_headers(
    main: Source[ClusterFile], regions: Sequence[Source[RegionFile]], config: Config
) -> None:
    """Report these errors in a configuration that has no others."""
    names = [*_ADDRESS_FIELDS, *(one.real_ip_header for one in config.balancers.values())]
    names += (edge.frontdoor.real_ip_header for edge in all_edges(config))
    address_fields = {canonical(name.encode()) for name in names}
    for written in all_route_lists(main, regions):
        _check_skipped(written)
        _check_user(written)
        _check_address_matches(written, address_fields)
    reported: set[Hashable] = set()  # the regions of a service share its routes
    for source in regions:
        if source.balancer is not None:
            routes = source.balancer.routes
            fields = identity_fields(routes, [one.match.hosts for one in routes], sign_on_fields)
            by_route = dict(zip(map(id, routes), fields, strict=True))
            for written in source.route_lists:
                _check_templates(written, by_route, reported)


def _sections(part: RouteSettings) -> dict[str, RouteHeadersSection]:
    both = {"request_headers": part.request_headers, "response_headers": part.response_headers}
    return {key: section for key, section in both.items() if section is not None}


def _names(edits: HeadEdits) -> list[str]:
    return [*dict(edits.set), *dict(edits.add), *edits.remove]


def _check_skipped(written: RouteList) -> None:
    """Report each `skip_inherited` that would have no effect."""
    for path, part in written.as_written():
        outer = _sections(written.http) if written.http and part is not written.http else {}
        for key, section in _sections(part).items():
            inherited = _names(outer[key].rule()) if key in outer else []
            known = {canonical(name.encode()) for name in inherited}
            for index, name in enumerate(section.skip_inherited or ()):
                if canonical(name.encode()) not in known:
                    written.document.add_at(
                        (*path, key, "skip_inherited", index),
                        f"no rule for {name} is inherited from a service's `{key}`",
                        suggest(name, inherited) if inherited else "remove it",
                    )


def _check_user(written: RouteList) -> None:
    """Report `{user}` where it would always be empty."""
    if any(isinstance(route.access.auth, BasicAuth) for route in written.routes):
        return
    for path, part in written.as_written():
        for key, section in _sections(part).items():
            for kind, fields in (("set", section.set), ("add", section.add)):
                for name in (name for name, template in fields.items() if names_user(template)):
                    written.document.add_at(
                        (*path, key, kind, name),
                        "{user} is the name that goes with a password, but no route asks for one",
                        "add `auth.basic`; with single sign-on, write {header:NAME} for a field "
                        "in `auth.forward.headers`",
                    )


def _check_address_matches(written: RouteList, address_fields: Container[bytes]) -> None:
    """Report the routes that take a header for the client's address."""
    for index, route in enumerate(written.routes):
        for name, (kind, _) in (route.match.headers or {}).items():
            # A client that sends the field gains nothing if that gets it a response or avoids a redirect.
            is_harmless = (kind == "present" and not route.pool_names) or (
                kind == "absent" and route.redirect is not None
            )
            if canonical(name.encode()) in address_fields and not is_harmless:
                written.document.tolerate(
                    (*written.path_of(index), "match", "headers", name),
                    f"any client can send {name}, and so choose whether this route matches",
                    "replace this condition with `client: [NETWORK]`; behind a proxy, also set "
                    "`trusted_proxies`, and `real_ip_header` to the field that it writes",
                    remedy_version="0.5.0",
                )


def _check_templates(
    written: RouteList, identity: Mapping[int, Sequence[str]], reported: set[Hashable]
) -> None:
    """Report the variables that pass on a client's field where servers expect a verified one.

    Args:
        written: The routes.
        identity: The identity fields of each route, by its id.
        reported: The errors so far.
    """
    for index, route in enumerate(written.routes):
        verified = {canonical(name.encode()) for name in identity[id(route)]}
        edits = route.request_edits if verified or route.sign_on else None
        own = (written.http.routes[index] if written.http else route).request_headers
        for key, rules in (("set", edits.set), ("add", edits.add)) if edits else ():
            for field, template in rules:
                is_own = own is not None and getattr(own, key).get(field) == template
                path = *(written.path_of(index) if is_own else written.path), "request_headers"
                for kind, name in header_variables(template):
                    error = written.document.file, path, field, kind, name
                    is_verified = canonical(name.encode()) in verified
                    if is_verified != (kind == "header") and error not in reported:
                        reported.add(error)
                        _report_variable(written.document, (*path, key, field), kind, name)


def _report_variable(document: Document, path: KeyPath, kind: str, name: str) -> None:
    if kind == "client_header":
        message = f"single sign-on removes the client's {name}"
        document.add_at(path, message, f"write {{header:{name}}} for the verified value")
        return
    document.tolerate(
        path,
        f"{{header:{name}}} is whatever the client sends, because single sign-on doesn't set it",
        f"add {name} to `auth.forward.headers`, or write {{client_header:{name}}} if you mean "
        "the client's value",
        remedy_version="0.5.0",
    )


def header_notes(config: Config) -> Iterator[Remark]:
    """Note the routes that get a header rule of their service which 0.4.0 didn't give them."""
    for name, service in config.services.items():
        if service.http is None or not _sections(service.http):
            continue
        for index, route in enumerate(service.http.routes_for(name)):
            merged = {
                "request_headers": route.request_edits,
                "response_headers": route.response_edits,
            }
            for key, section in _sections(route).items():
                if section.skip_inherited is None and _has_more(merged[key], section.rule()):
                    yield Remark(
                        f"{name} routes[{index}]",
                        f"a route with `{key}` also gets those of its service, unlike in 0.4.0. "
                        "Beside its rules, write `skip_inherited: []` to confirm that, or list "
                        "there the fields whose rules it doesn't want",
                    )


def _has_more(merged: HeadEdits | None, own: HeadEdits) -> bool:
    """Return whether a route's own rules lack any of the merged ones, for any status."""
    if merged is None:
        return False
    is_same = (merged.set, merged.add, merged.remove) == (own.set, own.add, own.remove)
    return not is_same or (own.only_on_success and for_any_status(merged) is not None)
