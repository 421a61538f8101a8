"""Runs the checks of a scenario, and cleans up after them, also on a signal."""

import contextlib
import shutil
import signal
import sys
import tempfile
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from rich import box
from rich.console import Console
from rich.table import Table

from gslb.cli.terminal import escape
from tests.lab.deployment.deployment import Deployment, log
from tests.lab.deployment.scenario import FAILURES
from tests.support.clusters.sandbox import ROOT

STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def run_checks(deployment: Deployment, selected: Iterable[tuple[str, Callable[[], str]]]) -> bool:
    """Prints the results, and returns whether all checks have passed."""
    results = Table("check", "result", "remark", box=box.MARKDOWN)
    has_passed = True
    for title, check in selected:
        log(f"== {title}")
        try:
            remark = check()
        except FAILURES as error:
            has_passed = False
            results.add_row(title, "FAILED", escape(str(error).partition("\n")[0]))
            log(f"FAILED: {error}")
            log(deployment.run("gslb status --all", exit_codes=(0, 1, 2)))
            if title == "tutorial":
                break  # all others need a cluster that works
        else:
            results.add_row(title, "ok", remark)
            log(f"ok: {remark}")

    Console(width=120, emoji=False, highlight=False).print(results)
    return has_passed


@contextlib.contextmanager
def working_folder() -> Iterator[Path]:
    """A folder for one deployment, of which only the logs remain. A stop signal ends the block."""
    for number in STOP_SIGNALS:
        signal.signal(number, stop)
    with tempfile.TemporaryDirectory(prefix="deployment-") as name:
        try:
            yield Path(name)
        finally:
            keep_logs(Path(name))


def keep_logs(folder: Path) -> None:
    target = ROOT / "build" / folder.name
    target.mkdir(parents=True)
    for path in folder.glob("*.log"):
        shutil.copy(path, target)
    log(f"The logs are in {target}")


def ignore_stop_signals() -> None:
    """A signal must not interrupt the cleanup."""
    for number in STOP_SIGNALS:
        signal.signal(number, signal.SIG_IGN)


def stop(number: int, _frame: object) -> None:
    ignore_stop_signals()
    sys.exit(128 + number)
