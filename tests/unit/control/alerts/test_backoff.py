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


def notification_of(alerts):
    return Notification(cluster="c", node="n", subject="s", alerts=alerts)


@pytest.fixture
def play(monkeypatch, tmp_path):
    """Offers `due(second)` each second to a failing receiver; returns it, and the times of its attempts."""

    async def run(error, due, for_s):
        clock, attempts = ManualClock(), []

        async def call(*_, **__):
            raise error(clock.now) if callable(error) else error

        monkeypatch.setattr(notifications, "time", clock)
        monkeypatch.setattr(notifications, "call", call)
        settings = ReceiverSection(exec=("true",))
        receiver = notifications.AlertReceiver("ops", settings, tmp_path, lambda _: None)
        task = asyncio.create_task(
            receiver.run(
                notification_of,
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
        (429, 45, 45, 60),
        (429, 120, 60, 60),
        (503, 300, 60, 60),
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


@pytest.mark.parametrize(("retry_after_s", "is_tried"), [(0, True), (290, False)])
async def test_a_new_page_waits_only_for_retry_after(play, retry_after_s, is_tried):
    error = HookFailed("no", status=400, retry_after_s=retry_after_s)
    _, attempts = await play(error, lambda now: [PAGE] if now < 40 else [PAGE, OTHER], 50)
    assert (40 in attempts) == is_tried


async def test_one_failure_is_no_problem(play):
    receiver, _ = await play(HookFailed("no", status=503), lambda now: [] if now else [PAGE], 60)
    assert (receiver.failed, receiver.failed_at) == (1, None)


async def test_the_end_of_an_alert_replaces_its_page(play):
    end = replace(PAGE, status="resolved")
    receiver, _ = await play(HookFailed("no"), lambda now: [PAGE if now < 30 else end], 60)
    assert (receiver.describe().queued, receiver.dropped) == (1, 1)


@pytest.mark.parametrize("status", [404, 503])
async def test_a_burst_of_alerts_does_not_use_up_the_short_pauses(play, status):
    def due(now):
        return [replace(PAGE, fingerprint=f"{number:04}") for number in range(min(now + 1, 14))]

    _, attempts = await play(HookFailed("no", status=status), due, 45)
    assert max(later - earlier for earlier, later in pairwise([*attempts, 45])) <= 15


async def test_a_refusal_after_other_errors_is_the_first(play):
    """A proxy may respond with 404 for a moment while its receiver starts."""
    _, attempts = await play(
        lambda now: HookFailed("no", status=503 if now < 40 else 404), lambda _: [PAGE], 60
    )
    assert attempts[-2:] == [42, 57]


@pytest.mark.parametrize(("level", "expected"), [("page", [0, 60, 120]), ("ticket", [0])])
async def test_only_tickets_wait_for_a_long_retry_after(play, level, expected):
    """Maintenance pages name an hour, however short the maintenance is."""
    error = HookFailed("no", status=503, retry_after_s=3600)
    _, attempts = await play(error, lambda _: [replace(PAGE, level=level)], 150)
    assert attempts == expected


@pytest.mark.parametrize(("takes_s", "expected"), [(12, [0, 11]), (1000, [0, 11, 37, 63, 89])])
async def test_a_slow_receiver_gets_more_time_instead_of_more_copies(
    monkeypatch, tmp_path, takes_s, expected
):
    clock, attempts, accepted = ManualClock(), [], []

    async def call(hook, *_, **__):
        attempts.append(clock.now)
        clock.now += min(takes_s, hook.timeout_s)
        if takes_s > hook.timeout_s:
            raise HookFailed("timed out")

    monkeypatch.setattr(notifications, "time", clock)
    monkeypatch.setattr(notifications, "call", call)
    settings = ReceiverSection(exec=("true",))
    receiver = notifications.AlertReceiver("ops", settings, tmp_path, accepted.append)
    task = asyncio.create_task(receiver.run(notification_of, lambda _: None))
    clock.now = 0
    while clock.now < 100:
        receiver.offer([] if accepted else [PAGE])
        await asyncio.sleep(0)
        clock.now += 1
    task.cancel()
    assert attempts == expected
