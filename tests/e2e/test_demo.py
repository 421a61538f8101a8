"""Why `gslb demo` may refuse to start. test_live_demo.py has the demo itself."""

import socket

import pytest

pytestmark = [pytest.mark.e2e, pytest.mark.slow]


def test_a_busy_port_is_named(sandbox):
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", sandbox.ports["8102"]))
        taken.listen()
        out = sandbox.gslb("demo")
    assert out.returncode == 2
    assert f"{sandbox.ports['8102']}: the address is in use" in out.stderr


def test_a_configuration_without_a_front_door_is_refused(sandbox):
    sandbox.file("gslb.yaml").remove("edge/frontdoor")
    out = sandbox.gslb("demo")
    assert out.returncode == 2
    assert "the demo needs a front door" in out.stderr
