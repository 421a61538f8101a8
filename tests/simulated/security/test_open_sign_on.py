"""An `auth.forward` that admits a request without a login stops an apply, and is reported."""

import re

from gslb.control.rollout.sign_on_check import RETRY_S
from gslb.health.anonymous_request import CLIENT
from tests.simulation.bundles import apply, apply_command, with_bundles
from tests.simulation.helpers import start
from tests.simulation.trace import NEAREST

FINDING = f"sign-on-open/dublin/{NEAREST}"


def guard(cluster, paths=("/admin", "/admin/public/*", "/admin/*"), **forward):
    """The application's server also plays the sign-on service, which refuses only at /auth."""
    auth = {"forward": {"pool": "web", "path": "/auth"} | forward}
    routes = [{"match": {"path": path}, "pool": "web", "auth": auth} for path in paths]
    http = {"routes": [*routes, {"match": {}, "pool": "web"}]}
    cluster.file("gslb.yaml").update(f"services/{NEAREST}", http=http)
    cluster.file("dublin.yaml").update("balancer", routes=[])
    cluster.servers["dublin-web-1"].statuses["/auth"] = 401


def subrequests(cluster):
    return [one for one in cluster.servers["dublin-web-1"].requests if "X-Forwarded-Uri" in one]


def is_reported(cluster):
    return any(rule == "sign_on_open" for rule, _ in cluster.problems())


def test_a_wrong_sign_on_path_stops_an_apply_unless_the_file_allows_it(new_cluster):
    cluster = with_bundles(new_cluster)
    start(cluster)
    guard(cluster)
    apply(cluster)

    guard(cluster, path="/sign_in")
    command = apply_command(cluster, "--accept", "weaker-access")
    output = " ".join(cluster.output(*command, exit_code=1).split())
    assert FINDING in output
    assert "allow_anonymous: true" in output
    assert cluster.get("dublin", "/admin/x").status == 401

    apply(cluster, "--accept", f"weaker-access,{FINDING}")
    cluster.until(lambda: is_reported(cluster), within_s=5)
    cluster.file("gslb.yaml").update(f"services/{NEAREST}", ttl="25s")
    apply(cluster)  # what hasn't changed blocks nothing

    guard(cluster, path="/other", allow_anonymous=True)
    apply(cluster, "--accept", "weaker-access")
    cluster.until(lambda: not is_reported(cluster), within_s=5)
    assert cluster.get("dublin", "/admin/x").status == 200


def test_a_node_asks_the_sign_on_service_once_with_the_subrequest_of_its_workers(new_cluster):
    cluster = with_bundles(new_cluster)
    guard(cluster, subrequest_headers={"X-Original-URL": "{host}{target}", "X-Site": "{region}"})
    start(cluster)
    cluster.wait(RETRY_S + 5)
    [asked] = subrequests(cluster)
    [path] = re.findall(r"X-Forwarded-Uri: (/admin/[0-9a-f]{16})\r", asked)
    assert not is_reported(cluster)

    cluster.get("dublin", path)
    real = subrequests(cluster)[-1]
    real = real.replace(re.search(r"X-Real-IP: (\S+)", real)[1], CLIENT)
    of_client = "User-Agent", "Accept", "Connection", "X-Request-Id"
    lines = [
        {one for one in head.split("\r\n") if not one.startswith(of_client)}
        for head in (asked, real)
    ]
    assert lines[0] == lines[1]
    assert "X-Site: dublin" in lines[0]


def test_a_node_asks_the_sign_on_service_until_that_has_refused(new_cluster):
    cluster = with_bundles(new_cluster)
    guard(cluster, [{"regex": "/a[0-9]+"}])
    statuses = cluster.servers["dublin-web-1"].statuses
    statuses["/auth"] = 502
    start(cluster)
    cluster.wait(5)
    assert subrequests(cluster)
    assert not is_reported(cluster)
    statuses["/auth"] = 204
    cluster.until(lambda: is_reported(cluster), within_s=RETRY_S + 5, poll_s=5)
    statuses["/auth"] = 302
    cluster.until(lambda: not is_reported(cluster), within_s=RETRY_S + 5, poll_s=5)


def test_the_guarded_route_of_a_region_is_checked_with_the_name_of_a_service(new_cluster):
    cluster = with_bundles(new_cluster)
    start(cluster)
    route = {"match": {}, "pool": "web", "auth": {"forward": {"pool": "web", "path": "/auth"}}}
    cluster.file("dublin.yaml").update("balancer", routes=[route])
    assert f"--accept {FINDING}" in cluster.output(*apply_command(cluster), exit_code=1)
