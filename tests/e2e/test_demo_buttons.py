"""The demo's buttons in a real browser. test_live_demo.py tests what is behind them."""

import asyncio
import json
import re
from contextlib import closing

import pytest

from tests.e2e.support.live_demo import START_S, live_demo
from tests.support.clusters.sandbox import until
from tests.support.http.browser import Browser

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.needs("chromium")]

CARD = ".demo-panel [data-region=eu-west]"


async def wait_for_text(browser, selector, pattern):
    async with asyncio.timeout(START_S):
        while not re.search(
            pattern, await browser.look(f"document.querySelector({selector!r})?.innerText") or ""
        ):
            await asyncio.sleep(0.1)


async def click(browser, number=0):
    await browser.look(f"document.querySelectorAll('{CARD} button')[{number}].click()")


def override(sandbox, action):
    with closing(sandbox.own_socket()) as connection:
        connection.request(
            "POST", "/v1/overrides", json.dumps({"target": "eu-west", "action": action})
        )
        assert connection.getresponse().status == 200


async def test_a_click_on_kill_needs_the_token_and_shows_the_failover_time(small, tmp_path):
    with live_demo(small) as demo:
        demo.wait_until_printed()
        small.wait_ready(START_S)
        until(lambda: small.region_of() == "eu-west", START_S, "Berlin gets eu-west")
        async with Browser(tmp_path / "browser") as browser:
            await browser.open(small.admin)
            await wait_for_text(browser, "body", "Your token: ")

            await browser.clear()
            await browser.open(demo.address)
            await wait_for_text(browser, "body", "Signed in as")
            await wait_for_text(browser, CARD, r"Running\s+Kill\s+Slow\s+Errors")
            await click(browser, 1)
            await wait_for_text(browser, CARD, r"answer late\s+Kill\s+Repair\s+Errors")
            await click(browser, 1)
            await wait_for_text(browser, CARD, r"Running\s+Kill\s+Slow\s+Errors")
            await click(browser, 2)
            await wait_for_text(browser, CARD, r"answer with 500\s+Kill\s+Slow\s+Repair")
            await click(browser)  # a kill also ends that fault
            await wait_for_text(
                browser, CARD, r"DNS failed over in \d+\.\d\ss to us-east\s+Start again$"
            )
            assert small.region_of() == "us-east"
            await click(browser)
            await wait_for_text(browser, CARD, r"Back in DNS after \d+\.\d\ss\s+Kill")

            await click(browser)
            await wait_for_text(browser, CARD, "DNS failed over")
            await asyncio.to_thread(override, small, "down")
            await click(browser)
            await wait_for_text(
                browser, CARD, r"Running, but an override keeps it out of DNS: forced down\. End…"
            )
            await asyncio.to_thread(override, small, "auto")
            await wait_for_text(browser, CARD, "Back in DNS")
            assert browser.errors == []
