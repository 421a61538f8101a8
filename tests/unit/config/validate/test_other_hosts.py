"""The notes about hosts that have a route, but are not the name of a service."""

import pytest

from gslb.config.validate.notes import notes
from tests.support.config.config_files import CLUSTER, EAST, WEST, changed, loaded

API = "host: www.example.com, path: /api/*"
WITH_ALIAS = CLUSTER.replace("[west, east]\n", "[west, east]\n    aliases: [blog.example.org]\n")
ONLY_SERVICES = EAST + "  routes: [{match: {host: '*.example.com'}, pool: web}]\n"


def notes_with(text, folder, **files):
    config = loaded(folder, {f"{name}.yaml": content for name, content in files.items()})
    return [note for note in notes(config) if text in note]


def with_hosts(hosts):
    return changed("west.yaml", API, f"host: {hosts}")


def test_a_host_with_a_route_of_its_own_stays(tmp_path):
    [note] = notes_with("stay here", tmp_path, west=with_hosts("wiki.example.org"))
    assert note.startswith("west: requests for wiki.example.org stay here during a drain")


@pytest.mark.parametrize(
    "west",
    [
        WEST,
        with_hosts("[www.example.com, example.org], path: /api/*"),
        with_hosts("wiki.example.org") + "  region_failover: refuse\n",
        with_hosts("old.example.org").replace("pool: api", "redirect: {to: 'https://example.org'}"),
    ],
    ids=["a service", "the route of a service", "no failover", "no servers"],
)
def test_other_routes_get_no_note(tmp_path, west):
    assert not notes_with("requests for", tmp_path, west=west)


def test_a_route_for_all_remaining_hosts_stays(tmp_path):
    [note] = notes_with("stay here", tmp_path, west=with_hosts("'*.example.com'"))
    assert note.startswith("west: requests for unlisted hosts stay here")


@pytest.mark.parametrize("more", ["", ", {respond: {body: other}}"], ids=["404", "another route"])
def test_a_host_that_fails_over_needs_its_route_in_the_other_regions(tmp_path, more):
    west = with_hosts("[www.example.com, example.org]")
    east = ONLY_SERVICES.replace("pool: web}]", f"pool: web}}{more}]")
    [note] = notes_with("example.org share", tmp_path, west=west, east=east)
    assert "example.org share a route with www.example.com, but not in east" in note


def test_the_hosts_of_a_region_without_routes_need_their_route_in_the_other_regions(tmp_path):
    [note] = notes_with("share a route", tmp_path, east=ONLY_SERVICES)
    assert note.startswith("west: requests for unlisted hosts share a route with www.example.com")


@pytest.mark.parametrize(("mode", "count"), [("auto", 1), ("proxy", 0)])
def test_a_redirect_of_the_front_door_loses_the_route_of_an_alias(tmp_path, mode, count):
    cluster = WITH_ALIAS.replace("mode: auto", f"mode: {mode}")
    west = with_hosts("blog.example.org")
    found = notes_with("clients of blog.example.org miss", tmp_path, gslb=cluster, west=west)
    assert len(found) == count
