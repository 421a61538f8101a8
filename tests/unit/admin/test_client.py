"""The client of the admin API: the author of an override."""

import os

from gslb.admin import client, unix_socket


def test_the_author_is_the_person_also_with_sudo(monkeypatch):
    monkeypatch.delenv("SUDO_USER", raising=False)
    assert client.operator() == unix_socket.user_name(os.getuid())
    monkeypatch.setenv("SUDO_USER", "ada")
    assert client.operator() == "ada"
