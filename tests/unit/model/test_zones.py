"""Shared values: equal by content, and pickled so that a receiver can map them."""

import pickle

from gslb.model.zones import SharedBytes


def test_a_shared_value_is_pickled_out_of_band():
    value = SharedBytes(b"x" * 10_000)
    buffers = []
    small = pickle.dumps(value, 5, buffer_callback=buffers.append)
    assert len(small) < 200
    again = pickle.loads(small, buffers=[memoryview(buffer) for buffer in buffers])
    assert again == value == pickle.loads(pickle.dumps(value, 5))
    assert isinstance(again.data, memoryview)
