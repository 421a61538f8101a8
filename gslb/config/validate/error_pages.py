"""Reports error pages that browsers would show with wrong characters."""

from collections.abc import Sequence

from gslb.config.files.source import Source, all_route_lists
from gslb.config.files.yaml_reader import Document
from gslb.config.schema.cluster import ClusterFile
from gslb.config.schema.error_pages import ErrorPages
from gslb.config.schema.plugins import KeyPath
from gslb.config.schema.region import RegionFile


def check_error_pages(main: Source[ClusterFile], regions: Sequence[Source[RegionFile]]) -> None:
    """Report each page that isn't UTF-8, because all are served as that."""
    for source in regions:
        if source.balancer is not None:
            _check_pages(source.document, ("balancer",), source.balancer.error_pages)
    for written in all_route_lists(main, regions):
        for path, part in written.as_written():
            _check_pages(written.document, path, part.error_pages)


def _check_pages(document: Document, path: KeyPath, pages: ErrorPages) -> None:
    for status, page in pages.items():
        try:
            page.body.decode()
        except UnicodeDecodeError:
            message = "this page is served as UTF-8, but is in another encoding"
            document.tolerate((*path, "error_pages", status), message, "save it as UTF-8")
