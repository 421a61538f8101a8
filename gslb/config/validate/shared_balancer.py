"""Reports errors in `balancer` of gslb.yaml. Most are found in the regions that use a value."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from pydantic_core import ErrorDetails

from gslb.common.text import some_names
from gslb.config.files.diagnostics import report
from gslb.config.files.shared_balancer import has_own_nodes
from gslb.config.files.yaml_reader import Document
from gslb.config.schema.plugins import KeyPath
from gslb.config.schema.region import RegionFile
from gslb.config.yaml_tree import ForeignLine
from gslb.errors import ConfigProblem


def check_shared_balancer(
    shared: Document, errors: Iterable[ErrorDetails], regions: Sequence[Document]
) -> None:
    """Report what no region would report, because none uses it.

    Args:
        shared: gslb.yaml, with only its `balancer`.
        errors: What the schema of a region says about it. It needn't be complete, so the errors of
            whole mappings don't count.
        regions: The regions' files, with the shared values.
    """
    has_regions = bool(regions)
    regions = [region for region in regions if has_own_nodes(region.tree)]
    section = shared.tree["balancer"]
    if not isinstance(section, Mapping):
        report(shared, RegionFile, (one for one in errors if one["loc"] == ("balancer",)))
        return
    if "routes" in section:
        remedy = "write them in the `http` of each service: see docs/howto/site-routes.md"
        shared.add_at(("balancer", "routes"), "regions can't share routes here", remedy)
    if "allow" in section and has_regions and not regions:
        message = "this refuses nobody, because no region has a balancer of gslb"
        remedy = "give the regions' own balancers this rule, and remove it here"
        shared.add_at(("balancer", "allow"), message, remedy)

    def is_own_error(error: ErrorDetails) -> bool:
        path = error["loc"]
        if path[:1] != ("balancer",) or path[:2] == ("balancer", "routes"):
            return False
        is_unknown_key = error["type"] in {"extra_forbidden", "unexpected_keyword_argument"}
        is_value = error["type"] != "missing" and not isinstance(shared.at(*path), Mapping)
        return (is_unknown_key or is_value) and not any(_uses(one, shared, path) for one in regions)

    report(shared, RegionFile, filter(is_own_error, errors))

    # A misspelled name would leave the real pool without its settings, such as its limits.
    pools = section.get("pools")
    for name in pools if isinstance(pools, Mapping) and regions else ():
        path = "balancer", "pools", name
        if all(one.holder(*path) == one.holder(*path[:-1]) for one in regions):
            remedy = "give it `servers` in a region's file, or remove it"
            shared.add_at(path, "no region has this pool", remedy)


def _uses(region: Document, shared: Document, path: KeyPath) -> bool:
    line = region.line(*path)
    return isinstance(line, ForeignLine) and line == shared.line(*path)


def once_for_all(by_region: Mapping[str, Sequence[ConfigProblem]]) -> list[ConfigProblem]:
    """Return each problem that regions have found in gslb.yaml once. Name them, unless all have."""
    found_in: dict[ConfigProblem, set[str]] = {}
    for region, problems in by_region.items():
        for problem in problems:
            found_in.setdefault(problem, set()).add(region)
    return [
        problem
        if len(regions) == len(by_region)
        else replace(problem, message=f"in {some_names(regions)}, {problem.message}")
        for problem, regions in found_in.items()
    ]
