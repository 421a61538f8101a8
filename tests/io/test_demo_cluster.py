"""What a demo or a drill starts is ended with it, whenever it is interrupted."""

import signal

import pytest

from gslb.demo.cluster import _signals_later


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
