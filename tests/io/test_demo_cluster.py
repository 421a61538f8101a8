"""What a demo or a drill starts is ended with it, whenever it is interrupted."""

import json
import signal
import subprocess
import sys

import pytest

from gslb.demo import scaler
from gslb.demo.clients import NoAnswer, get
from gslb.demo.cluster import _signals_later
from tests.support.sandbox import Sandbox, until


def test_a_signal_waits_until_a_new_process_is_known():
    known, before = [], signal.signal(signal.SIGINT, signal.default_int_handler)  # a background job ignores it

    def start():
        with _signals_later():
            signal.raise_signal(signal.SIGINT)
            known.append("the process")

    try:
        with pytest.raises(KeyboardInterrupt):
            start()
        assert signal.getsignal(signal.SIGINT) is signal.default_int_handler
    finally:
        signal.signal(signal.SIGINT, before)
    assert known


def test_servers_that_were_scaled_up_die_with_their_region(tmp_path):
    cluster = Sandbox(tmp_path).cluster()
    cluster.folder.mkdir()
    event = json.dumps({"action": "up", "region": "us-east", "count": 1, "id": "1"}).encode()
    patient = "from gslb.demo import scaler; scaler.START_MAX_S = 120; scaler.main()"

    def has_ended():
        try:
            get(f"http://127.0.0.1:{server['port']}/health")
        except NoAnswer as error:
            return isinstance(error.__cause__, ConnectionRefusedError)
        return False

    try:
        subprocess.run([sys.executable, "-c", patient], input=event, env=cluster._environment("us-east"), check=True)
        cluster.kill_region("eu-west")
        [server] = scaler.servers(cluster.folder)
        assert not has_ended()
        cluster.kill_region("us-east")
        until(has_ended, 30, "the server has ended")
    finally:
        cluster.kill_all()
