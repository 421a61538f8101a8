"""The files of the sample `regions/`, as most tests begin with them."""

import re
from pathlib import Path

# Each of these takes one line in eu-west.yaml.
_OPTIONAL = re.compile(r"\b(breaker|limits|response_headers|sticky): ")
# The routes of a service in gslb.yaml, which would hide those that a test gives the regions.
_SERVICE_ROUTES = re.compile(r"^    frontdoor: .*\n    http:\n(?:      .*\n)+", re.MULTILINE)


def basic_sample(file: Path) -> str:
    """Return a file without the optional features, so that a test has only those that it adds."""
    lines = _SERVICE_ROUTES.sub("", file.read_text()).splitlines(keepends=True)
    return "".join(line for line in lines if not _OPTIONAL.search(line))
