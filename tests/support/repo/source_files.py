"""The source files of gslb, and which of them are its core, for the rules in tests/integration/repo."""

import ast
import tomllib
from functools import cache
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
Function = ast.FunctionDef | ast.AsyncFunctionDef

MODULES = sorted(path.relative_to(ROOT).as_posix() for path in (ROOT / "gslb").rglob("*.py"))


@cache
def source(name: str) -> str:
    return (ROOT / name).read_text()


def dotted(name: str) -> str:
    return name.removesuffix(".py").removesuffix("/__init__").replace("/", ".")


def held_as_core() -> list[str]:
    """The modules under the import contract "the core does no I/O", without the shells that it excepts."""
    contracts = tomllib.loads(source("pyproject.toml"))["tool"]["importlinter"]["contracts"]
    [core] = [contract for contract in contracts if contract["name"] == "the core does no I/O"]
    inside = tuple(f"{module}." for module in core["source_modules"])
    shells = tuple(
        line.partition(" -> ")[0].removesuffix(".*") + "."
        for line in core["ignored_imports"]
        if line.endswith(" -> *")
    )
    prefixes = {name: f"{dotted(name)}." for name in MODULES}
    return [
        name
        for name, path in prefixes.items()
        if path.startswith(inside) and not path.startswith(shells)
    ]


def behaves(node: Function) -> bool:
    """More than a docstring or `...`: a protocol's methods are no behaviour."""
    return any(
        not (isinstance(line, ast.Expr) and isinstance(line.value, ast.Constant))
        for line in node.body
    )
