"""When a receiver that fails is tried again."""

import asyncio
import contextlib
from dataclasses import replace
from itertools import pairwise

import pytest

from gslb.config.schema.alerts import ReceiverSection
from gslb.control.alerts import notifications
from gslb.control.alerts.models import AlertEvent, Notification
from gslb.control.hooks import HookFailed
from tests.support.clocks.manual_clock import ManualClock

PAGE = AlertEvent("firing", "region_down", "eu", "region eu is down", "page", "f00d", 1.0)
OTHER = replace(PAGE, fingerprint="beef")


@pytest.fixture
def play(monkeypatch, tmp_path):
    """Offers `due(second)` each second to a failing receiver; returns it, and the times of its attempts."""

    async def run(error, due, for_s):
        clock, attempts = ManualClock(), []

        async def call(*_, **__):
            raise error

        monkeypatch.setattr(notifications, "time", clock)
        monkeypatch.setattr(notifications, "call", call)
        settings = ReceiverSection(exec=("true",))
        receiver = notifications.AlertReceiver("ops", settings, tmp_path, lambda _: None)
        task = asyncio.create_task(
            receiver.run(
                lambda alerts: Notification(cluster="c", node="n", subject="s", alerts=alerts),
                lambda _: attempts.append(clock.now),
            )
        )
        for clock.now in range(for_s):
            receiver.offer(due(clock.now))
            await asyncio.sleep(0)
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task
        return receiver, attempts

    return run


@pytest.mark.parametrize(
    ("status", "retry_after_s", "first_s", "last_s"),
    [
        (0, 0, 1, 60),
        (503, 0, 1, 60),
        (408, 0, 1, 60),
        (429, 0, 1, 60),
        (429, 120, 120, 120),
        (403, 0, 15, 300),
    ],
)
async def test_the_pauses_depend_on_the_response(play, status, retry_after_s, first_s, last_s):
    error = HookFailed("no", status=status, retry_after_s=retry_after_s)
    receiver, attempts = await play(error, lambda _: [PAGE], 1200)
    pauses_s = [later - earlier for earlier, later in pairwise(attempts)]
    assert (pauses_s[0], pauses_s[-1]) == (first_s, last_s)
    assert pauses_s == sorted(pauses_s)
    assert receiver.failed_at is not None


@pytest.mark.parametrize(("retry_after_s", "is_tried"), [(0, True), (900, False)])
async def test_a_new_page_waits_only_for_retry_after(play, retry_after_s, is_tried):
    error = HookFailed("no", status=400, retry_after_s=retry_after_s)
    _, attempts = await play(error, lambda now: [PAGE] if now < 200 else [PAGE, OTHER], 210)
    assert (200 in attempts) == is_tried


async def test_one_failure_is_no_problem(play):
    receiver, _ = await play(HookFailed("no", status=503), lambda now: [] if now else [PAGE], 60)
    assert (receiver.failed, receiver.failed_at) == (1, None)


async def test_the_end_of_an_alert_replaces_its_page(play):
    end = replace(PAGE, status="resolved")
    receiver, _ = await play(HookFailed("no"), lambda now: [PAGE if now < 30 else end], 60)
    assert (receiver.describe().queued, receiver.dropped) == (1, 1)
