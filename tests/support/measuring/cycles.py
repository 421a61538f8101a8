"""Finds what only the garbage collector can free. A worker runs it so rarely that such objects are a leak."""

import contextlib
import gc
from collections.abc import Iterator
from pathlib import Path
from types import FrameType

import gslb

_PACKAGE = str(Path(gslb.__file__).parent)


@contextlib.contextmanager
def no_cycles() -> Iterator[None]:
    """Fails if the block leaves a new object or frame of gslb in a reference cycle, or held by one.

    Older objects are kept alive meanwhile. Those of earlier tests can survive a collection, when a finalizer or a
    thread still refers to them, and would then be taken for the block's.
    """
    gc.disable()
    older = gc.get_objects()
    try:
        yield
        gc.set_debug(gc.DEBUG_SAVEALL)
        gc.collect()
        names = sorted({name for item in gc.garbage if (name := _own_name(item))})
    finally:
        gc.set_debug(0)
        gc.garbage.clear()
        older.clear()
        gc.enable()
    assert not names, f"only the garbage collector frees {', '.join(names)}"


def _own_name(item: object) -> str | None:
    if isinstance(item, FrameType):
        return item.f_code.co_qualname if item.f_code.co_filename.startswith(_PACKAGE) else None
    kind = type(item)
    return kind.__qualname__ if str(kind.__module__).startswith("gslb.") else None
