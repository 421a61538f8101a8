"""The history on a real disk: restarts, limits, and a file that can't be used."""

import pytest

from gslb.common.events import Event
from gslb.control.cluster.members import Members
from gslb.control.status.history import component, database
from gslb.control.status.history.component import History
from gslb.control.status.history.entries import EventFilter
from gslb.control.status.history.timeline import FailureRate, Moment


@pytest.fixture
def context(new_node):
    return new_node().context


@pytest.fixture
async def history(context):
    history = History(context, Members("edge-1", has_store=False))
    yield history
    await history.stop()


def drain(context, *regions):
    for region in regions:
        context.events.append(Event("override", region, "drain", "", "", {}, len(context.events)))


async def subjects(history, limit=10, **wanted):
    return [event.subject for event in await history.events(EventFilter(**wanted), limit)]


async def test_events_survive_a_restart_and_inherited_ones_count_once(context, history):
    drain(context, "eu", "us")
    await History(context, Members("edge-1", has_store=True)).stop()
    context.events.pop()
    await history._save()
    assert await subjects(history) == ["us", "eu"]


async def test_limit_applies_after_the_filter(context, history):
    drain(context, "eu", "eu/web/1", "eu-2", "us")
    await history._save()
    assert await subjects(history, limit=1, subject="eu") == ["eu/web/1"]
    assert await subjects(history, kind="alert") == []


async def test_a_saved_event_is_found_by_a_related_name(context, history):
    context.events.append(Event("clients", "eu", "left", "", "", {}, 0.0, related=("us-east",)))
    await history._save()
    assert await subjects(history, subject="us-east") == ["eu"]
    assert await subjects(history, subject="left") == []


async def test_oldest_events_are_deleted_at_the_limit(context, history, monkeypatch):
    monkeypatch.setattr(database, "EVENTS_MAX", 2)
    drain(context, "a", "b", "c")
    await history._save()
    assert await subjects(history) == ["c", "b"]


async def test_old_traffic_is_deleted_and_a_long_step_shows_a_short_outage(history, monkeypatch):
    monkeypatch.setattr(database, "MOMENTS_MAX", 40)
    for at_s in range(0, 300, 5):
        history.add_moment(Moment(at_s, 1.0, 0.5 if at_s == 235 else 0.0, None, {}))
    await history._save()
    assert [moment.error_rate for moment in await history.moments(0, 300, 100)] == [0.0, 0.5]


async def test_traffic_waits_for_a_full_batch_unless_requests_fail(history):
    await history._save()
    for at_s in (0, 5):
        history.add_moment(Moment(at_s, 1.0, 0.1 - at_s / 100, None, {}))
        await history._save(moments_min=9)
    assert len(history._unsaved_moments) == 2
    assert [moment.at_s for moment in await history.moments(0, 99, 100)] == [0]

    history.add_moment(
        Moment(10, 1.0, 0.5, None, {}, 0.0, (FailureRate("www", "eu", 1.0, 0.5, "eu"),))
    )
    await history._save(moments_min=9)
    assert not history._unsaved_moments


async def test_newest_rows_wait_in_memory_while_the_file_is_unusable(
    context, history, monkeypatch, caplog
):
    monkeypatch.setattr(component, "UNSAVED_MAX", 2)
    (context.directory.path / database.FILE).mkdir()  # not even root can write this
    drain(context, "a", "b", "c")
    history.add_moment(Moment(1.0, 1.0, None, None, {}))
    await history._save()
    assert await subjects(history) == ["c", "b"]
    assert len(await history.moments(0, 9, 5)) == 1
    assert history.storage_error
    assert caplog.messages == ["the history can't be written; the node continues without it"]

    (context.directory.path / database.FILE).rmdir()
    await history._save()
    assert history.storage_error is None
    assert await subjects(history) == ["c", "b"]


async def test_damaged_file_is_replaced(context, history):
    (context.directory.path / database.FILE).write_bytes(b"not a database" * 900)
    await history._save()
    assert "corrupt" in history.storage_error
    await history._save()
    assert history.storage_error is None
