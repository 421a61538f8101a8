"""The sessions that control keeps for new workers, and saves for its successor."""

import time
from types import SimpleNamespace

import pytest

from gslb.balancer.algorithms.round_robin import RoundRobin
from gslb.control.balancing.sessions import component as module
from gslb.control.balancing.sessions.component import SessionSync
from gslb.model import Balancer, Pool, Sticky
from gslb.runtime.messages import Sessions
from gslb.runtime.publisher import Publisher
from gslb.store.directory import StateDirectory

ENTRIES = tuple((bytes([number]) * 16, f"web-{number}") for number in range(4))


@pytest.fixture
def control(tmp_path):
    """Starts the part of a new control process, with the same state directory."""
    directory = StateDirectory(tmp_path, "eu-west")

    def start(*, records=False, **sticky) -> SessionSync:
        pools = {
            "web": Pool("web", (), RoundRobin(), sticky=Sticky(**{"by": "learned:SID"} | sticky))
        }
        plans = SimpleNamespace(
            plan=SimpleNamespace(balancer=Balancer("eu-west", (), pools), session_records=records)
        )
        context = SimpleNamespace(region="eu-west", directory=directory, unix_s=time.time)
        return SessionSync(context, plans, Publisher())

    yield start
    directory.close()


async def test_a_new_worker_gets_all_sessions_also_after_a_restart(control):
    first = control()
    assert first._publisher.greeting() == []
    first._receive_sessions(1, Sessions("web", ENTRIES))
    first._receive_sessions(1, Sessions("removed", ENTRIES))
    assert first._publisher.greeting() == [Sessions("web", ENTRIES)]
    await first.stop()
    assert control()._publisher.greeting() == [Sessions("web", ENTRIES)]
    assert control()._publisher.greeting() == []  # after a crash they would be out of date


async def test_expired_sessions_and_those_beyond_the_limit_are_not_restored(control, monkeypatch):
    monkeypatch.setattr(module, "HANDOVER_SESSIONS_MAX", 2)
    last = [Sessions("web", ENTRIES[2:])]
    for later_s, records, restored in (
        (70, False, last),
        (101, False, []),
        (50, True, last),
        (70, True, []),
    ):
        part = control(ttl_s=100.0)
        part._receive_sessions(1, Sessions("web", ENTRIES))
        await part.stop()
        later = time.time() + later_s
        with monkeypatch.context() as patched:
            patched.setattr(time, "time", lambda later=later: later)
            assert control(ttl_s=100.0, records=records)._publisher.greeting() == restored


async def test_sessions_by_our_cookie_need_no_table(control):
    part = control(by="cookie")
    part._receive_sessions(1, Sessions("web", ENTRIES))
    assert part._publisher.greeting() == []


async def test_a_session_is_as_old_after_a_restart_as_before(control, monkeypatch):
    """A record of another region that is newer counts more."""
    began = time.time()
    monkeypatch.setattr(time, "time", lambda: began)
    first = control(records=True)
    first._receive_sessions(1, Sessions("web", ENTRIES))
    monkeypatch.setattr(time, "time", lambda: began + 50)
    await first.stop()
    rows = control(records=True)._tables["web"].newest(int(began) + 50, 10)
    assert {at for *_, at in rows} == {int(began)}
