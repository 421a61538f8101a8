"""Takes screenshots of the dashboard: `make -C tests/lab screenshots` runs the demo, kills a region, and looks at every
view.

`python -m tests.lab.screenshots FOLDER` writes each view in light and dark, on a desk and on a phone, before and
after the loss; and `failover.webp`, an animation in which the region is slow and then dies. The README has it as
docs/failover.webp.
"""

import asyncio
import base64
import re
import signal
import subprocess
import sys
import tempfile
import time
from functools import cache
from pathlib import Path

from tests.support.clusters.sandbox import ROOT, free_port
from tests.support.http.browser import Browser

VIEWS = {
    "overview": "overview",
    "service": "service/www.example.com",
    "region": "region/us-east",
    "servers": "servers",
    "nodes": "nodes",
    "overrides": "overrides/drain/us-east",
    "timeline": "time/now/180",
}
FORMS = {"light": (1280, "light"), "dark": (1440, "dark"), "phone": (375, "light")}
HEIGHT_MAX = 2400
TRAFFIC_S = 40  # how long visitors come before the first picture
ANIMATION_SIZE = 1440, 900
# the animation before the clicks, after Slow, after Kill, and between two frames
BEFORE_S = 2.5
SLOW_S = 40.0
AFTER_S = 12.0
FRAME_S = 0.3
SLOW_SPEED = 4  # the time after Slow is played this much faster
PORT = re.compile(r"(?<=127\.0\.0\.1:)\d{4,5}|(?<=port: )\d{4,5}")


async def _emulate(browser: Browser, width: int, height: int, scheme: str) -> None:
    await browser.call(
        "Emulation.setDeviceMetricsOverride",
        width=width,
        height=height,
        deviceScaleFactor=1,
        mobile=width < 500,
    )
    await browser.call(
        "Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}]
    )


async def _open(browser: Browser, address: str) -> None:
    await browser.open("about:blank")
    await browser.open(address)
    async with asyncio.timeout(60):
        while not await browser.look("document.querySelector('#main')?.children.length"):
            await asyncio.sleep(0.1)
    await asyncio.sleep(1.0)  # the map's labels, and the first numbers of the last minutes


async def _take(browser: Browser, folder: Path, node: str, prefix: str) -> None:
    for form, (width, scheme) in FORMS.items():
        await _emulate(browser, width, 900, scheme)
        for name, view in VIEWS.items():
            await _open(browser, f"{node}#{view}")
            size = await browser.call("Page.getLayoutMetrics")
            height = min(HEIGHT_MAX, size["cssContentSize"]["height"])
            clip = {"x": 0, "y": 0, "width": width, "height": height, "scale": 1}
            shot = await browser.call(
                "Page.captureScreenshot",
                format="webp",
                quality=80,
                captureBeyondViewport=True,
                clip=clip,
            )
            (folder / f"{prefix}{name}-{form}.webp").write_bytes(base64.b64decode(shot["data"]))


async def _record_failover(browser: Browser, node: str, scratch: Path, target: Path) -> None:
    """Clicks on Slow and on Kill, and records the overview meanwhile."""
    await _emulate(browser, *ANIMATION_SIZE, "light")
    await _open(browser, f"{node}#overview")
    durations_s: list[float] = []

    async def record(seconds: float, speed: int = 1) -> None:
        end = time.monotonic() + seconds
        while (now := time.monotonic()) < end:
            shot = await browser.call("Page.captureScreenshot", format="png", optimizeForSpeed=True)
            (scratch / f"{len(durations_s)}.png").write_bytes(base64.b64decode(shot["data"]))
            await asyncio.sleep(now + speed * FRAME_S - time.monotonic())
            durations_s.append((time.monotonic() - now) / speed)

    async def click(label: str) -> None:
        button = f"""document.querySelector('[aria-label="{label}: eu-west"]')"""
        await browser.look(f"{button}.focus({{focusVisible: true}}); {button}.click()")

    await record(BEFORE_S)
    await click("Slow")
    await record(SLOW_S, SLOW_SPEED)
    await click("Kill")
    await record(AFTER_S)
    command = ["img2webp", "-min_size", "-lossless"]
    for number, duration_s in enumerate(durations_s):
        command += ["-d", str(round(duration_s * 1000)), str(scratch / f"{number}.png")]
    await asyncio.to_thread(subprocess.run, [*command, "-o", str(target)], check=True)


async def _look(folder: Path, address: str, scratch: Path) -> None:
    await asyncio.sleep(TRAFFIC_S)
    async with Browser(scratch / "browser") as browser:
        await _open(browser, address)
        node = address.partition("#")[0]
        await _take(browser, folder, node, "")
        await _record_failover(browser, node, scratch, folder / "failover.webp")
        await _take(browser, folder, node, "lost-")


def _sample_with_free_ports(scratch: Path) -> Path:
    """A copy of regions/, so that another demo may run at the same time."""
    config = scratch / "regions"
    new_port = cache(lambda _old: str(free_port()))
    config.mkdir()
    (scratch / "data").symlink_to(ROOT / "data")
    for source in (ROOT / "regions").glob("*.yaml"):
        text = PORT.sub(lambda port: new_port(port[0]), source.read_text())
        (config / source.name).write_text(text)
    return config


def _printed_address(demo: subprocess.Popen[bytes], out: Path) -> str:
    while not (match := re.search(r"http://\S+#token=\S+", out.read_text())):
        if demo.poll() is not None:
            sys.exit(f"The demo has ended: {out.read_text()}")
        time.sleep(0.2)
    return match[0]


def main(folder: Path) -> None:
    """Writes the pictures into `folder`."""
    folder.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as name:
        scratch = Path(name)
        out = scratch / "out"
        with out.open("w") as log:
            command = [
                sys.executable,
                "-m",
                "gslb",
                "demo",
                "--config",
                str(_sample_with_free_ports(scratch)),
            ]
            demo = subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True)
        try:
            asyncio.run(_look(folder, _printed_address(demo, out), scratch))
        finally:
            demo.send_signal(signal.SIGINT)
            demo.wait(30)
    print(f"{len(list(folder.glob('*.webp')))} pictures are in {folder}")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
