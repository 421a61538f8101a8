"""Findings are the risky effects of a new configuration, which an operator must accept by name.

A name consists of a kind and what it concerns, such as `no-servers/dublin/web`. It has no figures,
so all nodes give an effect the same name, although each measures it with its own clients and probes.
`--accept` takes a whole name, or its first parts: `no-servers/dublin` covers all pools of that region.
Only a credential needs its whole name, so that no script accepts whichever returns.

A confirmation never switches a check off. Each check runs, and returns all its findings. Only then
are the accepted ones removed, so that they can't hide another.
"""

import posixpath
import shlex
from collections.abc import Collection, Iterable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Annotated, Self
from urllib.parse import quote

from gslb.errors import ConfigError, ConfigProblem
from gslb.model.keys import doc

LISTED_MAX = 10  # findings of one kind
NEEDS_CONFIRMATION = "this needs a confirmation"
TRUST = "trust"  # the kind for a new credential: see config/files/credentials.py


@dataclass(frozen=True, slots=True)
class ConfigFinding:
    """An effect of a configuration that needs a confirmation."""

    name: Annotated[str, doc("the value for `--accept`")]
    text: str

    @classmethod
    def of(cls, kind: str, *subject: str, text: str) -> Self:
        return cls("/".join([kind, *(quote(part, safe="*:@") for part in subject)]), text)


def parse_names(text: str) -> frozenset[str]:
    """Return the names in a value of `--accept`, which separates them with commas."""
    return frozenset(name for part in text.split(",") if (name := part.strip()))


def path_parts(label: str) -> list[str]:
    """Return a route's path as parts of a finding's name, so that `/admin/*` stays readable."""
    parts = label.split("/")[1:]
    return parts if label.startswith("/") and all(parts) else [label]


def is_accepted(name: str, accepted: Collection[str]) -> bool:
    """Return whether an operator has accepted this name, or its first parts."""
    parts = name.split("/")
    if parts[0] == TRUST:
        return name in accepted
    return any("/".join(parts[: end + 1]) in accepted for end in range(len(parts)))


def unaccepted(findings: Iterable[ConfigFinding], accepted: Collection[str]) -> list[ConfigFinding]:
    """Return the findings to ask about. Too many of one kind get the name that they have in common."""
    by_kind: dict[str, dict[str, ConfigFinding]] = {}
    for finding in findings:
        if not is_accepted(finding.name, accepted):
            by_kind.setdefault(finding.name.partition("/")[0], {}).setdefault(finding.name, finding)

    listed: list[ConfigFinding] = []
    for kind, by_name in by_kind.items():
        same_kind = list(by_name.values())
        if len(same_kind) <= LISTED_MAX or kind == TRUST:
            listed += same_kind
            continue
        common = posixpath.commonpath(list(by_name))
        listed += [replace(finding, name=common) for finding in same_kind[:LISTED_MAX]]
        listed.append(ConfigFinding(common, f"and {len(same_kind) - LISTED_MAX:,} more like these"))
    return listed


def accept_option(findings: Iterable[ConfigFinding], accepted: Iterable[str] = ()) -> str:
    """Return the option that accepts these findings, and those that were accepted before."""
    names = sorted({*accepted, *(finding.name for finding in findings)})
    return f"--accept {shlex.quote(','.join(names))}"


def refuse_unaccepted(
    findings: Iterable[ConfigFinding], accepted: Collection[str], directory: Path
) -> None:
    """Raise ConfigError, with the option that confirms them, unless all findings are accepted."""
    listed = unaccepted(findings, accepted)
    if not listed:
        return
    remedy = f"if it is intended, run `gslb reload {accept_option(listed, accepted)}`"
    problems = [ConfigProblem(str(directory), 0, "", finding.text) for finding in listed]
    raise ConfigError([*problems, ConfigProblem(str(directory), 0, "", NEEDS_CONFIRMATION, remedy)])
