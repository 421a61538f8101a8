"""Keys of other proxies get a pointer, where the most similar key of ours would mislead."""

import re
from pathlib import Path

import pytest

from gslb.config.files.foreign_keys import POINTERS
from tests.support.config.config_files import EAST, problems

ROOT = Path(__file__).parents[4]


def remedy_for(folder, more):
    first, *_ = problems(folder, {"east.yaml": f"{EAST}{more}\n"})
    return first.remedy


@pytest.mark.parametrize(
    ("key", "pointer"),
    [
        ("root", "static files"),
        ("basic_auth", "passwords.md"),
        ("basicAuth", "passwords.md"),
        ("auth_request", "single-sign-on.md"),
        ("cache", "no cache"),
        ("proxy_pass", "`pool`"),
        ("gzip", "`compression`"),
        ("client-max-body-size", "`max_body_size`"),
    ],
)
@pytest.mark.parametrize("place", ["  routes: [{{pool: web, {}: a}}]", "  {}: a", "      {}: a"])
def test_a_key_of_another_proxy(tmp_path, place, key, pointer):
    remedy = remedy_for(tmp_path, place.format(key))
    assert pointer in remedy
    assert "did you mean" not in remedy


def test_a_misspelt_key_still_gets_a_suggestion(tmp_path):
    assert "did you mean 'match'?" in remedy_for(tmp_path, "  routes: [{pool: web, mtach: {}}]")


@pytest.mark.parametrize(
    ("text", "remedy"),
    [
        ("  access_log: off", "to switch it off, write `null`"),
        ("      tls: false", "to switch it off, write `null`"),
        ("      tls: true", "write `tls: {}` to switch it on"),
        ("  access_log: on", "give it file"),
        ("      retries: off", "known keys"),
    ],
)
def test_a_section_that_is_written_as_a_switch(tmp_path, text, remedy):
    assert remedy in remedy_for(tmp_path, text)


def test_each_pointer_leads_to_a_heading():
    for page, anchor in re.findall(r"(docs/\S+\.md)#?([\w-]*)", " ".join(POINTERS.values())):
        headings = re.findall(r"^#+ (.*)", (ROOT / page).read_text(), re.MULTILINE)
        assert anchor in {"", *(heading.lower().replace(" ", "-") for heading in headings)}
