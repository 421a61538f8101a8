"""A headless Chromium, driven by the DevTools protocol."""

import asyncio
import json
import os
import signal
import subprocess
import tempfile
from pathlib import Path
from types import TracebackType
from typing import Any, Self

import aiohttp

from tests.support.measuring.cpu_time import hurry

START_S = 60.0
_DIES_WITH_US = ("setpriv", "--pdeathsig", "KILL")  # also if this process is killed
# Chromium draws parts of its window as web pages, also without a window: more than half of the CPU time of a start.
_FEATURES = (
    "WebUIOmniboxPopup,WebUIOmniboxAimPopup,WebUIOmniboxFullPopup,InitialWebUI,WebUIReloadButton,PreloadTopChromeWebUI,"
    "SpareRendererForSitePerProcess,OptimizationHints,MediaRouter,Translate"
)
_WITHOUT_EXTRAS = (
    f"--disable-features={_FEATURES}",
    "--disable-extensions",
    "--disable-component-extensions-with-background-pages",
    "--disable-component-update",
    "--disable-default-apps",
    "--disable-sync",
)
# A mount namespace of its own: the other programs of this machine keep their resolver.
_START = 'mount --bind "$0" /etc/resolv.conf && exec "$@"'


class Browser:
    """`async with Browser(folder) as browser: await browser.open(url); await browser.look("document.title")`.

    `errors`: what scripts have thrown, and what the browser refused to load, since the last `clear`.
    """

    def __init__(self, folder: Path, dns: str = "", flags: tuple[str, ...] = ()) -> None:
        """`folder`: for its profile; `dns`: the address of a DNS server on port 53; "" is that of this machine."""
        self._folder = folder
        self._messages = 0
        self.errors = list[str]()
        self._flags = flags
        self._own_names = (
            ["unshare", "--mount", "sh", "-c", _START, str(folder / "resolv.conf")] if dns else []
        )
        folder.mkdir()
        (folder / "resolv.conf").write_text(f"nameserver {dns}\noptions timeout:1\n")

    async def __aenter__(self) -> Self:
        browser = [
            "chromium",
            "--headless=new",
            "--no-sandbox",
            "--disable-gpu",
            "--disable-dev-shm-usage",
            "--no-first-run",
            "--disable-background-networking",
            "--remote-debugging-port=0",
            f"--user-data-dir={self._folder}/profile",
            *_WITHOUT_EXTRAS,
            *self._flags,
            "about:blank",
        ]
        # short, for sockets
        self._scratch = tempfile.TemporaryDirectory(prefix="gslb-", ignore_cleanup_errors=True)
        with (self._folder / "log").open("wb") as log:
            self._process = subprocess.Popen(
                [*_DIES_WITH_US, *self._own_names, *browser],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
                env=os.environ | {"TMPDIR": self._scratch.name},
            )
        hurry(self._process.pid)
        self._session = aiohttp.ClientSession()
        self._socket = None
        try:
            async with asyncio.timeout(START_S):
                self._tabs = f"http://127.0.0.1:{await self._port()}/json"
                async with self._session.get(self._tabs) as reply:
                    await self._attach(
                        next(target for target in await reply.json() if target["type"] == "page")
                    )
        except BaseException:
            await self.__aexit__(None, None, None)
            raise
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        if self._socket is not None:
            await self._socket.close()
        await self._session.close()
        os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait()
        self._scratch.cleanup()

    async def _port(self) -> int:
        file = self._folder / "profile/DevToolsActivePort"
        while not file.exists() or not file.read_text().strip():
            assert self._process.poll() is None, (self._folder / "log").read_text()[-2000:]
            await asyncio.sleep(0.05)
        return int(file.read_text().split()[0])

    async def _attach(self, tab: dict[str, str]) -> None:
        self._tab = tab["id"]
        self._socket = await self._session.ws_connect(tab["webSocketDebuggerUrl"], max_msg_size=0)
        for domain in ("Runtime", "Log", "Page"):
            await self.call(f"{domain}.enable")

    async def clear(self) -> None:
        """Replaces the tab by an empty one, and forgets cookies and errors. It is cheaper than another browser."""
        old = self._tab
        await self._socket.close()
        async with self._session.put(f"{self._tabs}/new") as reply:
            await self._attach(await reply.json())
        async with self._session.get(f"{self._tabs}/close/{old}", raise_for_status=True):
            await self.call("Network.clearBrowserCookies")
        self.errors.clear()

    async def call(self, method: str, **parameters: Any) -> dict[str, Any]:
        """Calls a method of the DevTools protocol; returns its result."""
        self._messages += 1
        await self._socket.send_json({"id": self._messages, "method": method, "params": parameters})
        while True:
            message = json.loads((await self._socket.receive(START_S)).data)
            self._note(message.get("method"), message.get("params", {}))
            if message.get("id") == self._messages:
                return dict(message.get("result", message))

    def _note(self, event: str | None, details: dict[str, Any]) -> None:
        if event == "Runtime.exceptionThrown":
            thrown = details["exceptionDetails"]
            self.errors.append(thrown.get("exception", {}).get("description", thrown["text"]))
        elif event == "Log.entryAdded" and details["entry"]["level"] == "error":
            self.errors.append(f"{details['entry']['text']} {details['entry'].get('url', '')}")

    async def open(self, url: str) -> None:
        """As typed into the address bar."""
        await self.call("Page.navigate", url=url)

    async def look(self, expression: str) -> Any:
        """The value of a JavaScript expression in the page."""
        result = await self.call(
            "Runtime.evaluate", expression=expression, awaitPromise=True, returnByValue=True
        )
        return result.get("result", {}).get("value")
