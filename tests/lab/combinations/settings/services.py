"""Settings that decide which region serves a request, and drains."""

import itertools
import time
from concurrent.futures import Future

from tests.lab.combinations.client import Request, Visit
from tests.lab.combinations.draft import LONG, OUTAGE_S, Draft
from tests.lab.combinations.setting import UNSET, Claims, Row, setting
from tests.lab.combinations.site import ADDRESSES, EDGE, FLAKY, REGIONS, WWW
from tests.lab.combinations.trial import Trial

FENCED = "127.1.2.2"
NETWORKS = 10  # of the clients that send at once in an outage


def _at_eu(trial: Trial, *names: str) -> list[Visit]:
    """Return how these kinds of request have ended that began at eu."""
    return [visit for visit in trial.ends(*names) if visit.entry == "eu"]


def _keeps_its_tls(trial: Trial) -> bool:
    """Whether a client may be redirected to a region's URL: never from HTTPS to HTTP."""
    return "tls" not in trial.draft.listeners["main"] or "tls" in trial.draft.hop


@setting("proxy", "auto", "redirect", is_fixed=True)
def frontdoor(draft: Draft, value: str) -> None:
    draft.frontdoor["mode"] = value


@frontdoor.promise
def the_mode_decides_who_is_redirected(trial: Trial, value: str) -> Claims:
    for visit in trial.visits:
        name = visit.request.name
        if name in {"get", "page"} and visit.request.node == EDGE:
            is_safe = _keeps_its_tls(trial)
            is_redirected = value == "redirect" or (value == "auto" and name == "page" and is_safe)
            yield visit, visit.status, 302 if is_redirected else 200


@setting("failover", "nearest", "weighted", "limit")
def steering(draft: Draft, value: str) -> None:
    draft.service["steering"] += {
        "weighted": [{"weighted": {"weights": {"eu": 1, "us": 1}}}],
        "limit": ["failover", {"limit": {"regions": 2}}],
    }.get(value, [value])
    draft.service.setdefault("failback", "immediate")


@steering.promise
def dns_answers_with_the_best_regions(trial: Trial, value: str) -> Claims:
    regions = ["us"] if trial.row["drain"] == "region" else REGIONS
    usable = [ADDRESSES[region] for region in regions]
    answer = trial.resolver.addresses(WWW, subnet="198.51.100.0")
    if value == "limit":
        yield WWW, answer, set(usable)
    elif value == "failover":
        yield WWW, answer, {usable[0]}
    else:
        yield answer, len(answer) == 1 and answer <= set(usable), True


@setting()
def fence(draft: Draft, value: str) -> None:
    draft.cluster["geo"] = {"database": None, "corrections": {"127.1.2.0/24": {"country": "DE"}}}
    draft.service["steering"].insert(0, {"fence": {"countries": {"DE": ["eu"]}}})


@fence.promise
def fenced_clients_never_leave(trial: Trial, value: str) -> Claims:
    yield "DNS", trial.resolver.addresses(WWW, subnet="127.1.2.0"), {ADDRESSES["eu"]}
    for node in ("eu", EDGE):
        request = Request("fenced", client=FENCED, node=node)
        visit = trial.send(request)
        yield visit, visit.region, "eu"
        visit = trial.send(request, path="/down", pool=None)
        yield visit, visit.status in {502, 503}, True
        visit = trial.send(request, path="/faulty", pool="faulty", action="fail-at-eu")
        yield visit, visit.status, 500


@setting()
def service_check(draft: Draft, value: str) -> None:
    check = {"type": "http", "path": "/app/check?id=check", "interval": "1h", "timeout": LONG}
    draft.services[WWW]["check"] = check


@service_check.promise
def checks_reach_the_servers(trial: Trial, value: str) -> Claims:
    trial.wait(lambda: any(one.server.region == "us" for one in trial.checks), "a check")
    yield "the pools", {one.server.pool for one in trial.checks} <= {"web", "beta", "mirror"}, True


@setting("proxy", "redirect", "refuse")
def region_failover(draft: Draft, value: str) -> None:
    draft.balancer["region_failover"] = value


@region_failover.promise
def another_region_replaces_a_dead_pool(trial: Trial, value: str) -> Claims:
    for visit in _at_eu(trial, "down", "down post", "down websocket", "down alias", "down twin"):
        if value == "refuse":
            yield visit, visit.status in {502, 503}, True
        else:
            yield visit, [arrival.server.region for arrival in visit.arrivals], ["us"]
        # Some of the others are always forwarded, because a redirect would break them.
        if visit.request.name == "down":
            is_redirected = value == "redirect" and _keeps_its_tls(trial)
            yield visit, visit.request.node, "us" if is_redirected else "eu"


@region_failover.promise
def so_it_does_behind_the_front_door(trial: Trial, value: str) -> Claims:
    for visit in trial.ends("down", "down post", "down alias"):
        if visit.entry == EDGE:
            yield visit, visit.status in ({200, 502, 503} if value == "refuse" else {200}), True


@region_failover.promise
def a_host_without_a_service_stays(trial: Trial, value: str) -> Claims:
    for visit in _at_eu(trial, "wiki"):
        yield visit, visit.region, "eu"
    for visit in _at_eu(trial, "blog"):
        yield visit, (visit.status in {502, 503}, len(visit.arrivals)), (True, 0)


@setting(UNSET, "region", "server")
def drain(draft: Draft, value: str) -> None:
    """`gslb drain` follows the change of the configuration."""


@drain.promise
def the_target_gets_no_new_clients(trial: Trial, value: str) -> Claims:
    for visit in trial.served("get", "post", "alias", "twin", "api"):
        if value == "server":
            yield visit, visit.server == ("eu", "web", "c"), False
        else:
            yield visit, visit.region, trial.home if visit.entry == "eu" else "us"


@setting()
def no_region_retry(draft: Draft, value: str) -> None:
    draft.route["region_retry"] = False


@no_region_retry.promise
def no_request_is_copied(trial: Trial, value: str) -> Claims:
    for visit in trial.served("500"):
        yield visit, len({arrival.server.region for arrival in visit.arrivals}), 1


@setting("outage", "off", "always")
def spillover(draft: Draft, value: str) -> None:
    draft.service["spillover"] = value


def can_spill_over(row: Row) -> bool:
    return row["region_failover"] == "proxy" and row["drain"] != "region"


def _flaky(trial: Trial, method: str, network: int) -> Future[Visit]:
    """Begin a request that fails in the region that gets it, and works in the other one."""
    node = trial.home
    request = Request("flaky", "/flaky", "flaky", FLAKY, method, f"fail-at-{node}", node=node)
    return trial.begin(request, client=f"127.1.{100 + network}.2")


@spillover.promise
def only_always_retries_a_get_elsewhere(trial: Trial, value: str) -> Claims:
    is_retried = value == "always" and trial.row["no_region_retry"] == UNSET
    visit = _flaky(trial, "GET", 0).result()
    yield visit, visit.status, 200 if is_retried and can_spill_over(trial.row) else 500


@spillover.promise
def an_outage_moves_clients_unless_it_is_off(trial: Trial, value: str) -> Claims:
    networks = itertools.cycle(range(4 * NETWORKS))

    def moves_clients() -> bool:
        visits = [_flaky(trial, "POST", next(networks)) for _ in range(NETWORKS)]
        return 200 in {visit.result().status for visit in visits}

    if value != "off" and can_spill_over(trial.row):
        trial.wait(moves_clients, "clients that move")
        yield (
            "the last requests",
            "us" in {visit.region for visit in trial.visits[-NETWORKS:]},
            True,
        )
        return
    if can_spill_over(trial.row):
        # A busy machine may need longer to move clients. That can hide a fault, but not fail a row.
        end = time.monotonic() + 3 * OUTAGE_S
        trial.wait(lambda: moves_clients() or time.monotonic() > end, "the end of the outage")
    yield "clients that move", moves_clients(), False
