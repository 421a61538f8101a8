"""Error pages are read with the configuration, and travel with it."""

import pytest

from gslb.config.files.bundle_texts import packed_for_bundle
from gslb.config.files.texts import ConfigTexts, Revision
from gslb.config.load import load
from gslb.config.schema.error_pages import PAGE_BYTES_MAX
from tests.support.config.config_files import EAST, FILES, problems, tolerated, write


def test_a_page_of_the_largest_size_reaches_another_host_in_a_bundle(tmp_path):
    page = "ä".encode() * (PAGE_BYTES_MAX // 2)
    east = EAST + "  error_pages: {503: errors/503.html}\n"
    (tmp_path / "errors").mkdir()
    texts = ConfigTexts(write(tmp_path, FILES | {"east.yaml": east, "errors/503.html": page}))
    load(tmp_path, environment={}, texts=texts)

    host = tmp_path / "without files"
    received = ConfigTexts(host, Revision(packed=packed_for_bundle(texts)).unpack())
    config = load(host, environment={}, texts=received)
    assert config.balancers["east"].error_pages["503"].body == page


@pytest.mark.parametrize(
    ("entry", "message"),
    [
        ("503: missing.html", "No such file or directory"),
        ("503: large.html", "is larger than 64 KiB"),
        ("503: 503.http", "is not an error page"),
        ("200: small.html", "is not the status of an error"),
    ],
)
def test_an_unusable_page_is_reported_at_its_line(tmp_path, entry, message):
    east = EAST + f"  error_pages:\n    {entry}\n"
    files = {"east.yaml": east, "small.html": "x", "large.html": "x" * (PAGE_BYTES_MAX + 1)}
    [problem] = problems(tmp_path, files)
    assert message in problem.message
    assert problem.line == east.count("\n")


@pytest.mark.parametrize(("encoding", "count"), [("cp1252", 1), ("utf-16", 1), ("utf-8-sig", 0)])
def test_a_page_must_be_in_the_encoding_that_its_header_names(tmp_path, encoding, count):
    east = EAST + "  error_pages: {503: down.html}\n"
    errors = tolerated(tmp_path, {"east.yaml": east, "down.html": "Störung".encode(encoding)})
    found = [(error.line, error.remedy) for error in errors]
    assert found == count * [(east.count("\n"), "save it as UTF-8")]
