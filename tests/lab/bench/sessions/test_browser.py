"""A real browser: somebody logs in, the region is lost, and a reload shows the page."""

import os
import time

import pytest

from tests.lab.bench.sessions.cluster import ShopCluster
from tests.support.browser import Browser

# its port 53 is of this test alone
DNS = f"127.53.{os.getpid() >> 8 & 255}.{os.getpid() & 255 or 1}"
BROWSER_KEEPS_S = 60.0  # an answer of DNS, whatever its TTL


@pytest.mark.browser
@pytest.mark.timeout(240)
@pytest.mark.needs("chromium", "namespaces", "unshare", "redis-server")
async def test_a_reload_after_the_loss_of_a_region_shows_the_page_to_the_user_who_is_logged_in(
    tmp_path,
):
    shop = ShopCluster(tmp_path)
    file = shop.box.file("gslb.yaml")
    file.prepend("edge/dns/listen", f"{DNS}:53")
    # With the addresses of two regions the browser tries the second one at once.
    file.add("services/www.example.com/steering", ["nearest", {"limit": {"regions": 2}}])
    with shop:
        async with Browser(tmp_path / "browser", DNS) as browser:

            async def shows(text: str, deadline_s: float) -> float:
                """Presses reload until the page shows `text`; returns the seconds it took."""
                started = time.monotonic()
                while (waited := time.monotonic() - started) < deadline_s:
                    if (
                        await browser.look(
                            "document.readyState == 'complete' && document.body.innerText"
                        )
                        == text
                    ):
                        return waited
                    await browser.reload()
                raise AssertionError(
                    f"not within {deadline_s} s: {await browser.look('document.body.innerText')}"
                )

            page = f"http://www.example.com:{shop.port}/cookie/store"
            await browser.open(f"{page}/login?ann")
            await shows("ann", 20)
            await browser.open(f"{page}/account")
            await shows("ann", 20)
            shop.lose("eu-west")
            assert await shows("ann", BROWSER_KEEPS_S) < BROWSER_KEEPS_S / 3
