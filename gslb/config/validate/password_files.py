"""Checks the htpasswd files that routes name, on a host that has them."""

from collections.abc import Sequence

from gslb.config.files.password_files import read_password_file
from gslb.config.files.source import KeyChecks, Source
from gslb.config.schema.region import RegionFile
from gslb.errors import ConfigProblem

LINES_MAX = 20  # of one file

_REMEDY = "create it with `htpasswd -cB FILE NAME`, and let gslb's user read it"


def check_password_files(regions: Sequence[Source[RegionFile]], checks: KeyChecks) -> None:
    """Report the files that can't be read, and their bad lines.

    Only commands check this. If it kept a node from starting, all other routes would fail, too, or the
    node would fall back to a revision without the login. So a node admits nobody, and raises an alert.
    """
    if checks.now is None:
        return
    places = {
        settings.auth.basic.file: (routes.document, (*path, "auth", "basic", "file"))
        for source in regions
        if checks.node in {None, source.region}
        for routes in source.route_lists
        for path, settings in routes.as_written()
        if settings.auth is not None and settings.auth.basic is not None
    }
    for file, (document, path) in places.items():
        try:
            bad_lines = read_password_file(file).bad_lines
        except ValueError as error:
            document.add_at(path, str(error), _REMEDY)
            continue
        # These don't stop an installation, which may remove a user in another line.
        document.tolerated += [
            ConfigProblem(file, line.number, "", line.problem, line.remedy)
            for line in bad_lines[:LINES_MAX]
        ]
