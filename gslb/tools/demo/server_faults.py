"""Makes the sample servers of a region slow or failing, while their health checks pass.

A fault is a file in the cluster's folder, such as `eu-west.fault`, which contains the name of the
fault. The servers read it for each request, so it also applies to those that autoscaling adds.
"""

from pathlib import Path
from typing import Literal

ServerFault = Literal["slow", "errors"]
SERVER_FAULTS: tuple[ServerFault, ...] = ("slow", "errors")
DELAY_S = 3.0  # of slow servers; longer than the default of `timeouts.slow`


def set_fault(folder: Path, region: str, fault: ServerFault | None) -> None:
    """Begin a fault, or end it with None."""
    _file(folder, region).write_text(fault or "")


def current_fault(folder: Path, region: str) -> ServerFault | None:
    """Return the fault of a region's servers, if they have one."""
    try:
        text = _file(folder, region).read_text().strip()
    except FileNotFoundError:
        return None
    return next((fault for fault in SERVER_FAULTS if fault == text), None)


def _file(folder: Path, region: str) -> Path:
    return folder / f"{region}.fault"
