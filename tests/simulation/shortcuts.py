"""Saves CPU time in the simulator without changing what the nodes do or see."""

from __future__ import annotations

import importlib
import json
import pkgutil
from collections.abc import Callable
from functools import cache, lru_cache
from typing import Any

from fakeredis._socket import FakeSocket
from fakeredis.commands_mixins import scripting_mixin
from fakeredis.model import ZSet

import gslb
from gslb.common import json_documents
from gslb.common.report_fields import DECLARED_FIELDS
from gslb.control.autoscaling.models import SavedScaling
from gslb.control.status.cluster_responses import ClusterResponse
from gslb.store import store

NOT_PRELOADED = ("gslb.__main__", "gslb.control.acme.client", "gslb.tools.")
REDIS_TYPES = {type(None): b"none", bytes: b"string", ZSet: b"zset"}
REPORTS_CACHED = 128


def install() -> None:
    _preload()
    _speed_up_lua()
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


def _speed_up_lua() -> None:
    """Without this, fakeredis takes a quarter of the time, mostly for the calls from scripts."""
    # The tests with a real Redis would notice a script that sets a global variable.
    scripting_mixin._check_for_lua_globals = lambda *_: None
    scripting_mixin.LUA_MODULE.LuaRuntime = _CachingLuaRuntime
    scripting_mixin._lua_cjson_decode = _decode_envelope
    call = FakeSocket._lua_redis_call

    def call_or_read(self: FakeSocket, lua: Any, names: object, command: bytes, *args: Any) -> Any:
        if command in {b"TYPE", b"STRLEN", b"GET"}:
            item = self._db.get(args[0])
            value = None if item is None else item.value
            if command == b"TYPE" and type(value) in REDIS_TYPES:
                return lua.status_reply(REDIS_TYPES[type(value)])
            if type(value) is bytes:
                return value if command == b"GET" else len(value)
        return call(self, lua, names, command, *args)

    FakeSocket._lua_redis_call = call_or_read


def _decode_envelope(lua: Any, _names: object, text: bytes) -> Any:
    """Replace `cjson.decode`. gslb's script reads the envelope of a report, not its payload."""
    document = json.loads(text)
    if isinstance(document, dict):
        document.pop("payload", None)
    return lua.table_from(scripting_mixin._cjson_python_to_lua(document), recursive=True)


class _CachingLuaRuntime(scripting_mixin.LUA_MODULE.LuaRuntime):
    """Compiles each script once, and leaves it to Lua when to collect garbage."""

    def __init__(self, **_: object) -> None:
        self._compiled: Callable[[bytes], Any] = cache(self.compile)
        self.status_reply = cache(lambda status: self.table_from({b"ok": status}))

    def execute(self, script: bytes | str) -> Any:
        return None if script == "collectgarbage()" else self._compiled(script)()
