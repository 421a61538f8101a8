"""Fails if an advisory of nghttp2 may affect the version that is compiled into ngh2.

Standard input has the advisories, as GitHub's API lists them: see `make audit`. ngh2 can't tell its
version of nghttp2, so SECURITY.md records it.
"""

import json
import re
import sys
from pathlib import Path
from typing import Any

SECURITY = Path(__file__).resolve().parents[1] / "SECURITY.md"


def versions(text: str) -> list[tuple[int, ...]]:
    """Return the versions in free text such as ">= v1.61.0"."""
    return [tuple(map(int, parts)) for parts in re.findall(r"(\d+)\.(\d+)\.(\d+)", text)]


def is_fixed(advisory: dict[str, Any], version: tuple[int, ...]) -> bool:
    """Return whether the advisory names a fix for each product, and none is newer than `version`."""
    products = advisory["vulnerabilities"] or ()
    fixes = [versions(product["patched_versions"] or "") for product in products]
    return bool(fixes) and all(fix and max(fix) <= version for fix in fixes)


def main() -> None:
    """Exit with the advisories that somebody must read."""
    [recorded] = re.findall(r"contains\s+nghttp2\s+(\d+\.\d+\.\d+)", SECURITY.read_text())
    [version] = versions(recorded)
    advisories = json.loads(sys.stdin.read() or "[]")
    if not advisories or not isinstance(advisories, list):
        sys.exit("The advisories of nghttp2 could not be fetched.")
    unfixed = [
        f"nghttp2 {recorded} may be affected: {advisory['summary']} ({advisory['html_url']})"
        for advisory in advisories
        if not advisory["withdrawn_at"] and not is_fixed(advisory, version)
    ]
    if unfixed:
        sys.exit("\n".join(unfixed))


if __name__ == "__main__":
    main()
