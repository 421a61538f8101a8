"""Saves CPU time in the simulator without changing what the nodes do or see."""

from __future__ import annotations

import importlib
import pkgutil
from collections.abc import Callable
from functools import cache
from typing import Any

from fakeredis._socket import FakeSocket
from fakeredis.commands_mixins import scripting_mixin
from fakeredis.model import ZSet

import gslb
from gslb.common.report_fields import DECLARED_FIELDS

NOT_PRELOADED = ("gslb.__main__", "gslb.tools.")
REDIS_TYPES = {type(None): b"none", bytes: b"string", ZSet: b"zset"}


def install() -> None:
    _preload()
    _speed_up_lua()


def _preload() -> None:
    """Do once, before the forks, what a node or a command does on first use."""
    for module in pkgutil.walk_packages(gslb.__path__, "gslb."):
        if not module.name.startswith(NOT_PRELOADED):
            importlib.import_module(module.name)
    for field in DECLARED_FIELDS.values():
        field.validate(())  # builds its schema


def _speed_up_lua() -> None:
    """Without this, fakeredis takes a quarter of the time, mostly for the calls from scripts."""
    # The tests with a real Redis would notice a script that sets a global variable.
    scripting_mixin._check_for_lua_globals = lambda *_: None
    scripting_mixin.LUA_MODULE.LuaRuntime = _CachingLuaRuntime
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


class _CachingLuaRuntime(scripting_mixin.LUA_MODULE.LuaRuntime):
    """Compiles each script once, and leaves it to Lua when to collect garbage."""

    def __init__(self, **_: object) -> None:
        self._compiled: Callable[[bytes], Any] = cache(self.compile)
        self.status_reply = cache(lambda status: self.table_from({b"ok": status}))

    def execute(self, script: bytes | str) -> Any:
        return None if script == "collectgarbage()" else self._compiled(script)()
