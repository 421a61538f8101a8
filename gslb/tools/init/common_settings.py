"""Finds what a new region should get from the files of the others, beyond what gslb.yaml gives it.

The settings are copied, and not moved to gslb.yaml, which nodes of version 0.4.0 would then refuse.
"""

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from gslb.config.files.documents import read_documents
from gslb.config.files.shared_balancer import has_servers
from gslb.config.files.texts import ConfigTexts
from gslb.config.files.yaml_reader import Document
from gslb.config.schema.region import BalancerSection
from gslb.config.schema.short_forms import expand
from gslb.config.yaml_tree import YamlMapping

POOL = "web"  # for the servers of a new region

type Settings = dict[str, Any]

# These name things at a region's own site, even if all regions write the same.
_LOCAL = {"nodes", "limits_redis", "servers", "discover", "scaling"}
_SETS = {"allow", "deny", "trusted_proxies"}
# The entries of these mappings are independent. Of any other, a part may be invalid or harmful.
_SPLIT = {"limits", "error_pages", "timeouts", "response_headers", "set", "add"}
_WILDCARDS = "0.0.0.0:", "[::]:"


@dataclass(slots=True)
class CommonSettings:
    """The settings for the balancer of a new region, as the files write them.

    Attributes:
        pool: The name of its pool.
        shared: `balancer` in gslb.yaml.
        copied: What all regions have in their own files, with only that pool.
        left_out: The dotted keys that regions have in their own files, and that it doesn't get.
    """

    pool: str = POOL
    shared: Settings = field(default_factory=dict)
    copied: Settings = field(default_factory=dict)
    left_out: list[str] = field(default_factory=list)

    @classmethod
    def of(cls, texts: ConfigTexts) -> CommonSettings:
        """Read the texts of a valid configuration."""
        main, regions = read_documents(ConfigTexts(texts.directory, texts.contents))
        shared = expand(main.tree.get("balancer") or {}, BalancerSection)
        own = [
            _with_values(region, expand(region.tree.get("balancer") or {}, BalancerSection))
            for region in regions.values()
            if "addresses" in region.tree
        ]
        pools = [one.pop("pools", None) or {} for one in own]
        names = [name for name in shared.get("pools", ()) if all(name in one for one in pools)]

        found = cls(names[0] if len(names) == 1 else POOL, shared)
        found.copied = found._common(own, "")
        with_pool = [one[found.pool] for one in pools if found.pool in one]
        found.copied["pools"] = {found.pool: found._common(with_pool, f"pools.{found.pool}.")}
        found._leave_out_dependent()
        return found

    @property
    def copied_keys(self) -> list[str]:
        """The dotted keys in `copied`."""
        of_pool = (f"pools.{self.pool}.{key}" for key in self.copied_pool)
        return [*(key for key in self.copied if key != "pools"), *of_pool]

    @property
    def copied_pool(self) -> Settings:
        pool: Settings = self.copied.get("pools", {}).get(self.pool, {})
        return pool

    @property
    def limits(self) -> set[str]:
        """The limits that a new region has. Each file may have only a part of one."""
        parts = (
            one for file in (self.shared, self.copied) for one in file.get("limits", {}).items()
        )
        return {name for name, limit in parts if limit.keys() & {"rate", "concurrency"}}

    @property
    def pools(self) -> set[str]:
        """The pools that a new region has."""
        shared = self.shared.get("pools", {})
        return {self.pool, *(name for name, pool in shared.items() if has_servers(pool))}

    def _common(self, mappings: Sequence[Mapping[str, Any]], prefix: str) -> Settings:
        common = {}
        for key in dict.fromkeys(key for mapping in mappings for key in mapping):
            values = [mapping.get(key) for mapping in mappings]
            is_name = prefix.rstrip(".").rpartition(".")[2] in _SPLIT
            if key in _LOCAL and not is_name:
                if key not in {"nodes", "servers"}:
                    self.left_out.append(prefix + key)
            elif all(key in one for one in mappings) and len({*_comparable(key, values)}) == 1:
                common[key] = values[0]
            elif key in _SPLIT and all(isinstance(value, Mapping) for value in values):
                if part := self._common([one[key] for one in mappings], f"{prefix}{key}."):
                    common[key] = part
            else:
                self.left_out.append(prefix + key)
        return common

    def _leave_out_dependent(self) -> None:
        """Leave out what needs another region's address, or a pool or a limit that isn't copied."""
        if not is_portable(self.copied.get("listen", ())):
            self._leave_out(self.copied, "listen")
        if not self.copied.get("admin", "127.").startswith(("127.", "[::1]", *_WILDCARDS)):
            self._leave_out(self.copied, "admin")
        if not self.limits.issuperset(self.copied_pool.get("limits", ())):
            self._leave_out(self.copied_pool, "limits", f"pools.{self.pool}.")

    def _leave_out(self, settings: Settings, key: str, prefix: str = "") -> None:
        if key in settings:
            del settings[key]
            self.left_out.append(prefix + key)

    def leave_out_routes(self) -> None:
        self._leave_out(self.copied, "routes")


def _with_values(region: Document, mapping: YamlMapping) -> Settings:
    """Leave out the keys without a value. As `null`, a copy would switch a shared setting off."""
    return {
        key: _with_values(region, value) if isinstance(value, YamlMapping) else value
        for key, value in mapping.items()
        if not region.has_no_value(mapping, key)
    }


def is_portable(listeners: Sequence[Mapping[str, Any]]) -> bool:
    """Return whether listeners suit any new region, whose URL has port 443, and which has one pool."""
    is_bound = any(not one["address"].startswith(_WILDCARDS) or one.get("tcp") for one in listeners)
    return not is_bound and any(one["address"].endswith(":443") for one in listeners)


def _comparable(key: str, values: Sequence[Any]) -> Iterator[str]:
    for value in values:
        is_set = key in _SETS and isinstance(value, list)
        yield json.dumps(sorted(value) if is_set else value, sort_keys=True)
