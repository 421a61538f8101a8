"""Settings of whole nodes, and what an operator does to them."""

import json

from tests.lab.combinations.client import Request
from tests.lab.combinations.draft import Draft
from tests.lab.combinations.setting import UNSET, Claims, setting
from tests.lab.combinations.site import ADDRESSES, EDGE, LOCAL
from tests.lab.combinations.trial import Trial

TEMPLATE = (
    '{{"request_id":"{request_id}","target":"{target}","status":{status},"user":"{header:x-user}",'
    '"more":"{reason} {bytes} {tries} {server} {path} {scheme} {region} {cookie:sid} {user_agent}"}}'
)


@setting("0", "1", "2", is_fixed=True)
def workers(draft: Draft, value: str) -> None:
    draft.workers = int(value)


@workers.promise
def the_workers_run(trial: Trial, value: str) -> Claims:
    # With 0, the worker is a part of the node's only process.
    yield "eu", trial.nodes.metric("eu", "gslb_worker_up", role="worker"), max(1, int(value))


@setting("reload", "restart")
def change(draft: Draft, value: str) -> None:
    """`gslb reload` takes the nodes from the defaults to the row. If eu has workers, `gslb restart` may follow."""


@change.promise
def open_requests_are_finished(trial: Trial, value: str) -> Claims:
    for visit in trial.across_the_change:
        yield visit, visit.status, 101 if "upgrade" in visit.request.fields else 200


@setting(UNSET, "json", "debug", is_fixed=True)
def node_log(draft: Draft, value: str) -> None:
    draft.cluster["log"] = {"format": "json", "level": "debug" if value == "debug" else "info"}


@node_log.promise
def each_line_is_json(trial: Trial, value: str) -> Claims:
    for node in ADDRESSES:
        for line in trial.nodes.log(node):
            yield line, line.startswith("{") and type(json.loads(line)), dict


@setting(UNSET, "json_extended", "template")
def access_log_format(draft: Draft, value: str) -> None:
    draft.access_log["format"] = TEMPLATE if value == "template" else value


@access_log_format.promise
def lines_have_the_fields(trial: Trial, value: str) -> Claims:
    lines = {node: trial.nodes.access_lines(node) for node in ADDRESSES}
    for visit in trial.served():
        for line in lines[visit.request.node][visit.id]:
            if value == "template":
                yield visit, line.get("user"), visit.request.name
            else:
                yield visit, line.get("user_agent"), 'a "quoted" name'


@setting()
def access_log_sample(draft: Draft, value: str) -> None:
    draft.access_log["sample"] = "50%"


@access_log_sample.promise
def errors_of_gslb_are_always_logged(trial: Trial, value: str) -> Claims:
    visits = [trial.send(Request("no route", "/none", None, LOCAL)) for _ in range(8)]
    ids = {visit.id for visit in visits}
    trial.wait(lambda: ids <= trial.nodes.access_lines("eu").keys(), "a line for each error")
    yield "the statuses", {visit.status for visit in visits}, {404}


@setting()
def access_log_stdout(draft: Draft, value: str) -> None:
    draft.access_log["file"] = "stdout"


@access_log_stdout.promise
def lines_are_in_the_output(trial: Trial, value: str) -> Claims:
    for node in ("eu", EDGE):
        yield node, any("/app/x?id=" in line for line in trial.nodes.log(node)), True
