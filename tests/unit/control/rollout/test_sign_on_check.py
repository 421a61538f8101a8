"""The request about which a node asks a sign-on service."""

import json
import re

import pytest

from gslb.control.rollout.sign_on_check import SignOnCheck
from gslb.health.anonymous_request import ADMITTED
from gslb.health.check import ProbeResult
from gslb.model import Status
from tests.support.config.config_file import parse
from tests.support.control.node_context import SAMPLE_FILES

AUTH = {"forward": {"pool": "web", "path": "/auth"}}
WORD = "[0-9a-f]{16}"


def plan_with(new_node, routes):
    settings = parse(SAMPLE_FILES["eu-west.yaml"])
    settings["balancer"]["routes"] = [*routes, {"match": {}, "pool": "web"}]
    return new_node("eu-west/a", SAMPLE_FILES | {"eu-west.yaml": json.dumps(settings)}).plans.plan


@pytest.mark.parametrize(
    ("earlier", "match", "expected"),
    [
        ([], {"path": "/admin"}, "GET /admin"),
        ([], {"path": "/*/edit"}, f"GET /{WORD}/edit"),
        ([], {"path": {"regex": "/a[0-9]+"}}, "GET /a[0-9]+"),
        ([], {"path": {"regex": "/admin(/.*)?"}}, f"GET /admin/{WORD}"),
        ([], {"path": {"regex": "/a[0-9]"}, "method": ["OPTIONS", "GET"]}, "GET /a[0-9]"),
        ([], {"path": "/index.php", "query": {"page": "admin"}}, r"GET /index\.php\?page=admin"),
        ([{"path": {"regex": "/a/.{2,}"}}], {"path": "/a/*"}, "GET /a/.?"),
        ([{"path": "/a/*", "method": ["GET"]}], {"path": "/a/*"}, f"POST /a/{WORD}"),
        ([], {"path": {"regex": r"/a\bb"}}, None),
    ],
)
async def test_a_sign_on_service_is_asked_only_about_a_request_that_gets_the_guarded_route(
    new_node, earlier, match, expected
):
    asked = set()

    async def admit(target):
        fields = "\n".join(target.check.headers)
        asked.add(" ".join(re.findall(r"X-Forwarded-(?:Method|Uri): (\S+)", fields)))
        return ProbeResult(ok=True, reason="status 200", excerpt=ADMITTED)

    routes = [{"match": one, "respond": {"status": 200}} for one in earlier]
    old = plan_with(new_node, [])
    new = plan_with(new_node, [*routes, {"match": match, "pool": "web", "auth": AUTH}])
    findings = await SignOnCheck(admit, Status).findings(old, new, new.balancer.pools)
    assert len(asked) == len(findings) == bool(expected)
    assert all(re.fullmatch(expected, one) for one in asked), asked
