"""The admin API of a region's node: it is as its OpenAPI document says, and a dry run changes nothing."""

import contextlib
import json
import os
import re
import subprocess

import pytest
import schemathesis
from hypothesis import HealthCheck, Phase, given, settings
from schemathesis import GenerationMode
from schemathesis.checks import not_a_server_error
from schemathesis.specs.openapi.checks import (
    content_type_conformance,
    response_schema_conformance,
    status_code_conformance,
)

from gslb.admin.operators import fingerprint
from gslb.tools.demo.clients import get
from tests.support.clusters.sample_edits import one_worker
from tests.support.clusters.sandbox import ROOT, Sandbox, local_get, running, until

pytestmark = [pytest.mark.e2e, pytest.mark.slow]

TOKEN = {"GSLB_ADMIN_TOKEN": "gslb_of-ada"}
CHECKS = [
    not_a_server_error,
    status_code_conformance,
    content_type_conformance,
    response_schema_conformance,
]
CASES = 3  # of each kind for an operation
ENDLESS = "/v1/stream"
SERVER, ADDED = (
    "/v1/servers/web/web-1",
    {"pool": "web", "server_id": "new", "host": "127.0.0.1", "port": 9},
)
# A change that has an effect, for each operation; None: one that would end the node, or that no state shows.
CHANGES = {
    "POST /v1/overrides": ("/v1/overrides", {"target": "eu-west/web/web-2", "action": "drain"}),
    "POST /v1/silence": ("/v1/silence", {"rule": "latency"}),
    "POST /v1/servers": ("/v1/servers", ADDED),
    "PATCH /v1/servers/{pool}/{server_id}": (SERVER, {"weight": 7}),
    "POST /v1/servers/{pool}/{server_id}/reset": (f"{SERVER}/reset", None),
    "DELETE /v1/servers/{pool}/{server_id}": ("/v1/servers/web/new", None),
    "POST /v1/reload": ("/v1/reload?accept=clients-move", None),
    "POST /v1/rollback": ("/v1/rollback", None),
    "POST /v1/restart": None,
    "POST /v1/alerts/test": None,  # see tests/simulated/alerts/test_alert_receivers.py
    "POST /v1/pauses": None,  # only at an edge: see tests/simulated/primaries/test_pause.py
    "POST /v1/drill-verdicts": None,  # likewise: see tests/simulated/drills/test_drill_verdicts.py
    "POST /v1/maintenance": None,  # likewise: see tests/simulated/overrides/test_maintenance.py
    "PUT /v1/services/{service}/domains/{domain}": None,  # likewise: see tests/simulated/domains/
    "DELETE /v1/services/{service}/domains/{domain}": None,
    "POST /v1/rollout/probes": None,  # it changes no state
    "POST /v1/preflight": None,  # nor do these two
    "POST /v1/preflight/probes": None,
    "POST /v1/bundle": None,  # tests/simulated/configuration/test_apply.py has its dry run
}


@pytest.fixture(scope="module")
def box(tmp_path_factory):
    box = Sandbox(tmp_path_factory.mktemp("openapi"))
    one_worker(box)
    operator = {"token": fingerprint(TOKEN["GSLB_ADMIN_TOKEN"]), "scope": "operate"}
    box.file("gslb.yaml").add("admin", {"operators": {"ada": operator}})
    with running(box.cluster(), "eu-west"):
        until(lambda: box.status("eu-west")["incarnation"], 20, "the region's node")
        readiness = f"{box.admin_url('eu-west')}/readyz"
        until(lambda: get(readiness).status == 200, 60, "its first health checks")
        yield box


def words(schema):
    """The values that a field can have."""
    every = [one for part in (schema, *schema.get("anyOf", ())) for one in part.get("enum", ())]
    return ", ".join(f"`{one}`" for one in every)


def tables(document):
    """The operations and the fields of their bodies, for people."""
    reading, changing, bodies = [], [], {}
    for path, methods in document["paths"].items():
        for method, one in methods.items():
            names = [f"`{each['name']}`" for each in one["parameters"] if each["in"] == "query"]
            asked = ", ".join(name for name in names if name != "`dry_run`")
            row = f"| `{method.upper()} {path}` | {one['summary']} | {asked} |"
            (reading if method == "get" else changing).append(row)
            # PATCH takes a part of the same
            if "requestBody" in one and method == "post" and "session" not in path:
                [kind] = one["requestBody"]["content"].values()
                bodies[f"{method.upper()} {path}"] = kind["schema"]["$ref"].rpartition("/")[2]
    yield "\n".join(["## Reading", "| | | parameters |", "| --- | --- | --- |", *reading])
    yield "\n".join(["## Changing", "| | | parameters |", "| --- | --- | --- |", *changing])
    for name, schema in bodies.items():
        fields = document["components"]["schemas"][schema]["properties"].items()
        rows = [
            f"| `{field}` | {': '.join(filter(None, [words(of), of['description']]))} |"
            for field, of in fields
        ]
        yield "\n".join([f"### The body of `{name}`", "| field | |", "| --- | --- |", *rows])


@pytest.fixture(scope="module")
def url(box):
    return box.admin_url("eu-west")


def state(url):
    """What orders change."""
    status = local_get(f"{url}/v1/status").json()
    names = "overrides", "configuration", "reloads", "incarnation", "restarts_refused", "registry"
    silences = [one["rule"] for one in local_get(f"{url}/v1/alerts").json()["silences"]]
    events = local_get(f"{url}/v1/events").json()["events"]
    orders = [one for one in events if one["kind"] in {"override", "silence", "configuration"}]
    held = [
        {key: value for key, value in one.items() if not key.endswith("_s")}
        for one in status["overrides"]
    ]
    return {name: status[name] for name in names} | {
        "overrides": held,
        "silences": silences,
        "orders": len(orders),
    }


def test_the_admin_api_answers_as_its_document_says_whatever_it_is_asked(url):
    """Changes are dry runs."""
    headers = {"Authorization": f"Bearer {TOKEN['GSLB_ADMIN_TOKEN']}"}
    before, asked = state(url), 0

    def ask(case):
        nonlocal asked
        asked += 1
        if case.method != "GET":
            case.query = {**(case.query or {}), "dry_run": "yes"}
        case.validate_response(case.call(base_url=url, headers=headers, timeout=30), checks=CHECKS)

    document = schemathesis.openapi.from_url(f"{url}/v1/openapi.json", headers=headers)
    for found in document.get_all_operations():
        operation = found.ok()
        can_be_wrong = len(operation.query) or operation.body
        modes = list(GenerationMode) if can_be_wrong else [GenerationMode.POSITIVE]
        for mode in modes if operation.path != ENDLESS else ():
            few = settings(
                max_examples=CASES,
                deadline=None,
                database=None,
                phases=[Phase.generate],
                suppress_health_check=list(HealthCheck),
            )
            few(given(operation.as_strategy(generation_mode=mode))(ask))()
    assert asked > 100
    assert state(url) == before


def test_a_dry_run_of_every_change_says_what_it_would_do_and_does_nothing(box, url):
    paths = local_get(f"{url}/v1/openapi.json").json()["paths"]
    known = {
        f"{method.upper()} {path}" for path, of in paths.items() for method in of if method != "get"
    }
    assert known == set(CHANGES)
    box.file("eu-west.yaml").replace_text("capacity:", "# changed\ncapacity:")

    def order(method, path, body):
        with contextlib.closing(box.own_socket("eu-west")) as connection:
            connection.request(method, path, None if body is None else json.dumps(body))
            reply = connection.getresponse()
            return reply.status, json.loads(reply.read())

    for name, change in CHANGES.items():
        path, body = change or (name.split()[1], None)
        method, mark, before = name.split()[0], "&" if "?" in path else "?", state(url)
        status, said = order(method, f"{path}{mark}dry_run=yes", body)
        needs_body = name in {"POST /v1/bundle", "POST /v1/pauses", "POST /v1/drill-verdicts"}
        needs_body |= name == "POST /v1/maintenance"
        assert status == 200 or needs_body or re.search("/preflight|/domains", name), (name, said)
        assert state(url) == before, name
        if change is not None:  # the same without it does have an effect, so that it would be seen
            status, said = order(method, path, body)
            assert status in {200, 201}, (name, said)
            assert state(url) != before, name


def test_the_page_has_what_the_document_says(url):
    page, document = (
        (ROOT / "docs/reference/api.md").read_text(),
        local_get(f"{url}/v1/openapi.json").json(),
    )
    wanted = "\n\n".join(tables(document)) + "\n"
    if not page.endswith(f"-->\n\n{wanted}"):
        pytest.fail(f"docs/reference/api.md has to end with:\n{wanted}", pytrace=False)


@pytest.mark.needs("curl")
def test_the_commands_of_the_page_work(box, url):
    commands = re.findall(
        r"```sh\n(.*?)```", (ROOT / "docs/reference/api.md").read_text(), re.DOTALL
    )
    answers = []
    for command in commands:
        here = re.sub(r"https?://[\w.-]+:9470", url, command).replace(
            "curl", "curl -sS --noproxy '*'"
        )
        done = subprocess.run(
            ["bash", "-c", here], capture_output=True, text=True, env=os.environ | TOKEN, check=True
        )
        answers.append(json.loads(done.stdout))
    cluster, ordered = answers
    assert [one["name"] for one in cluster["regions"]] == ["ap-south", "eu-west", "us-east"]
    assert ("eu-west", "drain") in [(one["target"], one["action"]) for one in ordered["overrides"]]
    assert box.gslb("undrain", "eu-west", "--node", url).returncode == 0
