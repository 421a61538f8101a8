"""The client of the admin API: the author of an override, and which nodes may run on this host."""

import os

from gslb.admin import client, unix_socket
from tests.support.config_files import changed, loaded


def test_the_author_is_the_person_also_with_sudo(monkeypatch):
    monkeypatch.delenv("SUDO_USER", raising=False)
    assert client.operator() == unix_socket.user_name(os.getuid())
    monkeypatch.setenv("SUDO_USER", "ada")
    assert client.operator() == "ada"


def test_regions_with_the_same_admin_address_are_asked_once(tmp_path):
    """Each runs on a host of its own, where 127.0.0.1:9471 is the region that runs there."""
    east = changed("east.yaml", "  pools:", '  admin: "127.0.0.1:9471"\n  pools:')
    assert client.admin_urls(loaded(tmp_path, {"east.yaml": east})) == {
        "edge-1": "http://127.0.0.1:9470",
        "edge-2": "http://127.0.0.1:9480",
        "the region at 127.0.0.1:9471": "http://127.0.0.1:9471",
    }
