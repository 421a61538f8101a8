"""Follows one request through the region that its client gets.

The table of requests (config/requests/) has the workers' router and access policy, and their compiled
actions give the rewrite and the responses. This module calls them in the order of the steps in
balancer/proxy/rules.py, and puts the results into words.

Nothing is sent, so no login is tried and no limit is counted. A client is taken to have a certificate
if the listener accepts any. Such guards are *required*, and the result is that of a client who passes.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import fields, replace
from functools import cached_property, partial
from typing import Any, Literal

from gslb.admin.explanation import FRONT_DOOR, Explanation
from gslb.admin.request_explanation import (
    REDACTED,
    ExplainedGuard,
    ExplainedRequest,
    ExplainedSetting,
    HeaderChange,
    RequestExplanation,
    UrlRequest,
)
from gslb.balancer.maintenance_scope import closed_services, service_of_page
from gslb.balancer.request_key import parse_key
from gslb.balancer.routing.access import trusts_listener
from gslb.balancer.routing.actions import RouteActions
from gslb.balancer.routing.cors import Cors, announced_request, choose_for_cors
from gslb.balancer.routing.normal_path import normal_path
from gslb.balancer.routing.path_readings import folded_path
from gslb.balancer.routing.rewrite import (
    HeaderEdits,
    combined_edits,
    for_any_status,
)
from gslb.balancer.routing.route_fields import preflight_edits
from gslb.balancer.routing.split import is_depleted, may_leave_split
from gslb.config.compile.plan import balancer_services
from gslb.config.files.route_lines import ConfigPlace, RouteLines
from gslb.config.requests.table import RouteTable
from gslb.config.requests.wording import describe_login, describe_networks, describe_route
from gslb.config.schema.config import Config
from gslb.config.schema.routes import access_rule
from gslb.config.schema.service_routes import ServiceRoute
from gslb.control.status.explain import parse_client
from gslb.errors import HttpError
from gslb.http.client_address import parse_networks
from gslb.http.forwarding import split_message
from gslb.http.listeners import https_redirect
from gslb.http.listeners.redirect_server import SAFE
from gslb.http.own_responses import ERRORS, REGION_PATHS
from gslb.http.request import Request
from gslb.http.secret_fields import is_secret_field
from gslb.http.variables import HeaderTemplate, RequestVariables
from gslb.model import (
    AccessRule,
    Balancer,
    BasicAuth,
    ForwardAuth,
    HeadEdits,
    Listener,
    Plan,
    Redirect,
    Respond,
    Route,
    Split,
)
from gslb.model.maintenance import MaintenancePage
from gslb.model.server_address import unix_path
from gslb.model.units import split_host_port

_NO_ROUTE = Route(action=Respond(404))
_EMPTY_HEAD = b"HTTP/1.1 200 OK\r\n\r\n"
# These stand for values that only a real request has.
_REQUEST_ID = b"<the request's id>"
_IDENTITY = "<from single sign-on>"
_SERVER_NAME = "<the server's name>"
_USER = b"<the user's name>"

type _Owner = Literal["balancer", "listener", "service", "route", "path_above", "other_spelling"]


class RequestExplainer:
    """Explains requests for one configuration. It keeps what it builds, and is not thread-safe.

    Args:
        config: The configuration.
        plan: Any Plan of it.
        texts: Returns its files by path, for the lines.
    """

    def __init__(
        self, config: Config, plan: Plan, texts: Callable[[], Mapping[str, bytes]]
    ) -> None:
        self.config = config
        self._plan = plan
        self._texts = texts
        self._tables: dict[str, RouteTable] = {}

    @cached_property
    def _lines(self) -> RouteLines:
        return RouteLines(self._texts())

    def explain(
        self,
        steering: Explanation,
        url: UrlRequest,
        maintenance: Mapping[str, MaintenancePage],
        *,
        is_operator: bool,
        domain_of: str | None = None,
    ) -> RequestExplanation:
        """Add the request to the explanation for its host. Only an operator sees configured values.

        `domain_of` is the service that serves the host as a customer's domain.
        """
        region, *others = _regions_of(steering) or [""]
        balancer = self.config.regions[region].balancer if region else None
        base = ExplainedRequest(
            method=url.head.method.decode(),
            url=f"{url.scheme}://{url.head.host.decode()}{url.head.target.decode()}",
            region=region,
            result="no_region",
            summary="This client gets no region, so no route applies.",
            notes=list(_assumptions(steering, region, others)),
        )
        if balancer is not None:
            if region not in self._tables:
                regions = self._plan.regions
                services = balancer_services(self.config, regions, self._plan.services)
                self._tables[region] = RouteTable(balancer, regions[region], services)
            table = self._tables[region]
            walk = _Walk(
                table,
                self._lines,
                url,
                steering.client,
                maintenance,
                is_operator=is_operator,
                domain_of=domain_of,
            )
            base = walk.follow(base, self._plan)
        elif region:
            summary = (
                f"The balancer of {region} isn't gslb's, so no route or guard of gslb applies."
            )
            base = replace(base, result="other_balancer", summary=summary)
        values: dict[str, Any] = {one.name: getattr(steering, one.name) for one in fields(steering)}
        return RequestExplanation(**values, request=base)


def _regions_of(steering: Explanation) -> Sequence[str]:
    """Return the regions that the client may get, the likeliest first."""
    if steering.addresses_by_leader:
        return list(steering.addresses_by_leader)
    selected = [region.name for region in steering.regions if region.selected]
    front_door = steering.answers.get(FRONT_DOOR)
    return selected or (front_door.regions[:1] if front_door else ())


def _assumptions(steering: Explanation, region: str, others: Sequence[str]) -> Iterator[str]:
    if others:
        yield f"This is for {region}. The client may also get another region, with other routes."
    network, _ = parse_client(steering.client)
    if region and network.num_addresses > 1:
        yield f"The verdicts are for {network.network_address}, the first address of {network}."


def _port(listener: Listener) -> int | None:
    return None if unix_path(listener.address) else split_host_port(listener.address)[1]


def _setting(text: str, place: ConfigPlace) -> ExplainedSetting:
    return ExplainedSetting(text, place.file, place.line)


class _LoggedIn(Request):
    """A request whose password has been accepted."""

    __slots__ = ()

    def verified_user(self) -> bytes:
        return _USER


class _Walk:
    """One request in one region. Each step adds what it finds to the explanation."""

    def __init__(
        self,
        table: RouteTable,
        lines: RouteLines,
        url: UrlRequest,
        client: str,
        maintenance: Mapping[str, MaintenancePage],
        *,
        is_operator: bool,
        domain_of: str | None,
    ) -> None:
        self._table = table
        self._lines = lines
        self._url = url
        self._maintenance = maintenance
        self._is_operator = is_operator
        self._domain_of = domain_of
        self._region = table.region.name
        self._balancer_place = lines.balancer(self._region)
        self._client = parse_client(client)[0].network_address
        head = url.head
        address = str(self._client).encode()
        host = head.host.decode()
        self._request = Request(
            head.method, domain_of or host, head.target, url.data, address, sent_host=host
        )
        for_all = table.balancer.response_headers
        self._edits_for_all = for_all.rule() if for_all else None

    # The listener

    def follow(self, found: ExplainedRequest, plan: Plan) -> ExplainedRequest:
        listener, notes = self._choose_listener()
        if listener is None:
            summary = f"{self._region} has no listener for this URL."
            return replace(found, result="no_listener", summary=summary)
        self._request.listener = listener.name
        place = self._balancer_place.below("listen", self._table.balancer.listen.index(listener))
        text = f"{listener.address} ({listener.name})" if listener.name else listener.address
        found = replace(found, listener=_setting(text, place), notes=[*found.notes, *notes])

        is_self_report = self._request.target in REGION_PATHS and not listener.pool
        if listener.redirect and not is_self_report:
            return self._redirect_to_https(found, listener, plan)
        guards = []
        if listener.requires_client_certificate:
            place = place.below("tls", "client_certificate")
            guards.append(self._certificate(place, "listener", is_trusted=True))
        if is_self_report:
            summary = f"{self._region} responds with its self-report, whatever the routes say."
            return replace(found, result="self_report", summary=summary, guards=guards)
        for rule, written in self._lines.access_rules(self._region, self._table.access):
            guards += self._lists(rule, written, "balancer")
        found = replace(found, guards=guards)
        return self._tcp(found, listener) if listener.pool else self._routed(found, listener, plan)

    def _choose_listener(self) -> tuple[Listener | None, list[str]]:
        """Return the listener for the URL, and what that assumes. Ports may be mapped on the way."""
        url, table = self._url, self._table
        public = table.public_listener
        listeners = sorted(table.balancer.listen, key=lambda one: one is not public)
        with_scheme = [
            one for one in listeners if not one.pool and one.scheme.decode() == url.scheme
        ]
        tcp = [one for one in listeners if one.pool]
        at_port = [one for one in (*with_scheme, *tcp) if _port(one) == url.port]
        if at_port:
            first, *others = at_port
            differing = [one for one in others if replace(one, address=first.address) != first]
            return first, [
                f"The listener {one.address} may give another result." for one in differing
            ]
        listener = next(iter(with_scheme), public)
        if listener is None:
            return None, []
        note = (
            f"{self._region} has no listener for {url.scheme} on port {url.port}. This assumes "
            f"that the request is passed on to {listener.address}."
        )
        return listener, [note]

    def _redirect_to_https(
        self, found: ExplainedRequest, listener: Listener, plan: Plan
    ) -> ExplainedRequest:
        request = self._request
        balancer = Balancer(self._region, self._table.routes, {})
        hosts = https_redirect.hosts_of(replace(plan, balancer=balancer))
        base = https_redirect.location(
            listener.redirect, request.sent_host, hosts, self._domain_of or ""
        )
        start = f"This listener of {self._region} only redirects to HTTPS"
        if base is None:
            summary = f"{start}, and refuses this unknown host with 421."
            return replace(found, result="refused", summary=summary, status=421)
        location = (base + request.target).decode()
        return replace(
            found,
            result="https_redirect",
            summary=f"{start}: to {location}",
            status=301 if request.method in SAFE else 308,
            location=location,
        )

    def _tcp(self, found: ExplainedRequest, listener: Listener) -> ExplainedRequest:
        if any(one.verdict == "refuses" for one in found.guards):
            summary = f"{self._region} closes the connections of this client."
            return replace(found, result="refused", summary=summary)
        summary = f"{self._region} forwards the connection to the pool {listener.pool}, unread."
        return replace(found, result="tcp", summary=summary, pools={listener.pool: 1})

    # The route and its guards

    def _routed(self, found: ExplainedRequest, listener: Listener, plan: Plan) -> ExplainedRequest:
        table, request = self._table, self._request
        route = choose_for_cors(table.router, request) or _NO_ROUTE
        is_missing = route is _NO_ROUTE or route.is_no_route
        announced = announced_request(request) if route.cors else None
        control = table.access_control
        # Browsers send a preflight without credentials, so it needs no login.
        logins = [] if announced else control.login_routes(route, request)
        guards = [*found.guards, *self._guards(route, logins, listener)]
        found = replace(
            found,
            route=None if is_missing else self._describe(route),
            # Several routes may have the same guard from their service.
            guards=list({(o.text, o.file, o.line, o.verdict): o for o in guards[::-1]}.values())[
                ::-1
            ],
        )

        has_certificate = bool(listener.client_ca)
        denial = control.refusal(route, request, self._client, has_certificate=has_certificate)
        if denial is not None:
            status = ERRORS[denial.reason][0]
            first = next((one for one in found.guards if one.verdict == "refuses"), None)
            where = f" ({first.file}:{first.line})" if first and first.file else ""
            reason = first.text if first else "the client's address is unknown"
            summary = f"{self._region} refuses it with {status}: {reason}{where}."
            return replace(found, result="refused", summary=summary, status=status)
        if announced is None and (service := self._service_of_page(route, plan)):
            summary = f"{self._region} responds with 503: {service} is in maintenance."
            return replace(found, result="maintenance", summary=summary, status=503)
        if is_missing and announced is None:
            summary = f"{self._region} responds with 404: no route matches."
            return replace(found, result="no_route", summary=summary, status=404)

        if any(isinstance(one.access.auth, BasicAuth) for one in logins):
            self._request = _LoggedIn(
                request.method,
                request.host,
                request.target,
                request.head,
                request.address,
                request.listener,
                request.sent_host,
            )
        if route.cors is not None and announced is not None:
            found = self._preflight(found, route, Cors(route.cors))
        elif isinstance(route.action, Redirect | Respond):
            found = self._fixed_response(found, route, route.action)
        else:
            found = self._forwarded(found, route, logins)
            found = replace(found, notes=[*found.notes, *self._if_lost(found.pools, route, plan)])
        required = dict.fromkeys(one.text for one in found.guards if one.verdict == "required")
        condition = f"With {' and '.join(required)}, " if required else ""
        return replace(found, summary=f"{condition}{self._region} {found.summary}")

    def _service_of_page(self, route: Route, plan: Plan) -> str:
        if not (pages := self._maintenance):
            return ""
        plan = replace(plan, balancer=Balancer(self._region, self._table.routes, {}))
        closed = closed_services(plan, pages, route, self._request)
        excepted = {name: parse_networks(pages[name].excepted) for name in closed}
        return service_of_page(closed, excepted, self._client)

    def _describe(self, route: Route) -> ExplainedSetting:
        """Describe a route with the hosts that are written in it, and not with all their aliases."""
        hosts = self._table.section(route).match.hosts
        return _setting(describe_route(replace(route, hosts=hosts)), self._place(route))

    def _place(self, route: Route) -> ConfigPlace:
        table = self._table
        return self._lines.route(self._region, table.balancer.routes, table.section(route))

    def _guards(
        self, own: Route, logins: Sequence[Route], listener: Listener
    ) -> Iterator[ExplainedGuard]:
        rules, closing = self._table.access_control.rules(own, self._request)
        for route in rules:
            if not route.access.may_refuse:
                continue
            section, (owner, path) = self._table.section(route), self._relation(route, own)
            if isinstance(section, ServiceRoute):
                place = self._lines.service(section.service)
                yield from self._lists(section.service_access.networks, place, "service")
            networks = access_rule(section.allow, section.deny)
            yield from self._lists(networks, self._place(route), owner, path)
            if route.access.requires_certificate:
                is_trusted = bool(listener.client_ca) and trusts_listener(route, self._request)
                written = self._written(route, own, "client_certificate")
                yield self._certificate(*written, is_trusted=is_trusted)
        if closing is not None and isinstance(closing.action, Respond):
            place, owner, path = self._written(closing, own, "respond")
            text = f"{closing.path_label} responds with {closing.action.status}"
            yield ExplainedGuard(text, place.file, place.line, "respond", "refuses", owner, path)
        for route in logins:
            if (auth := route.access.auth) is not None:
                if isinstance(auth, ForwardAuth):  # its query may have a secret
                    auth = replace(auth, path=auth.path.partition("?")[0])
                place, owner, path = self._written(route, own, "auth")
                text = describe_login(auth, in_detail=True)
                yield ExplainedGuard(text, place.file, place.line, "auth", "required", owner, path)

    def _relation(self, route: Route, own: Route) -> tuple[_Owner, str]:
        """Return why the guards of a route apply, and its path unless it is the request's own."""
        if route is own:
            return "route", ""
        path = folded_path(normal_path(self._request.path.decode())).rstrip("/")
        is_above = route.guards_below and path.startswith(folded_path(route.path).rstrip("/") + "/")
        return "path_above" if is_above else "other_spelling", route.path_label

    def _written(self, route: Route, own: Route, key: str) -> tuple[ConfigPlace, _Owner, str]:
        """Return the place and the owner of a route's key, which may be inherited from its service."""
        place, section = self._place(route), self._table.section(route)
        if isinstance(section, ServiceRoute):
            service = self._lines.service(section.service)
            # No route can lift its service's demand for a certificate.
            is_fixed = key == "client_certificate" and section.service_access.requires_certificate
            if is_fixed or (service.has(key) and not place.has(key)):
                place = service
                if route is own:
                    return place.below(key), "service", ""
        return place.below(key), *self._relation(route, own)

    def _lists(
        self, rule: AccessRule | None, place: ConfigPlace, owner: _Owner, path: str = ""
    ) -> Iterator[ExplainedGuard]:
        if rule is None:
            return
        parts: dict[Literal["allow", "deny"], AccessRule] = {
            "allow": AccessRule(rule.allow),
            "deny": AccessRule(None, rule.deny),
        }
        for kind, part in parts.items():
            at = place.below(kind)
            verdict: Literal["passes", "refuses"]
            verdict = "passes" if part.permits(self._client) else "refuses"
            for text in describe_networks(part):
                yield ExplainedGuard(text, at.file, at.line, kind, verdict, owner, path)

    @staticmethod
    def _certificate(
        place: ConfigPlace, owner: _Owner, path: str = "", *, is_trusted: bool
    ) -> ExplainedGuard:
        guard = partial(ExplainedGuard, file=place.file, line=place.line, owner=owner, path=path)
        if is_trusted:
            return guard("a client certificate", kind="client_certificate", verdict="required")
        text = "a client certificate, which this listener can't verify"
        return guard(text, kind="client_certificate", verdict="refuses")

    # The action. Each returns a `summary` without its subject.

    def _preflight(self, found: ExplainedRequest, route: Route, cors: Cors) -> ExplainedRequest:
        head = (cors.answer(self._request) or b"") + b"\r\n"
        if edits := preflight_edits(self._edits_for_all, route):
            head = edits.apply(head, self._variables(self._request))
        head = cors.apply(self._request, head)
        is_allowed = Request(b"", "", b"", head, b"").header(b"access-control-allow-origin")
        verdict = "allows" if is_allowed else "doesn't allow"
        return replace(
            found,
            result="preflight",
            summary=f"answers this CORS preflight itself, and {verdict} its origin.",
            status=204,
            response_headers=self._fields_of(head, [self._edits_for_all, route.response_fields]),
        )

    def _fixed_response(
        self, found: ExplainedRequest, route: Route, action: Redirect | Respond
    ) -> ExplainedRequest:
        answer = RouteActions(route, self._edits_for_all).answer
        assert answer is not None
        request = self._request
        head, body = split_message(answer.reply(request, self._url.scheme.encode(), b"\r\n"))
        if answer.edits is not None:
            head = answer.edits.apply(head, self._variables(request))
        if route.cors is not None:
            head = Cors(route.cors).apply(request, head)
        own = HeadEdits(set=action.fields) if isinstance(action, Respond) else None
        headers = self._fields_of(head, [self._edits_for_all, route.response_fields, own])
        found = replace(found, status=action.status)
        if isinstance(action, Respond):
            return replace(
                found,
                result="response",
                summary=f"responds with {action.status} itself.",
                response_headers=headers,
                body=body.decode(errors="replace") if self._is_operator or not body else REDACTED,
            )
        location = self._shown_url(Request(b"", "", b"", head, b"").header(b"location") or b"")
        return replace(
            found,
            result="redirect",
            summary=f"redirects it with {action.status} to {location}",
            response_headers=[one for one in headers if one.name != "Location"],
            location=location,
        )

    def _forwarded(
        self, found: ExplainedRequest, route: Route, logins: Sequence[Route]
    ) -> ExplainedRequest:
        actions = RouteActions(route)
        request, identity_changes = self._with_identity(route, logins)
        variables = self._variables(request)
        sent = request.head
        try:
            if actions.request is not None:
                sent = actions.request.apply(sent, request.target, variables)
        except HttpError as error:
            summary = f"responds with {error.status}: {error}."
            return replace(found, result="refused", summary=summary, status=error.status)
        target = self._shown_url(sent.split(b" ", 2)[1])

        pools = dict.fromkeys(route.pools, 1)
        if isinstance(route.action, Split) and actions.split is not None:
            pools = dict(route.action.weights)
            if route.action.key and parse_key(route.action.key).of(request) is not None:
                chosen = next(actions.split.order(request))
                pools = {chosen: pools[chosen]}
        renames = all(self._table.balancer.pools[name].auto_host_rewrite for name in pools)
        as_target = "" if target == request.target.decode() else f" as {target}"
        return replace(
            found,
            result="forwarded",
            summary=f"sends it to the pool {' or '.join(pools)}{as_target}.",
            pools=pools,
            mirror=actions.mirror_pool,
            server_target=target,
            server_host=_SERVER_NAME if renames else route.forward_host or request.sent_host,
            request_headers=[*identity_changes, *self._changes(route.request_fields, variables)],
            response_headers=list(self._response_changes(route, variables)),
        )

    def _if_lost(self, pools: Iterable[str], route: Route, plan: Plan) -> Iterator[str]:
        """Say what becomes of the request without a pool that has most of its split's weight."""
        if not isinstance(route.action, Split):
            return
        service = plan.services.get(self._domain_of or plan.service_of(self._url.name))
        if service is None:
            return  # only the region knows whether its route ties it to a service
        may_leave = may_leave_split(service, self._table.balancer.region_failover)
        for pool in pools:
            if is_depleted(route.action.weights, {pool}):
                rest = " or ".join(name for name in route.pools if name != pool)
                result = f"its requests go to {rest}, because they can't leave {self._region}"
                if may_leave and not route.stays_in_region:
                    result = (
                        "under a quarter of the split's weight is left, so its requests go to "
                        f"another region, and to {rest} only if none can take them"
                    )
                yield f"This assumes that {pool} has an available server. Otherwise {result}."

    # Header fields

    def _variables(self, request: Request) -> RequestVariables:
        has_tls = self._url.scheme == "https"
        return RequestVariables(
            request, has_tls=has_tls, request_id=_REQUEST_ID, region=self._region
        )

    def _with_identity(
        self, route: Route, logins: Sequence[Route]
    ) -> tuple[Request, list[HeaderChange]]:
        """Replace the fields that name the user."""
        auths = [one.access.auth for one in logins]
        named = {name: _IDENTITY for a in auths if isinstance(a, ForwardAuth) for name in a.headers}
        given = {name.lower() for name in named}
        removed = tuple(name for name in route.identity_fields if name.lower() not in given)
        changes = [HeaderChange("set", name, value) for name, value in named.items()]
        changes += (HeaderChange("remove", name, "") for name in removed)
        old = self._request
        if not changes:
            return old, []
        head = HeaderEdits(HeadEdits(set=tuple(named.items()), remove=removed)).apply(old.head)
        parts = old.method, old.host, old.target, head, old.address, old.listener, old.sent_host
        return type(old)(*parts), changes

    def _changes(
        self, edits: HeadEdits | None, variables: RequestVariables
    ) -> Iterator[HeaderChange]:
        if edits is None:
            return
        for name, template in edits.set:
            value = self._shown(name, HeaderTemplate(template).of(variables))
            yield HeaderChange("set" if value else "remove", name, value)
        for name, template in edits.add:
            if value := self._shown(name, HeaderTemplate(template).of(variables)):
                yield HeaderChange("add", name, value)
        yield from (HeaderChange("remove", name, "") for name in edits.remove)

    def _response_changes(
        self, route: Route, variables: RequestVariables
    ) -> Iterator[HeaderChange]:
        both = self._edits_for_all, route.response_fields
        always = set(self._changes(combined_edits(*map(for_any_status, both)), variables))
        for change in self._changes(combined_edits(*both), variables):
            yield replace(change, only_on_success=change not in always)
        if route.cors is not None:
            for change in self._fields_of(Cors(route.cors).apply(variables, _EMPTY_HEAD), ()):
                yield replace(change, action="add") if change.name == "Vary" else change

    def _fields_of(self, head: bytes, edits: Iterable[HeadEdits | None]) -> list[HeaderChange]:
        """List the fields of a response. Those that come from `edits` may have secrets."""
        configured = {name.lower() for one in edits if one for name, _ in (*one.set, *one.add)}
        changes = []
        for line in filter(None, head.split(b"\r\n")[1:]):
            spelled, _, value = line.partition(b":")
            name, value = spelled.decode(), value.strip()
            text = (
                self._shown(name, value) if name.lower() in configured else value.decode("latin-1")
            )
            changes.append(HeaderChange("set", name, text))
        return changes

    def _shown(self, name: str, value: bytes) -> str:
        """Return a configured value. An operator sees as much of it as `gslb config` shows."""
        is_hidden = value and (not self._is_operator or is_secret_field(name))
        return REDACTED if is_hidden else value.decode(errors="replace")

    def _shown_url(self, url: bytes) -> str:
        """Return a URL or a target. A query from the configuration may have a secret."""
        start, _, query = url.decode("latin-1").partition("?")
        is_own = query.encode("latin-1") in (b"", self._request.target.partition(b"?")[2])
        return url.decode("latin-1") if self._is_operator or is_own else f"{start}?{REDACTED}"
