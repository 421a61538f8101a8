"""Saves CPU time in the simulator without changing what the nodes do or see."""

from __future__ import annotations

import importlib
import pkgutil

import gslb
from gslb.common import json_documents
from gslb.common.report_fields import DECLARED_FIELDS
from gslb.control.balancing.autoscaling.models import SavedScaling
from gslb.control.status.cluster_responses import ClusterResponse

NOT_PRELOADED = ("gslb.__main__", "gslb.control.certificates.acme.client", "gslb.tools.")


def install() -> None:
    """Do once, before the forks, what a node or a command does on first use."""
    for module in pkgutil.walk_packages(gslb.__path__, "gslb."):
        if not module.name.startswith(NOT_PRELOADED):
            importlib.import_module(module.name)
    for field in DECLARED_FIELDS.values():
        field.validate(())  # builds its schema
    for document_type in (ClusterResponse, SavedScaling):
        json_documents._adapter(document_type)
