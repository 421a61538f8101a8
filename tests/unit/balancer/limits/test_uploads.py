"""How much of a body is buffered."""

import math

from gslb.balancer.limits.uploads import PREFIX_BYTES, BufferMemory, Upload
from gslb.http.request_head import CHUNKED

MIB = 1 << 20


def upload_of(memory, left=CHUNKED, streams_at=math.inf):
    return Upload(memory, 100, left, 0.0, streams_at)


def test_a_body_is_buffered_up_to_the_configured_size():
    upload = upload_of(BufferMemory())
    upload.add([bytes(MIB - 1), memoryview(b"x")], 1.0)
    assert not upload.must_stream(1.0)
    upload.add([b"x"], 2.0)
    assert upload.must_stream(2.0)
    assert (len(b"".join(upload.take())), upload.moved) == (MIB + 1, 2.0)


def test_large_pieces_are_not_copied_and_small_ones_are_merged():
    large = bytes(100_000)
    upload = upload_of(BufferMemory())
    upload.add([b"a", b"b", large, memoryview(large)[:50_000]], 1.0)
    for _ in range(1000):
        upload.add([b"c"], 1.0)
    pieces = upload.take()
    assert pieces == [b"ab", large, large[:50_000], b"c" * 1000]
    assert pieces[1] is large
    assert not isinstance(pieces[2], memoryview)


def test_of_a_body_that_is_too_large_only_the_start_is_buffered():
    upload = upload_of(BufferMemory(), left=MIB + 1)
    upload.add([bytes(PREFIX_BYTES)], 1.0)
    assert not upload.must_stream(1.0)
    upload.add([b"x"], 1.0)
    assert upload.must_stream(1.0)


def test_buffered_upload_switches_to_streaming_at_its_deadline():
    upload = upload_of(BufferMemory(), streams_at=1.0)
    assert [upload.must_stream(now) for now in (0.9, 1.0)] == [False, True]


def test_bodies_are_streamed_while_memory_is_scarce():
    memory = BufferMemory()
    memory.limit_bytes = MIB
    small = upload_of(memory)
    large = upload_of(memory)
    large.add([bytes(MIB // 2)], 1.0)
    assert small.must_stream(1.0)
    assert not memory.is_exhausted
    large.take()
    assert small.must_stream(1.0)  # the request may be sent again
    large.release()
    large.release()
    assert not small.must_stream(1.0)
    assert memory.upload_bytes == 100


def test_bytes_in_transit_count_towards_the_buffer_memory_limit():
    memory = BufferMemory()
    memory.transit_bytes = memory.limit_bytes
    assert memory.is_exhausted
    assert upload_of(memory).must_stream(0.0)
