"""Expected failures that hide nothing else."""

from collections.abc import Iterable

import pytest

from tests.simulation.invariants import Violation


class KnownDefect(Exception):
    """A run has broken just the invariants that it is known to break."""


def known_defect(reason: str) -> pytest.MarkDecorator:
    """Return the mark for a test that ends with `assert_no_violations`. Any other failure counts."""
    return pytest.mark.xfail(strict=True, raises=KnownDefect, reason=reason)


def assert_no_violations(violations: Iterable[Violation], *, known: set[str]) -> None:
    """Fail if there are any, with KnownDefect if they are of exactly the `known` invariants."""
    found = {one.invariant: one.example for one in violations}
    if found.keys() == known:
        raise KnownDefect(found)
    assert not found, found
