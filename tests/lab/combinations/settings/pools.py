"""Settings of pools. They apply to all pools, and some add one whose servers fail for their promise."""

from dataclasses import replace

from tests.lab.combinations.client import Request, Visit
from tests.lab.combinations.draft import LONG, Draft
from tests.lab.combinations.kinds import STREAMED
from tests.lab.combinations.setting import UNSET, Claims, setting
from tests.lab.combinations.site import LOCAL, WWW, ServerId
from tests.lab.combinations.trial import Trial

HASHING = ("consistent_hash", "maglev", "rendezvous", "ip_hash")
BALANCING = ("round_robin", "least_connections", "random", "power_of_two", "peak_ewma", "resource")
CHECK = {"type": "tcp", "interval": "2s", "timeout": LONG, "rise": 1, "fall": 1}
ONCE = {"interval": "1h"}  # checks would take more CPU time than all requests


def _local(pool: str, action: str = "") -> Request:
    return Request(pool, f"/{pool}", pool, LOCAL, action=action)


def _server_of(trial: Trial, user: int) -> str | None:
    """Return the server of the pool `web` that a user gets. Each has its own key for every algorithm."""
    visit = trial.send(Request(f"user {user}", "/unsplit", client=f"127.1.{10 + user % 80}.2"))
    return visit.server and visit.server.name


# Connections to servers


@setting("address", "name", "unix", is_fixed=True)
def server_address(draft: Draft, value: str) -> None:
    draft.server_host = {"address": "127.0.0.1", "name": "localhost", "unix": None}[value]


@server_address.promise
def the_servers_are_reached(trial: Trial, value: str) -> Claims:
    for visit, arrival in trial.arrivals():
        yield visit, arrival.connection.is_unix, value == "unix"


@setting(UNSET, "mutual", "sni", "unverified")
def pool_tls(draft: Draft, value: str) -> None:
    site = draft.site
    verified = {"ca": site.authority.file, "server_name": WWW}
    draft.pool["tls"] = {
        "sni": verified | {"sni_from_host": True},
        "unverified": {"verify": False},
        "mutual": verified | site.of_all.pair,
    }[value]


@pool_tls.promise
def servers_get_tls(trial: Trial, value: str) -> Claims:
    for visit, arrival in trial.arrivals():
        connection = arrival.connection
        yield visit, (connection.has_tls, connection.has_certificate), (True, value == "mutual")
        host = arrival.fields["host"].partition(":")[0]
        if value == "sni" and not host[0].isdigit():
            yield visit, connection.sni, host


@setting(is_fixed=True)
def pool_http2(draft: Draft, value: str) -> None:
    draft.pool["http2"] = True


@pool_http2.promise
def servers_get_http2(trial: Trial, value: str) -> Claims:
    for visit, arrival in trial.arrivals():
        yield visit, arrival.connection.is_http2, "upgrade" not in visit.request.fields


@setting(UNSET, "v1", "v2")
def pool_proxy_protocol(draft: Draft, value: str) -> None:
    draft.pool["proxy_protocol"] = value


@pool_proxy_protocol.promise
def the_header_has_the_client(trial: Trial, value: str) -> Claims:
    for visit, arrival in trial.arrivals():
        yield visit, arrival.connection.proxied, (value, visit.request.client)


@setting()
def no_keepalive(draft: Draft, value: str) -> None:
    draft.pool["connections"] = {
        "idle": 0,
        "idle_timeout": "1h",
        "server_idle_timeout": "2h",
        "lifetime": "2h",
    }


@no_keepalive.promise
def no_connection_is_reused(trial: Trial, value: str) -> Claims:
    [arrival] = trial.send(_local("plain")).arrivals
    trial.wait(lambda: arrival.connection.is_closed, "the end of the connection")
    yield (
        "the next connection",
        trial.send(_local("plain")).arrivals[0].connection is arrival.connection,
        False,
    )


@setting("pool", "route")
def unbuffered(draft: Draft, value: str) -> None:
    if value == "route":
        draft.pool["buffer"] = True  # the route overrides it
        draft.route["buffer"] = False
    else:
        draft.pool["buffer"] = False


@unbuffered.promise
def bodies_are_streamed(trial: Trial, value: str) -> Claims:
    visit = trial.send(STREAMED)
    yield visit, visit.status, 200


# The choice of a server


@setting(*BALANCING, *HASHING)
def algorithm(draft: Draft, value: str) -> None:
    bounded = {"key": "header:x-user", "balance_factor": 4}
    options = {
        "consistent_hash": bounded,
        "rendezvous": bounded,
        "maglev": bounded | {"table_size": 251},
        "resource": {"memory_factor": 0.5},
    }
    draft.pool["algorithm"] = {value: options.get(value, {})}


@algorithm.promise
def requests_are_spread(trial: Trial, value: str) -> Claims:
    servers = trial.collect(lambda user: _server_of(trial, user), 2)
    yield servers, servers <= set("abcd"), True
    if value in HASHING:
        yield "the servers of one key", len({_server_of(trial, 0) for _ in range(6)}), 1


@setting(UNSET, "cookie", "learned:sid", "header:x-session")
def sticky(draft: Draft, value: str) -> None:
    keys = {"by": value, "ttl": "1h", "failback": "never", "forward": True}
    if value == "cookie":
        keys |= {"same_site": "Strict", "domain": "example.com"}
        draft.pools["web"]["sticky"] = keys | {"name": "server"}
    draft.pool["sticky"] = keys


@sticky.promise
def a_session_keeps_its_server(trial: Trial, value: str) -> Claims:
    # Another worker may not know a new key yet, so the whole session uses one connection.
    node = trial.home
    login = Request("login", "/unsplit", action="login", fields={"x-session": "1"}, node=node)
    later = [replace(login, name=f"later {number}", action="") for number in range(6)]
    first, *others = trial.send_in_session(login, *later)
    for visit in others:
        yield visit, (visit.status, visit.server), (200, first.server)


@setting()
def backup(draft: Draft, value: str) -> None:
    draft.pools["web"]["servers"]["d"]["priority"] = 1


@backup.promise
def the_backup_gets_nothing(trial: Trial, value: str) -> Claims:
    for visit, arrival in trial.arrivals():
        yield visit, arrival.server[1:] == ("web", "d"), False


@setting()
def queue(draft: Draft, value: str) -> None:
    draft.pool["queue"] = {"size": 100, "timeout": LONG}
    draft.server["max_connections"] = 50
    draft.add_local_pool("narrow")
    draft.pools["narrow"]["servers"]["a"]["max_connections"] = 1


@queue.promise
def a_request_waits_for_the_server(trial: Trial, value: str) -> Claims:
    with trial.holding(_local("narrow")):
        waiting = trial.begin(_local("narrow"))
        trial.wait(lambda: trial.nodes.metric("eu", "gslb_http_queue_waiting") == 1, "a queue")
    yield waiting.result(), waiting.result().status, 200


@setting("all", "none")
def stream_slots(draft: Draft, value: str) -> None:
    draft.pool["stream_slots"] = value
    draft.add_local_pool("streams")
    draft.pools["streams"]["servers"]["a"]["max_connections"] = 2
    draft.add_local_pool("inference", stream_slots="whole_pool")
    draft.pools["inference"]["servers"]["a"]["max_connections"] = 2


@stream_slots.promise
def only_streams_with_slots_are_limited(trial: Trial, value: str) -> Claims:
    for pool, status in {"streams": 503 if value == "all" else 200, "inference": 200}.items():
        events = replace(_local(pool, "events"), fields={"accept": "text/event-stream"})
        with trial.holding(events):
            second = trial.send(events)
        yield second, second.status, status


# Servers that fail


@setting("tcp", "http", "none")
def health(draft: Draft, value: str) -> None:
    check = CHECK | ONCE | {"type": value, "initial": "unknown"}
    draft.pool["health"] = "none" if value == "none" else check
    draft.add_pool("checked", ("a", "dead"))


@health.promise
def checks_find_a_dead_server(trial: Trial, value: str) -> Claims:
    is_up = trial.nodes.metric("eu", "gslb_server_up", pool="checked", server="dead")
    yield "the dead server", is_up, value == "none"


@setting()
def dead_server(draft: Draft, value: str) -> None:
    draft.pools["web"]["servers"]["dead"] = {"weight": 5}


@dead_server.promise
def no_client_notices_it(trial: Trial, value: str) -> Claims:
    for user in range(8):
        yield f"user {user}", _server_of(trial, user) is None, False


@setting(UNSET, "connect", "all")
def retries(draft: Draft, value: str) -> None:
    reasons = ["connect", "reset", "timeout", 429, 500]
    everything = {"attempts": 3, "on": reasons, "per_try": LONG, "budget": "50%", "backoff": "50ms"}
    everything["non_idempotent"] = True
    draft.pool["retries"] = everything if value == "all" else {"on": ["connect"]}
    draft.add_local_pool("retried", "ab")
    # Without buffering, a body could be sent again only if it happened to arrive with its head.
    draft.local_routes["retried"]["buffer"] = True
    # `restart_timeout` continues the retries of a refused connection, and shares their rows.
    draft.pool["restart_timeout"] = "1s"
    draft.add_local_pool("restarting", ("late",), health="none", restart_timeout=LONG)


@retries.promise
def a_request_waits_for_a_restart(trial: Trial, value: str) -> Claims:
    def is_waiting() -> bool:
        return trial.nodes.metric("eu", "gslb_http_queue_waiting", pool="restarting") > 0

    sent = trial.begin(_local("restarting"), method="POST", body=b"once")
    trial.wait(lambda: sent.done() or is_waiting(), "a request that waits")
    trial.start_server(ServerId("eu", "restarting", "late"))
    visit = sent.result()
    yield visit, (visit.status, len(visit.arrivals)), (200, 1)


@retries.promise
def a_failed_get_is_repeated_or_not(trial: Trial, value: str) -> Claims:
    for action, status in {"reset-once": 502, "fail-once": 500}.items():
        visit = trial.send(_local("retried", action))
        yield (
            visit,
            (visit.status, len(visit.arrivals)),
            (200, 2) if value == "all" else (status, 1),
        )
    post = trial.send(_local("retried", "fail-once"), method="POST", body=b"once")
    yield post, (post.status, len(post.arrivals)), (500, 1)
    post = trial.send(_local("retried", "429"), method="POST", body=b"declined")
    yield post, (post.status, len(post.arrivals)), (429, 3 if value == "all" else 1)


@setting()
def breaker(draft: Draft, value: str) -> None:
    keys = {"failures": 2, "window": "1h", "error_rate": "90%", "max_open": "50%"}
    recovery = {"open_for": "500ms", "half_open_probes": 1, "half_open_successes": 1, "ramp": "1s"}
    draft.pool["breaker"] = keys | recovery
    draft.add_local_pool(
        "guarded", "ab", breaker=keys | {"open_for": "1h"}, algorithm="round_robin"
    )


@breaker.promise
def a_failing_server_gets_no_requests(trial: Trial, value: str) -> Claims:
    def send() -> Visit:
        return trial.send(_local("guarded", "fail-at-b"))

    def has_opened() -> bool:
        send()
        return trial.nodes.metric("eu", "gslb_breaker_state", pool="guarded", state="open") == 1

    trial.wait(has_opened, "an open breaker")
    trial.nodes.wait_for_workers()
    for visit in (send() for _ in range(6)):
        yield visit, [arrival.server.name for arrival in visit.arrivals], ["a"]


@setting()
def panic(draft: Draft, value: str) -> None:
    draft.pool |= {"panic_threshold": "30%", "panic": "all"}
    draft.add_local_pool("panicking", ("a", "dead"), health=CHECK | ONCE, panic_threshold="80%")


@panic.promise
def a_pool_in_panic_still_serves(trial: Trial, value: str) -> Claims:
    yield "the panic", trial.nodes.metric("eu", "gslb_pool_panic", pool="panicking"), 1
    for visit in (trial.send(_local("panicking")) for _ in range(4)):
        yield visit, visit.status, 200


@setting(is_fixed=True)  # all servers of a pool that a reload adds would start slowly
def slow_start(draft: Draft, value: str) -> None:
    draft.pool["slow_start"] = {"window": "5s"}
    keys = {"slow_start": {"window": "1d"}, "health": CHECK}
    draft.add_local_pool("warming", ("a", "late"), **keys)


@slow_start.promise
def a_recovered_server_gets_few_requests(trial: Trial, value: str) -> Claims:
    late = ServerId("eu", "warming", "late")
    trial.start_server(late)
    trial.nodes.wait_for_server(late, "up")
    servers = [trial.send(_local("warming")).server for _ in range(12)]
    yield f"its {servers.count(late)} of 12 requests", servers.count(late) <= 4, True


@setting()
def close_on_down(draft: Draft, value: str) -> None:
    draft.pool["close_on_down"] = True
    draft.add_local_pool("closing", "ab", health=CHECK)
    # `role` implies this setting, and shares its rows.
    check = CHECK | {"type": "http", "path": "/primary?do=fail-at-standby"}
    unset = dict.fromkeys(("panic", "panic_threshold", "close_on_down"))
    draft.add_local_pool("writes", ("standby", "a"), role="primary", health=check, **unset)


@close_on_down.promise
def only_the_primary_gets_requests(trial: Trial, value: str) -> Claims:
    for visit in (trial.send(_local("writes")) for _ in range(4)):
        yield visit, [arrival.server.name for arrival in visit.arrivals], ["a"]


@close_on_down.promise
def requests_end_with_their_server(trial: Trial, value: str) -> Claims:
    with trial.holding(replace(_local("closing"), method="POST")) as held:
        trial.stop_server(held.arrival.server)
        visit = held.visit.result()
    yield visit, visit.status, 502
