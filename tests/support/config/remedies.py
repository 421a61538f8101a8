"""Follows the printed remedy of an error literally, as someone would who knows nothing else."""

import contextlib
import copy
import json
import re
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from ruamel.yaml import YAMLError

from gslb.errors import ConfigProblem
from tests.support.config.json_schema import parse_yaml

# It changes a mapping or a list, and gets the key or index that the error names.
type Edit = Callable[[Any, Any], None]

# Something to copy: it has brackets, a digit or punctuation, or is a keyword.
_VALUE = r"(?:[\w.]+: )?(?:\[[^ ]*\]:\d+|[\[{].*?[\]}]+|\S*[\d./@]\S*(?<![,;:])|[A-Z]{2}|auto|true|never)"
_OFFER = re.compile(
    rf"(?:such as|write it as|write it:|write|, as|form:|address:|network is|must be at \w+) "
    rf"({_VALUE}(?:(?:, | or ){_VALUE})*)(?=[,;: ]|$)"
)
_REMOVAL = re.compile(r"remove (?:it|(?:or rename )?one|this record)\b|leave (?:it|the key) out")


def followed(text: str, problem: ConfigProblem) -> Iterator[str]:
    """Yield the file after each change that a remedy offers. One that only describes offers none."""
    if not problem.path:
        return
    tree = parse_yaml(text)
    for edit in _edits(problem):
        changed = copy.deepcopy(tree)
        edit(*_place(changed, problem.path))
        yield json.dumps(changed)


def _edits(problem: ConfigProblem) -> Iterator[Edit]:
    remedy = problem.remedy
    wrong = re.search(r"'([^']+)'", problem.message)
    names = re.findall(r"did you mean '(.*?)'", remedy)
    if not names and remedy.startswith("known: ") and "unknown key" not in problem.message:
        names = remedy.removeprefix("known: ").split(", ")
    names += re.findall(r"in a zone file: (.*)", remedy)
    names += re.findall(r"write `(\w+: \w+)`", remedy)
    for offer in _OFFER.findall(remedy):
        names += re.findall(_VALUE, offer)
    for name in names:
        if wrong:
            yield partial(_replace, wrong[1], name)
        with contextlib.suppress(YAMLError):
            yield partial(_write, parse_yaml(name))
        yield partial(_write, name)
    if _REMOVAL.search(remedy):
        yield lambda holder, key: holder.pop(key)
    if remedy.endswith(("in quotes", "it without quotes")):
        convert = str if remedy.endswith("in quotes") else parse_yaml
        yield lambda holder, key: _write(convert(holder[key]), holder, key)


def _place(tree: Any, path: str) -> tuple[Any, Any]:
    """Return what holds the value at a dotted path, and its key. Keys may have dots themselves."""
    if isinstance(tree, list):
        index, _, rest = path.removeprefix("[").partition("]")
        key: Any = int(index)
    else:
        keys = [one for one in tree if re.match(rf"{re.escape(one)}($|[.\[])", path)]
        key = max(keys, key=len, default=path)
        rest = path.removeprefix(key)
    return _place(tree[key], rest.removeprefix(".")) if rest else (tree, key)


def _replace(old: str, new: str, holder: Any, key: Any) -> None:
    if key == old:
        holder[new] = holder.pop(old, None)
    elif isinstance(holder, list) or key in holder:
        text = json.dumps(holder[key], ensure_ascii=False)
        holder[key] = json.loads(text.replace(f'"{old}"', json.dumps(new)))


def _write(value: Any, holder: Any, key: Any) -> None:
    """Write a value. `key: value` goes into the mapping that the error names, or beside its key."""
    old = holder[key] if isinstance(holder, list) else holder.get(key)
    if isinstance(value, dict) and key in value:
        holder.update(value)
    elif isinstance(value, dict) and isinstance(old, dict):
        old.update(value)
    else:
        holder[key] = value
