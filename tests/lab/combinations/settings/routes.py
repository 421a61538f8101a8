"""Settings of routes. Most apply to all routes that lead to a pool."""

from base64 import b64encode
from urllib.parse import urlsplit

from tests.lab.combinations.client import CLIENT, Request
from tests.lab.combinations.draft import CLIENT_NETWORKS, LONG, Draft, Keys
from tests.lab.combinations.servers import TEXT
from tests.lab.combinations.setting import UNSET, Claims, setting
from tests.lab.combinations.site import EDGE, ERROR_PAGE, LOCAL, LOGIN, UNKNOWN
from tests.lab.combinations.trial import Trial

ENTRIES = ("eu", EDGE)
ORIGIN = "https://app.example.org"
STRANGER = "127.2.0.2"  # outside CLIENT_NETWORKS
REWRITES: dict[str, tuple[Keys, str]] = {  # and what becomes of /app/%61/x
    "prefix": ({"prefix": "/"}, "/%61/x"),
    "regex": ({"regex": "/[a-z]+/.*/(.*)", "substitute": "/new/\\1"}, "/new/x"),
    "normalize": ({"normalize": True}, "/app/a/x"),
}


def _place(draft: Draft, value: str) -> Keys:
    """Return the keys of the place that a value names, for what can be written in several."""
    return {"route": draft.route, "pool": draft.pool, "balancer": draft.balancer}[value]


# Matching


@setting("listed", "any")
def hosts(draft: Draft, value: str) -> None:
    if value == "any":
        draft.hosts = None


@hosts.promise
def only_these_hosts_match(trial: Trial, value: str) -> Claims:
    visit = trial.send(Request("unknown host", host=UNKNOWN))
    yield visit, visit.status, 200 if value == "any" else 404


@setting()
def match_request(draft: Draft, value: str) -> None:
    texts = {"a": {"exact": "1"}, "b": {"prefix": "1"}, "c": {"regex": "[0-9]+"}}
    query = {"do": {"exact": "match"}, "id": {"regex": "[0-9]+"}, "hints": {"prefix": "1"}}
    match = {
        "path": {"regex": "/picky/.*"},
        "method": "PUT",
        "headers": texts | {"d": {"present": True}},
        "query": query | {"other": {"present": False}},
    }
    draft.routes["picky"] = {"match": match, "pool": "web", "rewrite": {"path": "/index"}}


@match_request.promise
def all_conditions_must_hold(trial: Trial, value: str) -> Claims:
    fields = dict.fromkeys("abcd", "1")
    request = Request(
        "picky", "/picky", method="PUT", action="match", fields=fields, wants_hints=True
    )
    for node in ENTRIES:
        visit = trial.send(request, node=node)
        yield visit, [arrival.path for arrival in visit.arrivals], ["/index"]
        for other in ({"method": "GET"}, {"action": "other"}, {"fields": fields | {"c": "x"}}):
            visit = trial.send(request, node=node, pool=None, **other)
            yield visit, visit.status, 404


@setting()
def match_listener(draft: Draft, value: str) -> None:
    draft.routes["office"] = {"match": {"listener": "main"}, "pool": "web"}


@match_listener.promise
def the_route_is_private_and_stays(trial: Trial, value: str) -> Claims:
    visit = trial.send(Request("at its listener", "/office"))
    yield visit, visit.region, "eu"
    for where in ({"node": EDGE}, {"listener": "hop"}):
        visit = trial.send(Request("at another listener", "/office", pool=None), **where)
        yield visit, visit.status, 404


@setting()
def match_client(draft: Draft, value: str) -> None:
    draft.routes["near"] = {"match": {"client": CLIENT_NETWORKS}, "pool": "web"}
    draft.routes["far"] = {"match": {"client": [STRANGER]}, "pool": "web"}


@match_client.promise
def only_these_clients_match(trial: Trial, value: str) -> Claims:
    for node in ENTRIES:
        visit = trial.send(Request("from its networks", "/near"), node=node)
        yield visit, visit.status, 200
        visit = trial.send(Request("from elsewhere", "/far", pool=None), node=node)
        yield visit, visit.status, 404


# Actions


@setting(UNSET, "weight", "key")
def split(draft: Draft, value: str) -> None:
    draft.add_pool("beta")
    by = "header:x-user" if value == "key" else "request"
    draft.web_route = {"pools": {"web": 1, "beta": 1}, "by": by}


@split.promise
def both_pools_get_requests(trial: Trial, value: str) -> Claims:
    def pool_of(user: int) -> str | None:
        server = trial.send(Request(f"user {user}")).server
        return server and server.pool

    yield "the pools", trial.collect(pool_of, 2), {"web", "beta"}
    if value == "key":
        yield "the pools of one user", len({pool_of(0) for _ in range(8)}), 1


@setting()
def mirror(draft: Draft, value: str) -> None:
    draft.add_pool("mirror", http2=None, proxy_protocol=None)
    draft.route["mirror"] = {"pool": "mirror", "percent": 100}


@mirror.promise
def the_mirror_gets_a_copy(trial: Trial, value: str) -> Claims:
    visit = trial.send(Request("mirrored"))
    trial.wait(lambda: len(visit.all_arrivals) > 1, "a copy")
    yield visit, len(visit.all_arrivals) - len(visit.arrivals), 1


@setting()
def own_responses(draft: Draft, value: str) -> None:
    respond = {"status": 418, "body": "tea", "content_type": "text/x-tea"}
    draft.routes["fixed"] = {"respond": respond | {"headers": {"x-client": "{client}"}}}
    draft.routes["moved"] = {"redirect": {"prefix": "/app/", "status": 308}}
    draft.routes["away"] = {"redirect": {"to": "https://example.net{path}"}}


@own_responses.promise
def the_route_answers_itself(trial: Trial, value: str) -> Claims:
    for node in ENTRIES:
        for body in (b"", TEXT[:20_000]):
            request = Request("own", pool=None, method="POST", body=body, node=node)
            fixed = trial.send(request, path="/fixed")
            seen = fixed.status, fixed.body, fixed.fields.get("x-client")
            yield fixed, seen, (418, b"tea", CLIENT)
        moved = trial.send(request, path="/moved")
        yield moved, (moved.status, urlsplit(moved.fields["location"]).path), (308, "/app/x")
        away = trial.send(request, path="/away")
        yield away, away.fields.get("location"), "https://example.net/away/x"


# Changes of requests and responses


@setting(UNSET, *REWRITES)
def rewrite(draft: Draft, value: str) -> None:
    draft.route["rewrite"] = REWRITES[value][0]


@rewrite.promise
def the_path_is_rewritten_once(trial: Trial, value: str) -> Claims:
    for node in ENTRIES:
        visit = trial.send(Request("rewritten", "/app/%61", node=node))
        yield visit, [arrival.path for arrival in visit.arrivals], [REWRITES[value][1]]
    for visit in trial.served("redirect"):
        path = urlsplit(visit.fields["location"]).path
        yield visit, path, "/app/login" if value == "prefix" else "/login"


@setting("client", "route", "auto")
def server_sees_host(draft: Draft, value: str) -> None:
    if value == "route":
        draft.route["host"] = "app.example.org"
    elif value == "auto":
        draft.pool["auto_host_rewrite"] = True


@server_sees_host.promise
def the_server_gets_that_host(trial: Trial, value: str) -> Claims:
    own = trial.draft.server_host or "localhost"
    for visit, arrival in trial.arrivals():
        expected = {"client": visit.host_at(arrival), "route": "app.example.org", "auto": own}[
            value
        ]
        yield visit, arrival.fields["host"].partition(":")[0], expected.partition(":")[0]


@server_sees_host.promise
def redirects_keep_the_client_at_its_host(trial: Trial, value: str) -> Claims:
    for visit in trial.served("redirect"):
        host = urlsplit(visit.fields["location"]).netloc
        yield visit, host or visit.request.host, visit.request.host


def _edits(name: str, removed: str) -> Keys:
    return {"set": {name: "{client} {scheme}"}, "add": {f"{name}-more": "1"}, "remove": [removed]}


def _edited(fields: dict[str, str], name: str, removed: str) -> list[str | None]:
    return [fields.get(name), fields.get(f"{name}-more"), fields.get(removed)]


@setting()
def request_headers(draft: Draft, value: str) -> None:
    draft.route["request_headers"] = _edits("x-in", "x-secret")


@request_headers.promise
def requests_are_edited_once(trial: Trial, value: str) -> Claims:
    for visit, arrival in trial.arrivals():
        expected = [f"{visit.request.client} {visit.scheme}", "1", None]
        yield visit, _edited(arrival.fields, "x-in", "x-secret"), expected


@setting(UNSET, "route", "balancer")
def response_headers(draft: Draft, value: str) -> None:
    _place(draft, value)["response_headers"] = _edits("x-out", "x-powered-by") | {"when": "always"}
    names = {"methods": ["PUT"], "headers": ["x-in"], "expose_headers": ["x-out"]}
    draft.route["cors"] = {"origins": [ORIGIN], "credentials": True, "max_age": "1m", **names}


@response_headers.promise
def responses_are_edited_once(trial: Trial, value: str) -> Claims:
    for visit in trial.served() + trial.ends("timeout"):
        expected = [f"{visit.request.client} {visit.scheme}", "1", None]
        yield visit, _edited(visit.fields, "x-out", "x-powered-by"), expected


@response_headers.promise
def another_site_may_read_the_responses(trial: Trial, value: str) -> Claims:
    fields = {"origin": ORIGIN, "access-control-request-method": "PUT"}
    for node in ENTRIES:
        request = Request("from another site", fields=fields, node=node)
        preflight = trial.send(request, method="OPTIONS", pool=None)
        yield preflight, preflight.fields.get("access-control-allow-methods"), "PUT"
        for visit in (preflight, trial.send(request)):
            yield visit, visit.fields.get("access-control-allow-origin"), ORIGIN


@setting()
def compression(draft: Draft, value: str) -> None:
    draft.route["compression"] = {"types": ["text/plain"], "min_size": 100, "level": 1}


@compression.promise
def whole_responses_are_compressed(trial: Trial, value: str) -> Claims:
    for name, coding in {"gzip": "gzip", "zstd": "zstd", "range": None, "get": None}.items():
        for visit in trial.served(name):
            yield visit, visit.fields.get("content-encoding"), coding


@setting()
def error_pages(draft: Draft, value: str) -> None:
    draft.balancer["error_pages"] = dict.fromkeys((404, 502, 503), "error.html")
    draft.route["error_pages"] = {504: "error.html"}


@error_pages.promise
def only_errors_of_gslb_get_the_page(trial: Trial, value: str) -> Claims:
    for visit in trial.ends("no route", "timeout", "reset", "500"):
        yield visit, visit.body == ERROR_PAGE, visit.request.name != "500"


# Access and limits


@setting(UNSET, "route-deny", "route-allow", "balancer-allow")
def access(draft: Draft, value: str) -> None:
    place, key = value.split("-")
    _place(draft, place)[key] = [STRANGER if key == "deny" else CLIENT_NETWORKS]


@access.promise
def strangers_reach_no_server(trial: Trial, value: str) -> Claims:
    for node in ENTRIES:
        for path in ("/app", "/down"):
            visit = trial.send(Request("stranger", path, pool=None, client=STRANGER, node=node))
            yield visit, visit.status, 403


@setting()
def auth(draft: Draft, value: str) -> None:
    """The servers answer the subrequest with 200, and no visit counts it, since it has no `id`."""
    draft.add_pool("sso", proxy_protocol=None)
    sign_on = {"pool": "sso", "path": "/check", "headers": ["x-login"], "sign_in": "/app/login"}
    sign_on["allow_anonymous"] = True  # these servers admit everybody
    sign_on["subrequest_headers"] = {"x-original-url": "{scheme}://{host}{target}"}
    password = {"file": draft.site.folder / "htpasswd"}
    draft.every_route["auth"] = "none"
    draft.routes["member"] = {"pool": "web", "auth": {"forward": sign_on}}
    draft.routes["private"] = {"pool": "web", "auth": {"basic": password}}


@auth.promise
def only_logins_reach_a_server(trial: Trial, value: str) -> Claims:
    login = {"authorization": f"Basic {b64encode(LOGIN).decode()}"}
    for node in ENTRIES:
        for body in (b"", TEXT[:20_000]):
            request = Request("login", "/private", method="POST", body=body, node=node)
            visit = trial.send(request, pool=None)
            yield visit, visit.status, 401
            visit = trial.send(request, fields=login)
            yield visit, visit.status, 200
            visit = trial.send(request, path="/member", fields={"x-login": "forged"})
            yield visit, [arrival.fields.get("x-login") for arrival in visit.arrivals], [None]


@setting(UNSET, "route", "pool", "balancer")
def max_body_size(draft: Draft, value: str) -> None:
    _place(draft, value)["max_body_size"] = "100KiB"


@max_body_size.promise
def larger_bodies_are_refused(trial: Trial, value: str) -> Claims:
    request = Request("too large", pool=None, method="POST", body=TEXT[:110_000])
    for node in ENTRIES:
        for is_chunked in (False, True):
            visit = trial.send(request, node=node, is_chunked=is_chunked)
            yield visit, visit.status, 413


@setting(UNSET, "route", "pool")
def timeouts(draft: Draft, value: str) -> None:
    keys = dict.fromkeys(("connect", "first_byte", "slow", "idle", "tunnel", "total"), LONG)
    _place(draft, value)["timeouts"] = keys
    brief = {"timeouts": keys | {"total": "300ms"}}
    draft.add_pool("brief", **(brief if value == "pool" else {}))
    draft.routes["brief"] = {"pool": "brief", **(brief if value == "route" else {})}


@timeouts.promise
def the_total_time_is_limited(trial: Trial, value: str) -> Claims:
    for node in ENTRIES:
        visit = trial.send(Request("too slow", "/brief", "brief", action="hang", node=node))
        yield visit, (visit.status, visit.fields.get("x-gslb-error")), (504, "total_timeout")


@setting(UNSET, "token_bucket", "sliding_window", "shared")
def rate_limit(draft: Draft, value: str) -> None:
    how = {"scope": value} if value == "shared" else {"algorithm": value}
    draft.balancer["limits"] |= {
        "wide": {"rate": "5000/s", "key": "client_ip", "apply": "all", **how},
        "narrow": {"rate": "3/h", "key": "header:x-user", **how},
    }
    if value != "sliding_window":
        draft.balancer["limits"]["narrow"]["burst"] = 3
    draft.routes["login"] = {"pool": "web", "limits": ["narrow"]}


@rate_limit.promise
def only_the_burst_is_admitted(trial: Trial, value: str) -> Claims:
    statuses = [trial.send(Request("limited", "/login")).status for _ in range(6)]
    # A window ends with each hour, and then admits a little more.
    yield statuses, (statuses[:3], statuses.count(429) >= 2), ([200] * 3, True)


@setting(UNSET, "route", "pool")
def concurrency_limit(draft: Draft, value: str) -> None:
    draft.balancer["limits"] |= {"many": {"concurrency": 100}, "one": {"concurrency": 1}}
    (draft.pool if value == "pool" else draft.every_route)["limits"].append("many")
    draft.add_local_pool("single")
    (draft.pools if value == "pool" else draft.local_routes)["single"]["limits"] = ["one"]


@concurrency_limit.promise
def a_second_request_is_refused(trial: Trial, value: str) -> Claims:
    request = Request("concurrent", "/single", "single", LOCAL)
    with trial.holding(request):
        visit = trial.send(request, pool=None)
    yield visit, visit.fields.get("x-gslb-error"), "concurrency_limited"
