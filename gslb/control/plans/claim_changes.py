"""Finds the changes of a configuration after which claims no longer count.

The comparison of answers can't see them: a Plan has no claims. The current claims are not
considered, so that all nodes decide alike, also at their start.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from gslb.common.patterns import wildcard_matcher
from gslb.common.text import some_names
from gslb.config.schema.config import Config
from gslb.errors import ConfigError, ConfigProblem


def refuse_lost_claims(old: Config, new: Config, directory: Path) -> None:
    """Raise ConfigError if a namespace could no longer claim the names of a service."""
    remedy = "if this is intended, run `gslb reload --accept`"
    problems = [
        ConfigProblem(str(directory), 0, name, text, remedy) for name, text in _losses(old, new)
    ]
    if problems:
        raise ConfigError(problems)


def _losses(old: Config, new: Config) -> Iterator[tuple[str, str]]:
    for name, before in old.services.items():
        after = new.services.get(name)
        if before.source is None or after is None:
            continue
        if after.source is None:
            yield name, "without `from: kubernetes`, all its claims would be refused"
            continue
        lost = [each for each in before.namespaces if each not in after.namespaces]
        for matches in map(wildcard_matcher, after.namespaces):
            lost = [each for each in lost if not matches(each)]
        if lost:
            yield name, f"claims may be refused: `namespaces` no longer has {some_names(lost)}"
