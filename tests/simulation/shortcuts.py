"""Saves CPU time in the simulator without changing what the nodes do or see."""

import importlib
import inspect
import pkgutil
from collections.abc import Callable
from functools import cache
from pathlib import Path
from typing import Any, get_type_hints

from fakeredis.model import is_write_command

import gslb
from gslb.admin import handlers
from gslb.common import json_documents
from gslb.common.packaged_data import geo_database
from gslb.common.report_fields import DECLARED_FIELDS
from gslb.config.compile.fingerprints import fingerprints
from gslb.config.files.revisions import Revisions
from gslb.config.load import load
from gslb.control.balancing.autoscaling.models import SavedScaling
from gslb.control.health.models import SavedRegions, SavedServers
from gslb.control.status import api
from gslb.control.status.cluster_responses import ClusterResponse
from gslb.model import Location
from gslb.steering.cables import cable_km
from gslb.steering.geo.cities import country_of
from gslb.steering.geo.database import Database
from gslb.store import signatures
from tests.simulation import quick_redis

NOT_PRELOADED = ("gslb.__main__", "gslb.control.certificates.acme.client", "gslb.tools.")
SAMPLE_CONFIG = Path(__file__).resolve().parents[2] / "regions"


def install() -> None:
    _preload()
    _share_packaged_database()
    # Each node asks again for the types of the functions of its API.
    handlers.get_type_hints = api.get_type_hints = _type_hints
    quick_redis.install()
    _remember_signatures()


def _preload() -> None:
    """Do once, before the forks, what a node or a command does on first use."""
    for module in pkgutil.walk_packages(gslb.__path__, "gslb."):
        if not module.name.startswith(NOT_PRELOADED):
            importlib.import_module(module.name)
    for field in DECLARED_FIELDS.values():
        field.validate(())  # builds its schema
    for document_type in (ClusterResponse, Revisions, SavedRegions, SavedScaling, SavedServers):
        json_documents.adapter_of(document_type)
    fingerprints(load(SAMPLE_CONFIG, environment={}), edge=True)
    # Each of these reads a table.
    nowhere = Location(0.0, 0.0)
    country_of(nowhere)
    cable_km(nowhere, nowhere)
    is_write_command(b"set")


def _share_packaged_database() -> None:
    """Map the packaged GeoIP database instead of reading it, and look up each address only once.

    Each node still makes its own copy. Copies have the stamp of the original.
    """
    packaged = Database(geo_database(), mapped=True)
    look_up = cache(packaged.lookup)
    open_file = Database.__init__

    def open_shared(database: Database, path: str | Path, *, mapped: bool = False) -> None:
        open_file(database, path, mapped=mapped or Path(path) == packaged.path)
        if database.stamp == packaged.stamp:
            database.lookup = look_up

    Database.__init__ = open_shared


def _remember_signatures() -> None:
    """Verify no signature that a node has made of that very message, and any other only once."""
    made = set[tuple[bytes, bytes, bytes]]()
    verify = cache(signatures.is_valid_signature)
    load_key = signatures.load_private_key

    class Key:
        def __init__(self, text: str) -> None:
            self._key = load_key(text)
            self.public_key = self._key.public_key
            self._public_bytes = self.public_key().public_bytes_raw()

        def sign(self, message: bytes) -> bytes:
            signature = self._key.sign(message)
            made.add((self._public_bytes, signature, message))
            return signature

    signatures.load_private_key = Key
    signatures.is_valid_signature = lambda *signed: signed in made or verify(*signed)


def _type_hints(function: Callable[..., object], **options: bool) -> dict[str, Any]:
    if not inspect.ismethod(function):
        return get_type_hints(function, **options)
    return dict(_method_hints(function.__func__, **options))


_method_hints = cache(get_type_hints)
