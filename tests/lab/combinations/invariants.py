"""What is true in every row. Each function yields claims, as a promise does."""

import contextlib
import re
from collections import Counter
from collections.abc import Callable

from tests.lab.combinations.client import FRAME, Visit
from tests.lab.combinations.kinds import KINDS
from tests.lab.combinations.servers import digest
from tests.lab.combinations.setting import UNSET, Claims
from tests.lab.combinations.site import ADDRESSES, EDGE, WWW
from tests.lab.combinations.trial import Trial

ERROR = re.compile(r'Traceback|Warning: | (ERROR|CRITICAL) |"level": ?"(error|critical)"')
API_PATHS = (
    *("status", "cluster", "cluster/servers", "alerts", "answers", "events", "nodes", "overrides"),
    *("regions/eu", "rollout", "scaling", "servers", "services", "summary", "timeline"),
    *(f"clients?service={WWW}", "drain-cost?target=eu", f"explain?name={WWW}&client=10.1.2.3"),
)


def _settle(trial: Trial, is_true: Callable[[], bool]) -> None:
    """Give the nodes time. If that isn't enough, the claim that follows shows the difference."""
    with contextlib.suppress(AssertionError):
        trial.wait(is_true, "")


def _is_http(visit: Visit) -> bool:
    return visit.request.listener != "tcp" and visit.is_accepted


def each_kind_gets_its_status(trial: Trial) -> Claims:
    for name, kind in KINDS.items():
        yield name, bool(trial.ends(name)), True
        for visit in trial.ends(name):
            if kind.status is None:
                yield visit, visit.is_accepted, True
            else:
                yield visit, visit.status, kind.status


def forwarding_never_changes_the_route(trial: Trial) -> Claims:
    for visit, arrival in trial.arrivals():
        pool = arrival.server.pool
        yield visit, "web" if pool == "beta" else pool, visit.request.pool
        yield visit, arrival.fields.get("x-forwarded-host"), visit.host_at(arrival)
    for visit in trial.visits:
        if visit.redirected_to:
            yield visit, visit.fields["location"].endswith(visit.target), True


def bodies_are_intact(trial: Trial) -> Claims:
    for visit in trial.visits:
        request = visit.request
        for arrival in visit.all_arrivals:
            yield visit, digest(arrival.body), digest(request.body)
        if visit.status == 101:
            yield visit, visit.body, FRAME
        elif visit.server and request.action == "cut":
            yield f"{visit} is visibly incomplete", visit.body is None, True
        elif "x-digest" in visit.fields and request.method != "HEAD":
            yield visit, visit.body and digest(visit.decoded_body()), visit.fields["x-digest"]


def gauges_return_to_zero(trial: Trial) -> Claims:
    trial.nodes.wait_until_idle()
    for node in ADDRESSES:
        yield f"restarts at {node}", trial.nodes.metric(node, "gslb_worker_restarts_total"), 0


def counters_add_up(trial: Trial, node: str, before: Counter[str], visits: list[Visit]) -> Claims:
    """`visits` are all that any client has made since a node's counters were `before`."""
    seen = Counter(str(visit.status)[0] for visit in visits if visit.request.node == node)
    _settle(trial, lambda: trial.nodes.counted(node) - before == seen)
    yield f"the classes of status at {node}", trial.nodes.counted(node) - before, seen


def each_request_has_one_line(trial: Trial) -> Claims:
    is_sampled = trial.row["access_log_sample"] != UNSET
    for node in ADDRESSES:
        visits = [one for one in trial.visits if one.request.node == node and _is_http(one)]
        if not is_sampled:
            ids = {visit.id for visit in visits}
            _settle(trial, lambda node=node, ids=ids: ids <= trial.nodes.access_lines(node).keys())
        lines = trial.nodes.access_lines(node)
        for visit in visits:
            if visit.id in lines or not is_sampled:
                yield visit, [line["status"] for line in lines[visit.id]], [visit.status]


def operators_get_answers(trial: Trial) -> Claims:
    trial.nodes.gslb("status", "--all", codes=(0, 1))
    for node in ("eu", EDGE):
        for path in API_PATHS:
            yield f"{node}/v1/{path}", trial.nodes.get(node, f"/v1/{path}").status < 500, True


def no_error_is_logged(trial: Trial) -> Claims:
    for node in ADDRESSES:
        lines = trial.nodes.log(node)
        yield f"the log of {node}", bool(lines), True
        errors = [line for line in lines if ERROR.search(line) and "alert firing" not in line]
        yield f"the log of {node}", errors[:3], []
