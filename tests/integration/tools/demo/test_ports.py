"""A drill takes no port that was chosen for another server, which may not listen yet."""

import subprocess
import sys

import pytest

from gslb.errors import NodeError
from gslb.tools.demo import ports
from tests.support.clusters.sandbox import free_port


def test_a_port_that_another_process_has_chosen_is_passed_over(monkeypatch):
    script = "from gslb.tools.demo.ports import free_port; print(free_port(), flush=True); input()"
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([sys.executable, "-c", script], **pipes) as other:
        chosen = int(other.stdout.readline())
        monkeypatch.setattr(ports.random, "sample", lambda *_: [chosen])
        with pytest.raises(NodeError, match="no free port"):
            ports.free_port()
        other.communicate(b"\n")


@pytest.mark.parametrize("choose", [free_port, ports.free_port], ids=["by a test", "by a drill"])
def test_a_port_is_not_chosen_twice(monkeypatch, choose):
    chosen = choose()
    monkeypatch.setattr(ports.random, "sample", lambda *_: [chosen])
    with pytest.raises(NodeError, match="no free port"):
        ports.free_port()
