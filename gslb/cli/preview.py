"""What ``gslb plan``, ``apply`` and ``rollback`` show of a change: its effects, then its settings."""

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Self

from gslb.common.logs import escape_control
from gslb.common.remarks import Remark, about, as_remarks, grouped
from gslb.common.text import some_names
from gslb.config.files.differences import SettingChange, setting_changes
from gslb.config.files.texts import ConfigTexts, Revision
from gslb.config.load import load_settings
from gslb.config.requests.changes import (
    WEAKER_ACCESS,
    RequestChange,
    request_changes,
    weaker_access,
)
from gslb.config.schema.config import Config
from gslb.control.domains.changes import StoredDomains
from gslb.control.rollout.route_changes import lost_routes
from gslb.errors import ConfigError, GslbError
from gslb.model.findings import ConfigFinding

NO_IMPACT = "no client moves, and every name keeps its answers"
# With these, a change of any size fits on a screen.
EFFECTS_SHOWN = 12
SETTINGS_SHOWN = 12
NOTES_SHOWN = 5
VALUE_CHARACTERS_MAX = 120

_SEPARATOR = re.compile(r"[.\[]")


@dataclass(frozen=True, slots=True)
class Files:
    """The texts of a configuration, and what they were loaded as."""

    texts: ConfigTexts
    config: Config

    @classmethod
    def unpack(cls, packed: str, directory: Path) -> Self:
        """Load what a node has sent, without secrets. Raises `GslbError`."""
        try:
            texts = ConfigTexts(directory, Revision(packed=packed).unpack())
            return cls(texts, load_settings(texts))
        except ValueError, AttributeError, ConfigError:  # the details might quote a secret
            raise GslbError("this command can't load the node's files") from None

    def seen_from(self, directory: Path) -> Config:
        """Return the configuration as if it were in another folder.

        Otherwise its password files and authorities would differ from those of the same name there.
        """
        has_files = any(
            any(listener.client_ca for listener in balancer.listen)
            or any(route.auth and route.auth.basic for route in balancer.routes)
            for balancer in self.config.balancers.values()
        )
        if directory == self.texts.directory or not has_files:
            return self.config
        return load_settings(ConfigTexts(directory, self.texts.contents))


@dataclass(frozen=True, slots=True, kw_only=True)
class Preview:
    """A change of the configuration.

    Attributes:
        effects: What clients will notice, the most important first.
        requests: Those of the effects that routes and guards have, one by one.
        values: The settings that differ.
        notes: The notes of `gslb check` that are new.
        findings: What needs a confirmation.
        uncompared: Why the files weren't compared, and how to get that; "" if they were.
    """

    effects: Sequence[Remark] = ()
    requests: Sequence[RequestChange] = ()
    values: Sequence[SettingChange] = ()
    notes: Sequence[Remark] = ()
    findings: Sequence[ConfigFinding] = ()
    uncompared: str = ""

    def with_files(self, old: Files, new: Files, domains: StoredDomains | None = None) -> Self:
        """Add what a comparison of both configurations shows. All three commands call this.

        Only `gslb plan` passes `domains`. For the others, the nodes compare their guards.
        """
        configs = old.seen_from(new.texts.directory), new.config
        requests = request_changes(*(domains.as_aliases(*configs) if domains else configs))
        return replace(
            self,
            effects=[*_request_effects(requests), *self.effects],
            requests=requests,
            values=setting_changes(old.texts.contents, new.texts.contents),
            findings=[
                *weaker_access(requests),
                *lost_routes(old.config, new.config),
                *self.findings,
            ],
        )

    def with_keys(self, keys: Iterable[str]) -> Self:
        """Add the changed keys that only a node has found, such as those of secrets in files."""
        own = {change.key for change in self.values}
        above = {prefix for key in own for prefix in _prefixes(key)}
        others = (key for key in keys if key not in above and own.isdisjoint(_prefixes(key)))
        return replace(self, values=[*self.values, *map(SettingChange, others)])

    def lines(self, remarks: Iterable[str] = ()) -> Iterator[str]:
        """Yield the text for people. `remarks` qualify the effects, and are never cut."""
        lines = [f"routes and settings were not compared: {self.uncompared}"] * bool(
            self.uncompared
        )
        lines += _first(EFFECTS_SHOWN, grouped(self.effects))
        lines = [*(lines or [NO_IMPACT]), *remarks]
        if self.values:
            settings = _first(SETTINGS_SHOWN, _setting_lines(self.values))
            lines += ["changed settings:", *(f"  {line}" for line in settings)]
        elif not self.uncompared:
            lines.append("no setting has changed")
        lines += (f"note: {line}" for line in _first(NOTES_SHOWN, grouped(self.notes)))
        return map(escape_control, lines)


def from_node(remarks: Sequence[Remark] | None, lines: Sequence[str]) -> list[Remark]:
    """Return the remarks in a node's preview. Before 0.5.0, nodes sent only finished lines."""
    return as_remarks(lines if remarks is None else remarks)


def _request_effects(changes: Iterable[RequestChange]) -> Iterator[Remark]:
    """Yield first what admits further clients. The paths of a host with the same change share a line."""
    alike: dict[RequestChange, list[str]] = {}
    for change in sorted(changes, key=lambda one: not one.finding):
        key = replace(change, requests="", finding=change.finding and WEAKER_ACCESS)
        alike.setdefault(key, []).append(change.requests)
    for change, requests in alike.items():
        where = f"in {some_names(change.regions)}" if change.regions else ""
        subject = " ".join(filter(None, (some_names({*requests} - {""}), where)))
        text = f"{subject or 'all requests'}: {change.before} -> {change.after}"
        yield from about(change.hosts, f"{text} ({change.finding})" if change.finding else text)


def _prefixes(key: str) -> list[str]:
    return [*(key[: match.start()] for match in _SEPARATOR.finditer(key)), key]


def _first(count: int, lines: Sequence[str]) -> Sequence[str]:
    if len(lines) <= count:
        return lines
    return [*lines[: count - 1], f"and {len(lines) - count + 1:,} more: see --json"]


def _setting_lines(changes: Iterable[SettingChange]) -> list[str]:
    """Describe the changes. The subjects that have the same one share a line."""
    groups: dict[SettingChange, list[SettingChange]] = {}
    for change in changes:
        key = change.key.replace(f".{change.subject}", ".*", 1) if change.subject else change.key
        groups.setdefault(replace(change, key=key, subject=""), []).append(change)
    return [
        f"{_describe(common)}, for {some_names(one.subject for one in members)}"
        if len({one.subject for one in members}) > 1
        else _describe(members[0])
        for common, members in groups.items()
    ]


def _describe(change: SettingChange) -> str:
    key = change.key
    match change.old, change.new:
        case None, None:
            return f"{key}: changed"
        case None, str(new):
            return f"{key}: added {_cut(new)}"
        case str(old), None:
            return f"{key}: removed {_cut(old)}"
        case _, str(new) if change.moved_from is not None:
            return f"{key}: moved from [{change.moved_from}]: {_cut(new)}"
        case str(old), str(new) if old != new:
            return f"{key}: {_cut(old)} -> {_cut(new)}"
    return f"{key}: changed {_cut(change.new or '')}"


def _cut(value: str) -> str:
    return value if len(value) <= VALUE_CHARACTERS_MAX else f"{value[:VALUE_CHARACTERS_MAX]}…"
