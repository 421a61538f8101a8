"""Settings for all unit tests."""

import gc

import pytest


@pytest.fixture(scope="module", autouse=True)
def frozen_survivors():
    """Hides what a file leaves behind, such as modules and caches, from later garbage collections.

    Otherwise each full collection, as in `no_cycles`, takes a second after some thousand tests.
    """
    yield
    gc.collect()
    gc.freeze()
