"""The files of the sample `regions/`, as most tests begin with them."""

import re
from pathlib import Path

# Each of these takes one line in eu-west.yaml.
_OPTIONAL = re.compile(r"\b(breaker|limits|response_headers|sticky): ")
# The routes of a service in gslb.yaml, which would hide those that a test gives the regions.
_SERVICE_ROUTES = re.compile(r"^    frontdoor: .*\n    http:\n(?:      .*\n)+", re.MULTILINE)
_SHARED_BALANCER = re.compile(
    r"^#.*\nbalancer:\n(?P<own>(?:  (?!pools:).*\n)+)  pools:\n    web:.*\n(?P<pool>(?: .*\n)+)\n",
    re.MULTILINE,
)


def whole_sample(file: Path) -> str:
    """Return a file with `balancer` moved from gslb.yaml into the regions.

    So a test can change or remove any setting of one region, and earlier versions can read it.
    """
    main = file.with_name("gslb.yaml").read_text()
    shared = _SHARED_BALANCER.search(main)
    assert shared is not None
    if file.name == "gslb.yaml":
        return main.replace(shared[0], "")
    text = re.sub(r"(?m)^balancer:.*\n", f"balancer:\n{shared['own']}", file.read_text())
    return text.replace("    web:\n", f"    web:\n{shared['pool']}")


def basic_sample(file: Path) -> str:
    """Return a file without the optional features, so that a test has only those that it adds."""
    lines = _SERVICE_ROUTES.sub("", whole_sample(file)).splitlines(keepends=True)
    return "".join(line for line in lines if not _OPTIONAL.search(line))
