"""`make audit` compares the nghttp2 in ngh2 with its advisories."""

import importlib.metadata
import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]
NGH2, NGHTTP2 = re.search(
    r"ngh2\s+(\S+),\s+which\s+contains\s+nghttp2\s+(\d+\.\d+\.\d+)",
    (ROOT / "SECURITY.md").read_text(),
).groups()


def audit(answer: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, ROOT / ".ci/audit_nghttp2.py"]
    return subprocess.run(command, input=answer, capture_output=True, text=True, check=False)


def test_the_version_of_nghttp2_is_recorded_for_the_ngh2_in_use() -> None:
    assert importlib.metadata.version("ngh2") == NGH2, "see Dependencies in CONTRIBUTING.md"


@pytest.mark.parametrize(
    ("fixes", "withdrawn_at", "is_reported"),
    [
        ([">= v1.9.0"], None, False),
        ([NGHTTP2], None, False),
        (["1.1000.0"], None, True),
        (["1.9.0", "1.9.1, 1.1000.0"], None, True),
        ([None], None, True),
        ([], None, True),
        ([None], "2026-01-01T00:00:00Z", False),
    ],
)
def test_an_advisory_fails_the_audit_unless_we_have_its_fix(fixes, withdrawn_at, is_reported):
    advisory = {
        "summary": "A crash",
        "html_url": "https://example.com/1",
        "withdrawn_at": withdrawn_at,
        "vulnerabilities": [{"patched_versions": fix} for fix in fixes],
    }
    done = audit(json.dumps([advisory]))
    report = f"nghttp2 {NGHTTP2} may be affected: A crash (https://example.com/1)\n"
    assert (done.returncode, done.stderr) == ((1, report) if is_reported else (0, ""))


@pytest.mark.parametrize("answer", ["", "[]", '{"message": "Not Found"}'])
def test_the_audit_fails_without_advisories(answer: str) -> None:
    done = audit(answer)
    assert done.returncode == 1
    assert "could not be fetched" in done.stderr
