"""The report of a drill as a file, in a real browser: it shows what was measured, and needs nothing beside itself."""

import asyncio
import json
import re
from dataclasses import replace

import pytest

from gslb.control.status.history.models import EventResponse
from gslb.tools.drill.html_report import html_report
from gslb.tools.drill.report import Drill, DrillRequest, dashboard_url, evaluate, measurement_rows
from tests.support.browser import Browser
from tests.support.sample_drill import drill
from tests.support.sandbox import patience

BEGAN_S = 1_798_138_626.0  # 18:57:06 UTC
EVIL = (
    "<img src=x onerror=document.title='stolen'></script><script>document.title='stolen'</script>"
)


def seen(**changes):
    requests = [
        DrillRequest(
            at / 10, "TTL-respecting", not 0 <= at < 20, "", "" if 0 <= at < 20 else "us", 0.05
        )
        for at in range(-20, 160)
    ]
    events = [
        EventResponse(
            at=BEGAN_S + 2,
            node="edge-1",
            kind="region",
            subject="eu",
            state="down",
            text=f"{EVIL} is down",
            author="",
            details={},
        )
    ]
    return replace(drill(requests=requests), started_unix_s=BEGAN_S, events=events, **changes)


def content(observations):
    text = html_report(evaluate(observations), observations)
    return json.loads(
        re.search(r'<script type="application/json" id="drill">(.*?)</script>', text)[1]
    )


def test_the_curves_are_the_requests_of_the_drills_clients():
    line = content(seen())["timeline"]
    at = line["times"].index(BEGAN_S + 1.5)
    assert (line["error_rate"][at], line["regions"]["us"][at]) == (1.0, 0)
    assert (line["error_rate"][at + 1], line["regions"]["us"][at + 1]) == (0.0, 10)
    assert set(line["requests_per_s"]) == {10}


def test_a_long_drill_has_few_points():
    requests = [DrillRequest(at, "TTL-respecting", True, "", "us") for at in range(-2, 3600)]
    assert (
        300
        < len(content(replace(seen(), requests=requests, duration_s=3590.0))["timeline"]["times"])
        <= 400
    )


def test_the_last_wrong_answer_is_marked_only_if_there_was_a_last_one():
    labels = {
        event["label"]: event["at"] - BEGAN_S
        for event in content(seen())["events"]
        if event.get("label")
    }
    assert labels == {"fault": 0, "last wrong answer": pytest.approx(1.9)}
    late = [
        answer if answer.source == "dns" else replace(answer, region="eu")
        for answer in drill().answers
    ]
    assert [
        event["label"] for event in content(seen(answers=late))["events"] if event.get("label")
    ] == ["fault"]


def test_the_time_of_a_drill_on_the_dashboard_of_a_node():
    assert (
        dashboard_url("http://127.0.0.1:9470/", BEGAN_S, BEGAN_S + 20)
        == "http://127.0.0.1:9470/#time/2026-12-24T18:57:16/900"
    )
    assert dashboard_url("http://127.0.0.1:9470", BEGAN_S, BEGAN_S + 3600).endswith("/21600")


async def opened(browser, file, observations, fragment=""):
    """The text of the report."""
    file.write_text(html_report(evaluate(observations), observations))
    await browser.open("about:blank")
    await browser.open(f"file://{file}{fragment}")
    async with asyncio.timeout(15 * patience()):
        while not await browser.look("document.querySelector('#main')?.children.length"):
            await asyncio.sleep(0.05)
    return await browser.look("document.body.textContent")


@pytest.mark.needs("chromium")
@pytest.mark.slow
async def test_the_file_has_all_that_it_needs_also_for_a_drill_of_nothing(tmp_path):
    file = tmp_path / "drill.html"
    observations = seen(description=EVIL)
    async with Browser(tmp_path / "browser") as browser:
        text = (await opened(browser, file, observations)).replace("\xa0", " ")
        for name, value in measurement_rows(evaluate(observations)):
            assert name in text and value in text
        assert "last wrong answer" in text and "Drill of eu (kill): passed" in text
        assert await browser.look("document.querySelectorAll('.chart').length") >= 3
        assert await browser.look("document.title") == "Drill of eu"
        loaded = await browser.look("performance.getEntriesByType('resource').map(one => one.name)")
        assert [url for url in loaded if not url.startswith("data:")] == []
        assert browser.errors == []
        # the proof that it would be noticed
        await browser.look("fetch('http://127.0.0.1:1/').catch(() => 0)")
        assert "Content Security Policy" in browser.errors[0]
        browser.errors.clear()
        await browser.look("document.querySelector('.events a').click()")  # every moment has a link
        async with asyncio.timeout(15 * patience()):
            while "The whole drill" not in await browser.look("document.body.innerText"):
                await asyncio.sleep(0.05)
        assert browser.errors == []
        text = await opened(browser, tmp_path / "empty.html", Drill("eu", "kill", 5.0, (), (), ()))
        assert "there were no requests" in text and "Drill of eu (kill): failed" in text
        assert browser.errors == []
