"""Makes pictures of the page: `make screenshots` runs the demo, loses a region, and looks at every view.

`python -m tests.support.screenshots FOLDER`: in light and dark, on a desk and on a phone.
"""

from __future__ import annotations

import asyncio
import base64
import os
import re
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.support.browser import Browser

VIEWS = {
    "now": "now", "service": "service/www.example.com", "region": "region/us-east", "servers": "servers",
    "nodes": "nodes", "switchboard": "switchboard/drain/us-east", "time": "time/now/180",
}  # fmt: skip
FORMS = {"light": (1280, "light"), "dark": (1280, "dark"), "phone": (375, "light")}
HEIGHT_MAX = 2400
TRAFFIC_S, LOST_S = 40, 15  # how long visitors come before the pictures, and after the loss


async def _take(browser: Browser, folder: Path, node: str, prefix: str) -> None:
    for form, (width, scheme) in FORMS.items():
        await browser.call("Emulation.setDeviceMetricsOverride", width=width, height=800, deviceScaleFactor=1,
                           mobile=width < 500)  # fmt: skip
        feature = {"name": "prefers-color-scheme", "value": scheme}
        await browser.call("Emulation.setEmulatedMedia", features=[feature])
        for name, view in VIEWS.items():
            await browser.open("about:blank")
            await browser.open(f"{node}#{view}")
            while not await browser.look("document.querySelector('#main')?.children.length"):
                await asyncio.sleep(0.1)
            await asyncio.sleep(1.0)  # the map's labels, and the first numbers of the last minutes
            size = await browser.call("Page.getLayoutMetrics")
            height = min(HEIGHT_MAX, size["cssContentSize"]["height"])
            clip = {"x": 0, "y": 0, "width": width, "height": height, "scale": 1}
            shot = await browser.call(
                "Page.captureScreenshot", format="webp", quality=80, captureBeyondViewport=True, clip=clip
            )
            (folder / f"{prefix}{name}-{form}.webp").write_bytes(base64.b64decode(shot["data"]))


async def _look(folder: Path, out: Path, scratch: Path) -> None:
    while "Logs are in" not in out.read_text():
        await asyncio.sleep(0.2)
    address, logs = re.findall(r"http://\S+#token=\S+|(?<=Logs are in )\S+", out.read_text())
    await asyncio.sleep(TRAFFIC_S)
    async with Browser(scratch / "browser") as browser:
        await browser.open(address)
        await asyncio.sleep(2.0)
        node = address.partition("#")[0]
        await _take(browser, folder, node, "")
        os.killpg(int((Path(logs) / "eu-west.pid").read_text()), signal.SIGKILL)
        await asyncio.sleep(LOST_S)
        await _take(browser, folder, node, "lost-")


def main(folder: Path) -> None:
    """Writes the pictures into `folder`."""
    folder.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as scratch:
        out = Path(scratch) / "out"
        with out.open("w") as log:
            words = [sys.executable, "-m", "gslb", "demo"]
            demo = subprocess.Popen(words, stdout=log, stderr=log, start_new_session=True)
        try:
            asyncio.run(_look(folder, out, Path(scratch)))
        finally:
            os.killpg(demo.pid, signal.SIGINT)
            demo.wait(30)
    print(f"{len(list(folder.glob('*.webp')))} pictures are in {folder}")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
