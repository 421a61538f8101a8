"""The link between control and a worker, and control's side of it, over real socket pairs."""

import asyncio
import os
import socket
import uuid
from dataclasses import replace
from pathlib import Path

import pytest

from gslb.common import linux
from gslb.model import Plan, SharedBytes, State, Status
from gslb.runtime import link as link_module
from gslb.runtime.link import UNREAD_FILES_MAX, Link, pack, unpack
from gslb.runtime.messages import (
    FullStatus,
    Hello,
    NewPlan,
    NewTables,
    Sessions,
    StatusChange,
)
from gslb.runtime.plan_encoding import encode_plan
from gslb.runtime.publisher import Publisher
from gslb.runtime.sealed_memory import SealedMemory
from tests.support.clocks.async_wait import until


def pair():
    return socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)


def plan(generation=1):
    return Plan("example", generation, {}, {}, {})


@pytest.fixture
async def spread():
    spread = Publisher()
    spread.opened = []
    yield spread
    spread.close()
    for link in spread.opened:
        link.close()


async def joined(spread):
    ours, theirs = pair()
    received = []
    worker = Link(theirs, received.append, lambda: None)
    spread.opened.append(worker)
    spread.join(1, ours)
    worker.send(Hello())
    return worker, received


async def test_a_worker_is_sent_everything_and_then_changes_in_order(spread):
    spread.renew(encode_plan(plan()))
    worker, received = await joined(spread)
    spread.publish(Status(1))
    await until(lambda: len(received) == 2)
    assert received[0] == FullStatus(1, Status(1))
    assert isinstance(received[1], NewPlan)
    spread.publish(Status(2, servers={"a/b": State.DOWN}))
    await until(lambda: len(received) == 3)
    assert received[2] == StatusChange(2, {"generation": 2, "servers": {"a/b": State.DOWN}})
    worker.close()
    await until(lambda: spread.slots == [])


async def test_nothing_goes_out_before_the_first_status(spread):
    spread.renew(encode_plan(plan()))
    _, received = await joined(spread)
    await asyncio.sleep(0.05)
    assert received == []
    spread.publish(Status())
    await until(lambda: len(received) == 2)


async def test_a_worker_that_has_missed_a_message_is_sent_everything_again(spread):
    spread.renew(encode_plan(plan()))
    spread.publish(Status(1))
    worker, received = await joined(spread)
    await until(lambda: len(received) == 2)
    worker.send(Hello())
    await until(lambda: len(received) == 4)
    assert received[2:] == [FullStatus(1, Status(1)), encode_plan(plan())]


async def greeted(spread):
    """Links a worker that says hello and doesn't read."""
    ours, theirs = pair()
    theirs.send(pack(Hello()).content)
    spread.join(1, ours)
    await until(lambda: spread._peers[1].greeted)
    return theirs


async def test_a_worker_that_does_not_read_gets_what_it_missed_later(spread, monkeypatch):
    monkeypatch.setattr(link_module, "WAITING_MAX_BYTES", 1000)
    spread.renew(encode_plan(plan()))
    spread.publish(Status(1))
    theirs = await greeted(spread)
    servers = {f"pool/{n}": State.DOWN for n in range(500)}
    for generation in range(2, 99):  # far more than the socket's buffers hold
        spread.publish(Status(generation, servers=servers if generation % 2 else {}))
    assert spread._peers[1].number < spread.number
    received = []
    spread.opened.append(Link(theirs, received.append, lambda: None))

    def paid():
        spread.settle()
        return bool(received) and received[-1] == FullStatus(spread.number, spread.status)

    await until(paid)
    assert spread._peers[1].number == spread.number


async def test_a_status_never_waits_behind_large_messages_and_nothing_is_sent_twice(spread):
    spread.renew(encode_plan(replace(plan(), counters={str(n): bytes(100) for n in range(50_000)})))
    spread.renew(NewTables("stamp", SharedBytes(bytes(50 << 20))))
    spread.publish(Status(1))
    theirs = await greeted(spread)
    for generation in range(2, 30):
        spread.publish(Status(generation))
        assert spread._peers[1].number == spread.number
    assert not spread._peers[1].link._waiting  # all of it is in the socket, whose buffer has 200 kB
    received = []
    spread.opened.append(Link(theirs, received.append, lambda: None))
    await until(lambda: len(received) == 31)
    spread.settle()
    await asyncio.sleep(0.01)
    assert [type(message) for message in received] == [
        FullStatus,
        NewPlan,
        NewTables,
        *[StatusChange] * 28,
    ]
    assert len(received[2].image.data) == 50 << 20


async def test_workers_share_the_memory_of_a_large_message_and_give_it_back(spread, monkeypatch):
    name = f"test-{uuid.uuid4()}"  # other tests of this process leave such files, too
    create = linux.memfd_create
    monkeypatch.setattr(linux, "memfd_create", lambda _: create(name))

    def open_files():
        return sum(
            name in os.path.realpath(descriptor) for descriptor in Path("/proc/self/fd").iterdir()
        )

    def maps():
        return [
            line.split()[4]
            for line in Path("/proc/self/maps").read_text().splitlines()
            if name in line
        ]

    spread.publish(Status(1))
    received = []
    for slot in (1, 2):
        ours, theirs = pair()
        spread.opened.append(Link(theirs, received.append, lambda: None))
        spread.join(slot, ours)
        spread.opened[-1].send(Hello())
    await until(lambda: len(received) == 2)
    spread.renew(NewTables("stamp", SharedBytes(b"x" * 1_000_000)))
    await until(lambda: len(received) == 4)
    views = [message.image.data for message in received[2:]]
    assert all(view.readonly and bytes(view[-2:]) == b"xx" for view in views)
    assert len(maps()) == 2
    assert len(set(maps())) == 1  # one inode
    spread.renew(NewTables("stamp", SharedBytes(b"")))
    del views
    received.clear()
    await until(lambda: len(received) == 2)
    received.clear()
    assert maps() == []
    assert open_files() == 1  # the newest one, for workers to come


async def test_files_that_nobody_reads_are_limited(spread):
    ours, theirs = pair()
    link = Link(ours, print, lambda: None)
    spread.opened.append(link)
    large = Sessions("pool", ((bytes(100_000), ""),))
    assert [link.send(large) for _ in range(UNREAD_FILES_MAX + 2)] == [True] * UNREAD_FILES_MAX + [
        False
    ] * 2
    assert link.send(Hello())
    received = []
    spread.opened.append(Link(theirs, received.append, lambda: None))
    await until(lambda: len(received) == UNREAD_FILES_MAX + 1)
    assert link.send(large)


async def test_what_waits_is_sent_in_order_when_the_other_end_reads(spread):
    ours, theirs = pair()
    link = Link(ours, print, lambda: None)
    sent = [Hello(frozenset({number})) for number in range(5000)]
    assert all(link.send(message) for message in sent)
    assert link._waiting
    received = []
    spread.opened += [link, Link(theirs, received.append, lambda: None)]
    await until(lambda: len(received) == len(sent))
    assert received == sent


async def test_the_supervisor_keeps_what_a_new_worker_needs(spread):
    ours, supervisor = pair()
    ours.setblocking(False)
    with ours, supervisor:
        spread.keep_in(ours)
        spread.renew(encode_plan(plan()))
        spread.publish(Status(1))
        spread.publish(Status(2))
        kept = {}
        for _ in range(3):
            kind, files, _, _ = socket.recv_fds(supervisor, 64, 1)
            kept[kind] = unpack(SealedMemory(files[0]))
        assert kept == {
            b"NewPlan": encode_plan(plan()),
            b"FullStatus": FullStatus(2, Status(2)),
        }


async def test_without_memory_publishing_is_tried_again(spread, monkeypatch):
    _, received = await joined(spread)
    with monkeypatch.context() as patch:
        patch.setattr(linux, "memfd_create", lambda *_: os.open("/none", os.O_RDONLY))
        spread.renew(encode_plan(plan()))
        spread.publish(Status(1))
        await until(lambda: len(received) == 1)
    spread.settle()
    await until(lambda: len(received) == 2)
    assert isinstance(received[1], NewPlan)


async def test_a_new_worker_is_not_sent_the_files_that_it_has(spread):
    spread.renew(encode_plan(plan()))
    spread.publish(Status(1))
    has = frozenset({spread._bulk[NewPlan].file.number})
    spread.renew(NewTables("stamp", SharedBytes(b"")))
    ours, theirs = pair()
    received = []
    spread.opened.append(Link(theirs, received.append, lambda: None))
    spread.join(1, ours)
    spread.opened[0].send(Hello(has))
    await until(lambda: len(received) == 2)
    assert [type(message) for message in received] == [FullStatus, NewTables]


def linked(receive):
    ours, theirs = pair()
    return Link(ours, lambda _: None, lambda: None), Link(theirs, receive, lambda: None)


async def test_messages_of_one_iteration_share_a_packet():
    ours, theirs = pair()
    with theirs:
        link = Link(ours, lambda _: None, lambda: None)
        for number in range(20):
            link.send_soon(StatusChange(number, {}))
        await asyncio.sleep(0)
        link.close()
        assert theirs.recv(link_module.PACKET_MAX_BYTES)
        assert theirs.recv(link_module.PACKET_MAX_BYTES) == b""


async def test_a_burst_of_any_sizes_arrives_whole_and_in_order():
    received = []
    sender, receiver = linked(received.append)
    sizes = [*[0] * 3000, *[4096] * 200, 100_000, 1]
    messages = [StatusChange(number, {"text": "x" * size}) for number, size in enumerate(sizes)]
    for message in messages:
        sender.send_soon(message)
    sender.send(Hello())
    await until(lambda: len(received) > len(messages))
    assert received == [*messages, Hello()]
    sender.close()
    receiver.close()


async def test_a_message_that_fails_leaves_the_rest_of_its_packet_alone(caplog):
    received = []
    sender, receiver = linked(lambda message: received.append(1 / message.number))
    sender.send_soon(StatusChange(0, {}))
    sender.send_soon(StatusChange(1, {}))
    await until(lambda: received == [1])
    assert "a message from another process failed" in caplog.text
    sender.close()
    receiver.close()
