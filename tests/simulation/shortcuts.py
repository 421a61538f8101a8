"""Saves CPU time in the simulator without changing what the nodes do or see."""

from __future__ import annotations

import importlib
import pkgutil
from functools import lru_cache

import gslb
from gslb.common import json_documents
from gslb.common.report_fields import DECLARED_FIELDS
from gslb.control.balancing.autoscaling.models import SavedScaling
from gslb.control.status.cluster_responses import ClusterResponse
from gslb.store import store

NOT_PRELOADED = ("gslb.__main__", "gslb.control.certificates.acme.client", "gslb.tools.")
REPORTS_CACHED = 128


def install() -> None:
    _preload()
    # All nodes parse the same reports, and none changes them. Each still verifies the signatures.
    store._parse = lru_cache(REPORTS_CACHED)(store._parse)


def _preload() -> None:
    """Do once, before the forks, what a node or a command does on first use."""
    for module in pkgutil.walk_packages(gslb.__path__, "gslb."):
        if not module.name.startswith(NOT_PRELOADED):
            importlib.import_module(module.name)
    for field in DECLARED_FIELDS.values():
        field.validate(())  # builds its schema
    for document_type in (ClusterResponse, SavedScaling):
        json_documents._adapter(document_type)
