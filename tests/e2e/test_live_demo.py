"""`gslb demo` as a user runs it, on a machine without Redis: its output, its buttons, and every way to end it."""

import itertools
import os
import re
import signal
import socket
import stat
import time

import pytest

from gslb import __version__
from gslb.cli.demo import _require_own_node
from gslb.tools.demo.clients import NoAnswer, get, query_dns
from tests.e2e.support.live_demo import START_S, live_demo, request
from tests.support.clusters.sandbox import running, until
from tests.support.clusters.small_sandbox import SmallSandbox, wait_for_nodes

pytestmark = [pytest.mark.e2e, pytest.mark.slow]

EU_WEST, US_EAST = ["192.0.2.10"], ["198.51.100.10"]
BROWSER = {"Accept": "text/html"}


@pytest.fixture(scope="module")
def started(tmp_path_factory):
    """A demo with two edges. Each test leaves all of its processes running."""
    box = SmallSandbox(tmp_path_factory.mktemp("demo"), full_stack=True)
    box.edge_2 = box.add_edge("edge-2")
    with live_demo(box) as demo:
        demo.wait_until_printed()
        yield demo


@pytest.fixture
def demo(started):
    """The demo removes its logs at its end, so pytest gets their last lines, which it shows if the test has failed."""
    yield started
    for log in sorted(started.folder.glob("*.log")):
        print(f"--- {log.name}", *log.read_text().splitlines()[-20:], sep="\n")


def berlin_gets(demo):
    """The answers of both edges."""
    edges = demo.box.dns, ("127.0.0.1", demo.box.edge_2["dns"])
    return [query_dns(edge, "www.example.com", "A", "141.20.0.0/24")[0] for edge in edges]


def wait_until_healthy(demo):
    wait_for_nodes(4, demo.box.admin, f"http://127.0.0.1:{demo.box.edge_2['admin']}")
    until(lambda: berlin_gets(demo) == [EU_WEST] * 2, START_S, "Berlin gets eu-west")
    brazil = "www.example.com", "A", "143.107.0.0/24"
    until(lambda: query_dns(demo.box.dns, *brazil)[0] == US_EAST, START_S, "Brazil gets us-east")


# Output and store


def test_the_demo_prints_the_dashboard_first_and_commands_that_work(demo):
    lines = demo.output.splitlines()
    assert lines[0] == f"Dashboard: {demo.box.admin}/#token={demo.token}"
    wait_until_healthy(demo)
    host, port, name, subnet = re.search(
        r"dig @(\S+) -p (\d+) (\S+) \+short \+subnet=(\S+)", demo.output
    ).groups()
    assert query_dns((host, int(port)), name, "A", subnet)[0] == EU_WEST
    name, url = re.search(r"curl -sL -H 'Host: (\S+)' (\S+)", demo.output).groups()
    until(
        lambda: get(get(url, host=name).headers["location"]).json()["path"] == "/hello",
        30,
        "a server answers",
    )


def test_without_redis_an_override_reaches_both_edges_through_a_private_socket(demo):
    assert "Shared store: fakeredis" in demo.output
    assert stat.S_IMODE(demo.folder.stat().st_mode) == 0o700
    wait_until_healthy(demo)
    done = demo.box.gslb(
        "override", "force", "down", "www.example.com@eu-west", "--node", demo.box.admin
    )
    assert done.returncode == 0, done.stderr
    until(lambda: berlin_gets(demo) == [US_EAST] * 2, 30, "both edges follow")
    assert (
        demo.box.gslb(
            "override", "force", "auto", "www.example.com@eu-west", "--node", demo.box.admin
        ).returncode
        == 0
    )
    wait_until_healthy(demo)


# What the dashboard reads


def read(demo, path):
    status, body = demo.request("GET", f"/v1/{path}")
    assert status == 200, body
    return body


def test_an_edge_lists_all_nodes_and_servers(demo):
    wait_until_healthy(demo)
    until(lambda: all(one["version"] for one in read(demo, "nodes")["nodes"]), 30, "the versions")
    assert [(one["name"], one["version"]) for one in read(demo, "nodes")["nodes"]] == [
        (name, __version__) for name in ("edge-1", "edge-2", "eu-west/demo", "us-east/demo")
    ]
    until(lambda: read(demo, "cluster/servers")["total"] == 6, 30, "the servers of both regions")
    found = read(demo, "cluster/servers?search=us-east/web/web-2")
    assert [(one["region"], one["server"]) for one in found["servers"]] == [("us-east", "web-2")]
    assert (found["matching"], found["not_searched"], found["unknown_regions"]) == (1, 0, {})


@pytest.mark.parametrize(
    ("path", "status"),
    [
        (f"cluster/servers?search={'x' * 256}&limit=5000", 200),
        (f"cluster/servers?search={'x' * 257}", 400),
        ("cluster/servers?limit=5001", 400),
        (f"explain?name=www.example.com&client={'1' * 257}", 400),
        ("regions/nowhere", 404),
    ],
    ids=["largest search", "longer search", "too many servers", "long address", "unknown region"],
)
def test_the_input_of_the_api_is_limited(demo, path, status):
    assert demo.request("GET", f"/v1/{path}")[0] == status


# Buttons


def wait_until_back(demo):
    """Fails at once if a process of the region has ended, or the demo has given up."""
    until(
        lambda: demo.region("eu-west")["waiting_s"] is None,
        2 * START_S,
        "the end of the measurement",
    )
    shown = demo.region("eu-west")
    assert shown["running"] and shown["took_s"] is not None, shown


def test_kill_ends_the_processes_of_a_region_and_measures_the_failover_and_start_brings_it_back(
    demo,
):
    wait_until_healthy(demo)
    assert len(demo.processes("/eu-west.log")) > 1 and demo.processes("/eu-west-backends.log")
    before = time.monotonic()
    assert demo.click("eu-west", "kill")[0] == 200
    assert demo.processes("/eu-west.log") == demo.processes("/eu-west-backends.log") == []
    assert demo.region("us-east")["running"]

    until(lambda: demo.region("eu-west")["took_s"] is not None, 60, "the measured failover")
    assert berlin_gets(demo) == [US_EAST] * 2
    shown = demo.region("eu-west")
    assert 0 < shown["took_s"] <= round(time.monotonic() - before, 2)
    assert (shown["running"], shown["waiting_s"], shown["moved_to"]) == (False, None, ["us-east"])
    assert demo.click("eu-west", "kill")[0] == 200
    assert demo.region("eu-west") == shown  # a second click doesn't replace the result

    assert demo.click("eu-west", "start")[0] == 200
    wait_until_back(demo)
    wait_until_healthy(demo)


def test_a_region_that_is_started_before_the_failover_is_back_only_when_it_answers(demo):
    wait_until_healthy(demo)
    assert demo.click("eu-west", "kill")[0] == demo.click("eu-west", "start")[0] == 200
    wait_until_back(demo)
    assert request(demo.box.ports["8101"], "GET", "/.well-known/gslb")[1]["state"] == "up"
    wait_until_healthy(demo)


def test_slow_and_errors_break_the_requests_of_a_region_but_not_its_checks(demo):
    def server(path, timeout_s=30):
        return get(f"http://127.0.0.1:{demo.box.ports['9001']}{path}", timeout_s=timeout_s).status

    assert demo.click("eu-west", "errors")[0] == 200
    assert (demo.region("eu-west")["fault"], demo.region("us-east")["fault"]) == ("errors", None)
    assert (server("/"), server("/health")) == (500, 200)

    assert demo.click("eu-west", "slow")[0] == 200
    with pytest.raises(NoAnswer, match="timed out"):
        server("/", timeout_s=0.2)
    assert server("/health") == 200

    assert demo.click("eu-west", "repair")[0] == 200
    assert (demo.region("eu-west")["fault"], server("/")) == (None, 200)


def test_usr1_starts_what_was_killed_from_a_shell(demo):
    [visitors] = demo.processes("/visitors.log")
    os.killpg(int((demo.folder / "visitors.pid").read_text()), signal.SIGKILL)

    def is_replaced():
        demo.process.send_signal(signal.SIGUSR1)  # it may come before the process has ended
        return demo.processes("/visitors.log") not in ([], [visitors])

    until(is_replaced, 30, "new visitors")


def test_no_other_website_and_nobody_without_the_token_can_kill(demo):
    port = demo.box.admin_port("edge-1")
    token = {"Authorization": f"Bearer {demo.token}"}
    rebound = {
        "Host": f"evil.example:{port}",
        "Origin": f"http://evil.example:{port}",
        "Sec-Fetch-Site": "same-origin",
    }
    attempts = [
        ("POST", {}, 401),  # another account on this host
        ("POST", {"Sec-Fetch-Site": "same-origin"}, 401),
        ("POST", rebound, 401),  # DNS rebinding: the browser has no token for this name
        ("POST", {"Origin": "https://evil.example", "Sec-Fetch-Site": "cross-site"}, 403),
        # another port
        ("POST", {"Origin": "http://127.0.0.1:8000", "Sec-Fetch-Site": "same-site"}, 403),
        ("POST", {"Origin": "https://evil.example"}, 403),  # an older browser
        ("GET", {"Sec-Fetch-Site": "cross-site"}, 403),  # a link or an image
        ("GET", token, 405),
    ]
    for method, headers, status in attempts:
        assert request(port, method, "/v1/demo/eu-west/kill", headers)[0] == status, headers
    assert request(port, "GET", "/v1/demo", rebound)[0] == 401
    assert request(port, "POST", "/v1/demo/eu-west/kill?dry_run=yes")[0] == 401
    assert request(port, "POST", "/v1/demo/eu-west/kill?dry_run=yes", token)[0] == 200
    assert demo.region("eu-west")["running"]
    assert request(port, "POST", "/v1/demo/eu-west/start", token)[0] == 200


@pytest.mark.parametrize(
    "name", ["edge-1", "visitors", "eu-west-backends", "x" * 5000], ids=lambda name: name[:16]
)
def test_only_regions_can_be_killed(demo, name):
    # the demo reads short lines only
    assert demo.click(name, "kill")[0] in ({404} if len(name) < 100 else {404, 503})
    assert demo.region("eu-west")["running"]


def test_only_the_edges_of_a_demo_have_the_buttons(demo, small):
    token = {"Authorization": f"Bearer {demo.token}"}

    def found(port):
        statuses = [
            request(port, "GET", path, token)[0]
            for path in ("/v1/demo", "/page/demo.js", "/page/demo.css")
        ]
        statuses.append(request(port, "POST", "/v1/demo/eu-west/kill?dry_run=yes", token)[0])
        return set(statuses), "demo" in request(port, "GET", "/", BROWSER)[1]

    assert found(demo.box.admin_port("edge-1")) == ({200}, True)
    with running(small.cluster(), "edge-1"):
        until(small.status, 30, "an edge outside a demo")
        assert found(small.admin_port("edge-1")) == ({404}, False)


# Bad input


def test_a_second_demo_names_the_first_and_leaves_it_alone(demo):
    with live_demo(demo.box, "second") as second:
        assert second.process.wait(START_S) == 2
    remedy = f"stop it with Ctrl-C or `kill {demo.process.pid}`"
    assert second.output == f"gslb: a demo is already running at {demo.box.admin}: {remedy}\n"
    assert demo.folder.exists() and demo.region("eu-west")["running"]


def test_only_a_node_of_this_demo_counts_as_its_edge(demo, tmp_path):
    """Another account may bind the address before the edge does, and would get the token from the printed link."""
    _require_own_node(demo.box.admin, demo.folder)
    with pytest.raises(NoAnswer, match="is not the demo's edge"):
        _require_own_node(demo.box.admin, tmp_path)


@pytest.mark.parametrize(
    ("sample_port", "kind"), [("8080", socket.SOCK_STREAM), ("5300", socket.SOCK_DGRAM)]
)
def test_a_port_in_use_is_named_in_one_line(small, sample_port, kind):
    with socket.socket(type=kind) as taken:
        taken.bind(("127.0.0.1", small.ports[sample_port]))
        with live_demo(small) as demo:
            assert demo.process.wait(START_S) == 2
    [line] = demo.output.splitlines()
    assert f"127.0.0.1:{small.ports[sample_port]}: the address is in use" in line
    assert demo.processes() == [*demo.temporary.iterdir()] == []


@pytest.mark.parametrize(
    "moment", ["its store starts", "its nodes start", "it runs, with a frozen node"]
)
def test_any_flood_of_signals_stops_it_and_leaves_nothing(small, moment):
    with live_demo(small) as demo:
        if moment == "it runs, with a frozen node":
            demo.wait_until_printed()
            os.killpg(int((demo.folder / "eu-west.pid").read_text()), signal.SIGSTOP)
        else:
            log = "/store.log" if moment == "its store starts" else "/eu-west.log"
            until(lambda: demo.processes(log), START_S, moment)
        numbers = itertools.cycle(
            [signal.SIGINT, signal.SIGTERM, signal.SIGUSR1, signal.SIGHUP, signal.SIGQUIT]
        )
        for number in itertools.islice(numbers, 2000):
            demo.process.send_signal(number)
        assert demo.process.wait(START_S) == 0, demo.output
    assert demo.processes() == [*demo.temporary.iterdir()] == []
    assert "Traceback" not in demo.output


def test_sigkill_ends_all_its_processes_and_the_next_demo_works_and_removes_its_folder(small):
    with live_demo(small, "first", forked=False) as first:
        first.wait_until_printed()
        # it couldn't end by itself
        os.killpg(int((first.folder / "eu-west.pid").read_text()), signal.SIGSTOP)
        first.process.kill()
        until(lambda: first.processes() == [], 30, "all processes have ended")
    assert first.folder.exists()
    with live_demo(small, "second") as second:
        second.wait_until_printed()
        assert [*second.temporary.iterdir()] == [second.folder]
