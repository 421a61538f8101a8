"""The dashboard in a real browser, as its tests see and use it."""

import asyncio
import contextlib
import json
import re
from pathlib import Path

from tests.e2e.support.axe import axe_core
from tests.support.clusters.sandbox import patience
from tests.support.http.browser import Browser

PHONE, DESK = 375, 1440


def new_browser(folder: Path) -> Browser:
    # not a new one for each tab
    one_renderer = "--disable-site-isolation-trials", "--renderer-process-limit=1"
    return Browser(folder / "browser", flags=one_renderer)


class Page:
    """What somebody sees and does there."""

    def __init__(self, browser: Browser, address: str) -> None:
        self.browser, self.node = browser, address.partition("#")[0]

    async def resize(self, width: int) -> None:
        await self.browser.call(
            "Emulation.setDeviceMetricsOverride",
            width=width,
            height=900,
            deviceScaleFactor=1,
            mobile=width == PHONE,
        )

    async def show(self, view: str) -> str:
        """Opens a view; returns its text."""
        await self.browser.look(  # in one step: else the view before could be drawn once more
            f"document.querySelector('#main').replaceChildren(); history.replaceState(null, '', {'#' + view!r});"
            "dispatchEvent(new Event('hashchange'))"
        )
        await self.shows("")
        return await self.text()

    async def text(self) -> str:
        return await self.browser.look("document.body.innerText") or ""

    async def shows(self, pattern: str, deadline_s: float = 15.0) -> str:
        """Waits until the page has a text; returns it all."""
        text = ""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(deadline_s * patience()):
                while True:
                    drawn = await self.browser.look(
                        "document.querySelector('#main').children.length"
                    )
                    if drawn and re.search(pattern, text := await self.text()):
                        return text
                    await asyncio.sleep(0.1)
        raise AssertionError(f"{pattern!r} is not in:\n{text}")

    async def until(self, expression: str, deadline_s: float = 15.0) -> None:
        """Waits until a JavaScript expression is true."""
        async with asyncio.timeout(deadline_s * patience()):
            while not await self.browser.look(expression):
                await asyncio.sleep(0.1)

    async def click(self, text: str) -> None:
        """Clicks the button with this text."""
        buttons = "[...document.querySelectorAll('button')]"
        await self.browser.look(
            f"{buttons}.find(one => one.textContent.includes({json.dumps(text)})).click()"
        )

    async def enter(self, label: str, value: str) -> None:
        """Chooses or types a value in the field with this label, which keeps the focus."""
        await self.browser.look(
            f"{{const field = {field(label)}; field.focus(); field.value = {json.dumps(value)};"
            "for (const kind of ['input', 'change']) field.dispatchEvent(new Event(kind));"
            "field.form?.requestSubmit()}"
        )

    async def value(self, label: str) -> str:
        return await self.browser.look(f"{field(label)}.value")

    async def section(self, name: str) -> str:
        return await self.browser.look(f"document.querySelector('section.{name}').innerText")

    async def refreshed(self) -> None:
        """Waits until the view has been drawn again."""
        await self.browser.look("document.querySelector('#main h2').isOld = true")
        await self.until("!document.querySelector('#main h2').isOld")

    async def select(self, words: str) -> None:
        """Selects the first occurrence of some words, which are in one text node."""
        await self.browser.look(
            f"{{const words = {json.dumps(words)};"
            "const walker = document.createTreeWalker(main, NodeFilter.SHOW_TEXT);"
            "while (walker.nextNode() && !walker.currentNode.data.includes(words));"
            "const node = walker.currentNode, start = node.data.indexOf(words);"
            "getSelection().setBaseAndExtent(node, start, node, start + words.length)}"
        )
        assert await self.selection() == words

    async def selection(self) -> str:
        return await self.browser.look("String(getSelection())")

    async def assert_accessible(self, view: str) -> None:
        """axe-core finds no violation. Without npm, there is no check."""
        if not await self.browser.look("'axe' in window"):
            await self.browser.look(f"{axe_core()}; null")
        found = await self.browser.look(
            "window.axe?.run({resultTypes: ['violations']}).then(found => found.violations.map("
            "one => [one.id, one.nodes.map(node => node.html).slice(0, 3)])) ?? []"
        )
        assert found == [], view

    async def assert_fits(self, width: int, view: str) -> None:
        """Nothing is wider than the screen. `innerWidth` would not tell: a phone zooms out until everything fits."""
        assert await self.browser.look("document.documentElement.scrollWidth") <= width, view
        cut_off = await self.browser.look(
            "[...document.querySelectorAll('.table, .alarm, .problems h3')]"
            ".filter(one => one.scrollWidth > one.clientWidth).map(one => one.innerText)"
        )
        assert cut_off == [], view


def set_override(sandbox, **order):
    with contextlib.closing(sandbox.own_socket()) as connection:
        connection.request("POST", "/v1/overrides", json.dumps(order))
        response = connection.getresponse()
        assert response.status == 200, response.read()


def field(label: str) -> str:
    """The JavaScript expression for the field with this label."""
    return f"document.querySelector('#main :is(select, input)[aria-label=\"{label}\"]')"


@contextlib.asynccontextmanager
async def opened(browser, address, script=""):
    try:
        if script:
            await browser.call("Page.addScriptToEvaluateOnNewDocument", source=script)
        page = Page(browser, address)
        await page.resize(DESK)
        await browser.open(address)
        await page.shows("Clients|Your token: ")
        yield page
    finally:
        await browser.clear()
