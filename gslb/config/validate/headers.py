"""Checks the header rules of routes, and that no route trusts a field which its client has written."""

from collections.abc import Iterator, Sequence

from gslb.balancer.routing.rewrite import canonical, for_any_status
from gslb.common.remarks import Remark
from gslb.config.files.source import RouteList, Source, all_route_lists
from gslb.config.schema.cluster import ClusterFile
from gslb.config.schema.config import Config
from gslb.config.schema.plugins import suggest
from gslb.config.schema.region import RegionFile
from gslb.config.schema.routes import RouteHeadersSection, RouteSettings
from gslb.model import HeadEdits


def check_headers(main: Source[ClusterFile], regions: Sequence[Source[RegionFile]]) -> None:
    """Report these errors in a configuration that has no others."""
    for written in all_route_lists(main, regions):
        _check_skipped(written)


def _sections(part: RouteSettings) -> dict[str, RouteHeadersSection]:
    both = {"request_headers": part.request_headers, "response_headers": part.response_headers}
    return {key: section for key, section in both.items() if section is not None}


def _names(edits: HeadEdits) -> list[str]:
    return [*dict(edits.set), *dict(edits.add), *edits.remove]


def _check_skipped(written: RouteList) -> None:
    """Report each `skip_inherited` that would have no effect."""
    for path, part in written.as_written():
        outer = _sections(written.http) if written.http and part is not written.http else {}
        for key, section in _sections(part).items():
            inherited = _names(outer[key].rule()) if key in outer else []
            known = {canonical(name.encode()) for name in inherited}
            for index, name in enumerate(section.skip_inherited or ()):
                if canonical(name.encode()) not in known:
                    written.document.add_at(
                        (*path, key, "skip_inherited", index),
                        f"no rule for {name} is inherited from a service's `{key}`",
                        suggest(name, inherited) if inherited else "remove it",
                    )


def header_notes(config: Config) -> Iterator[Remark]:
    """Note the routes that get a header rule of their service which 0.4.0 didn't give them."""
    for name, service in config.services.items():
        if service.http is None or not _sections(service.http):
            continue
        for number, route in enumerate(service.http.routes_for(name), start=1):
            merged = {
                "request_headers": route.request_edits,
                "response_headers": route.response_edits,
            }
            if any(
                section.skip_inherited is None and _has_more(merged[key], section.rule())
                for key, section in _sections(route).items()
            ):
                yield Remark(
                    f"{name} route {number}",
                    "since 0.5.0, a route with header rules also gets those of its service. Beside "
                    "its rules, write `skip_inherited: []` to confirm that, or list there the "
                    "fields whose rules it doesn't want",
                )


def _has_more(merged: HeadEdits | None, own: HeadEdits) -> bool:
    """Return whether a route's own rules lack any of the merged ones, for any status."""
    if merged is None:
        return False
    is_same = (merged.set, merged.add, merged.remove) == (own.set, own.add, own.remove)
    return not is_same or (own.only_on_success and for_any_status(merged) is not None)
