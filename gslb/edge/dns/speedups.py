"""Loads `_speedups.c`, the optional compiled loop for DNS over UDP, if it can be used."""

import hashlib
import importlib
import os
from pathlib import Path
from types import ModuleType

SOURCE = Path(__file__).with_name("_speedups.c")


def load() -> tuple[ModuleType | None, str]:
    """Return the compiled module, or None and the reason why the Python loop runs."""
    if os.environ.get("GSLB_DNS_LOOP") == "python":
        return None, "GSLB_DNS_LOOP=python is set"

    try:
        module = importlib.import_module("gslb.edge.dns._speedups")
        source_sha256 = hashlib.sha256(SOURCE.read_bytes()).hexdigest()
    except ModuleNotFoundError:
        return None, "for the faster loop, install gslb with a C compiler and Python's headers"
    except (ImportError, OSError) as error:
        return None, f"the compiled loop can't be loaded ({error}); install gslb again"

    # A checkout keeps its binary when Git changes the source.
    if source_sha256 != module.SOURCE_SHA256:
        return None, f"{module.__file__} is from another version; install gslb again"
    return module, ""


MODULE, WHY_NOT_COMPILED = load()
