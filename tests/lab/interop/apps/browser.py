"""Chromium uses the Django site. It uploads 80 files at once, as a page for photos does, and logs in."""

import asyncio
from functools import partial

from tests.lab.interop.apps import django_form
from tests.lab.interop.apps.application import COMMAND_MAX_S, Application, Entry
from tests.support.http.browser import Browser

FILES = 80
FILE_BYTES = 2_000_000
UPLOAD = """Promise.all([...document.querySelector("#files").files].map(async (file) => {
    const body = new FormData(document.forms[0]);
    body.set("text", file.name);
    body.set("attachment", file);
    try {
        const response = await fetch("/", {method: "POST", body});
        return [file.name, response.ok ? (await response.json()).digest : `status ${response.status}`];
    } catch (error) {
        return [file.name, String(error)];
    }
})).then(Object.fromEntries)"""
RESULT = 'document.querySelector("#result, .error-code, h1")?.textContent'  # or an error
PROTOCOL = 'performance.getEntriesByType("navigation")[0].nextHopProtocol'


async def _upload(entry: Entry, protocol: str) -> None:
    digests = {
        f"{number}.jpg": entry.random_file(f"{number}.jpg", FILE_BYTES) for number in range(FILES)
    }
    flags = ("--ignore-certificate-errors", *(() if protocol == "h2" else ("--disable-http2",)))
    async with (
        Browser(entry.folder / "browser", flags=flags) as browser,
        asyncio.timeout(COMMAND_MAX_S),
    ):
        await browser.open(f"{entry.url}/")
        while not await browser.look('document.querySelector("#files") !== null'):
            await asyncio.sleep(0.05)
        assert await browser.look(PROTOCOL) == protocol
        chooser = (
            await browser.call("Runtime.evaluate", expression='document.querySelector("#files")')
        )["result"]
        files = [str(entry.folder / name) for name in digests]
        await browser.call("DOM.setFileInputFiles", objectId=chooser["objectId"], files=files)
        received = await browser.look(UPLOAD)
    mismatched = [
        received.get(name) for name, digest in digests.items() if received.get(name) != digest
    ]
    assert not mismatched, f"{len(mismatched)} of {FILES} uploads failed: {set(mismatched)}"


def upload(protocol: str, entry: Entry) -> None:
    asyncio.run(_upload(entry, protocol))


async def _result_of(entry: Entry, page: str) -> str:
    """Opens a page, which submits a form by itself, and returns the text at which that ends."""
    async with (
        Browser(entry.folder / "browser", flags=("--ignore-certificate-errors",)) as browser,
        asyncio.timeout(COMMAND_MAX_S),
    ):
        await browser.open(f"{entry.url}/{entry.url.removeprefix('https://')}/{page}")
        while not (result := await browser.look(RESULT)):
            await asyncio.sleep(0.05)
        return result


def visit(page: str, expected: str, entry: Entry) -> None:
    result = asyncio.run(_result_of(entry, page))
    assert result == expected, result


APPLICATION = Application(
    django_form.server,
    {f"80 files of 2 MB, {protocol}": partial(upload, protocol) for protocol in ("h2", "http/1.1")}
    | {
        "login by a POST callback": partial(visit, "login", "alice"),
        "a form at a canonical name": partial(visit, "canonical", "sent"),
    },
)
