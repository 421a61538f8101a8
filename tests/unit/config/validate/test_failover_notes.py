"""The notes about risky defaults of failovers and health checks. Writing a choice ends each."""

import pytest

from gslb.common.remarks import grouped
from gslb.config.validate.notes import added_notes
from tests.support.config.config_files import EAST, changed, loaded

NEAREST = "steering: [nearest]"
CAUTIOUS = "      close_on_down: true\n      health: {type: http, initial: down}\n"
WITH_TCP = EAST.replace('"0.0.0.0:80"', '"0.0.0.0:80", {address: "0.0.0.0:81", tcp: web}')
MYSQL = EAST.replace("port: 80", "port: 3306")


@pytest.fixture
def check(tmp_path):
    """Returns the notes that the settings of a service, and the file of east, add."""

    def run(*service, east=EAST):
        cluster = changed("gslb.yaml", NEAREST, "\n    ".join(service))
        before = loaded(tmp_path)
        added = added_notes(before, loaded(tmp_path, {"gslb.yaml": cluster, "east.yaml": east}))
        # If east has only TCP pools, west can't forward HTTP requests there.
        return grouped(note for note in added if not note.text.startswith("requests for unlisted"))

    return run


@pytest.mark.parametrize(
    "service",
    [["spillover: off"], ["failback: manual"], ["steering: [leader]", "check: {type: http}"]],
)
def test_no_spillover_without_a_limit(check, service):
    service = [*service, "families: ipv4"]
    [note] = check(*service)
    assert note.startswith("www.example.com: the servers in east have no `max_connections`")
    for limit in 0, 10:
        assert check(*service, east=EAST.replace("80}", f"80, max_connections: {limit}}}")) == []
    assert check(*service, east=WITH_TCP) == []


@pytest.mark.parametrize(
    ("east", "count"),
    [
        (MYSQL, 1),
        (MYSQL + "      health: {type: tcp, expect: mysql}", 1),
        (EAST + "      discover: {name: db.example.net, port: 3306}", 1),
        (MYSQL + "      health: {type: tcp, port: 3306}", 0),
        (MYSQL + "      health: {type: tcp, send: login}", 0),
        (MYSQL + "      health: none", 0),
        (MYSQL.replace("backend.example.net", "127.0.0.1"), 0),
    ],
)
def test_a_check_that_never_logs_in_to_mysql(check, east, count):
    assert [note[:15] for note in check(east=east)] == ["east/web: MySQL"] * count


def test_a_pool_that_only_seems_strict(check):
    [note] = check(east=EAST + CAUTIOUS)
    assert note.startswith("east/web: despite `initial: down`")
    for choice in "panic: fail", "panic: all", "role: primary":
        assert check(east=f"{EAST}{CAUTIOUS}      {choice}") == []
    assert check(east=WITH_TCP + CAUTIOUS) == []
    assert check(east=EAST + "      close_on_down: true") == []


def test_a_manual_failback_without_any_check(check):
    east = EAST.replace("80}", "80, max_connections: 0}") + "      health: none"
    service = "failback: manual", "families: ipv4"
    assert sum("causes no failover" in note for note in check(*service, east=east)) == 1
    assert "causes no failover" not in str(check(*service, "check: {type: http}", east=east))


def test_a_service_check_that_gives_up_during_a_restart(check):
    east = EAST + "      restart_timeout: 20s"
    [note] = check("check: {type: http}", east=east)
    assert "longer `timeout`" in note
    assert check("check: {type: http, timeout: 21s}", east=east) == []


def test_a_tcp_check_that_only_sees_our_listener(check):
    through = 'check: {type: tcp, url: "http://www.example.com:81"'
    [note] = check(NEAREST, through + "}", east=WITH_TCP)
    assert note.startswith("www.example.com: the `tcp` check only connects to gslb's own listener")
    assert note.endswith("`tcp_pool: web`")
    assert check(NEAREST, through + ", expect: '220'}", east=WITH_TCP) == []
    assert check(NEAREST, through + "}") == []
    past_it = "addresses: {east: [198.51.100.20]}"
    assert check(NEAREST, through + "}", past_it, east=WITH_TCP) == []

    [note] = check(NEAREST, "check: {type: tcp}")
    assert note.endswith("needs a server's response")


def test_a_service_that_names_none_of_several_tcp_pools(check):
    assert check(NEAREST, east=WITH_TCP) == []
    east = WITH_TCP.replace("tcp: web}", 'tcp: web}, {address: "0.0.0.0:82", tcp: two}')
    east += "    two: {servers: [{host: 10.0.0.9, port: 993}]}\n"
    [note] = check(NEAREST, east=east)
    assert note.startswith("www.example.com: a region with only TCP pools")
    primary = east.replace("993}]}", "993}], role: primary, health: {type: http}}")
    assert note in check(NEAREST, east=primary)
    assert check(NEAREST, "check: {type: tcp, expect: '220'}", east=east) == []
