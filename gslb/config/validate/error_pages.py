"""Reports error pages that browsers would show with wrong characters."""

from __future__ import annotations

from collections.abc import Sequence

from gslb.config.files.source import Source
from gslb.config.schema.region import RegionFile


def check_error_pages(regions: Sequence[Source[RegionFile]]) -> None:
    """Report each page that isn't UTF-8, because all are served as that."""
    for source in regions:
        for status, page in source.balancer.error_pages.items() if source.balancer else ():
            try:
                page.body.decode()
            except UnicodeDecodeError:
                message = "this page is served as UTF-8, but is in another encoding"
                path = "balancer", "error_pages", status
                source.document.tolerate(path, message, "save it as UTF-8")
