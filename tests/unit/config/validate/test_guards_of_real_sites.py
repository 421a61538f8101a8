"""The access rules that popular applications ask of nginx, as routes in nginx's order of precedence."""

import json
import re

import pytest

from tests.support.config.guarded_files import (
    OFFICE,
    PASSWORD,
    errors_of,
    files,
    only,
    responding,
    site,
    to,
)


def like(pattern):
    return {"regex": pattern}


FILE_SHARE = site(
    to(path=["/", "/robots.txt", "/.well-known/acme-challenge/*"]),
    responding(404, path=like("/(config|data|lib|tests)(/.*)?")),
    responding(404, path=like(r"/(\.|console|occ).*")),
    to(path=like(r".*\.php(/.*)?")),
    to(path=like(r".*\.(css|js|png|woff2?)")),
)
PASSWORD_VAULT = only(
    to(path=like("(/vault)?/admin.*")) | PASSWORD,
    to(path=like(".*/api.*")),
    to("other", path=like(".*/notifications/hub.*")),
    to() | PASSWORD,
)
CONTENT_MANAGER = site(
    to(path=like(r"(?i).*\.(log|txt)")) | OFFICE,
    responding(path=like("/sites/.*/private/.*")),
    responding(path=like(r".*/\..*")),
    to(path=like(r".*\.php")),
)
BLOG = site(
    to(path=like(r".*/wp-login\.php")) | PASSWORD,
    responding(path=like(r".*/xmlrpc\.php")),
    to(path="/**.php"),
    to(path=["/wp-admin", "/wp-admin/*"]) | PASSWORD,
)
LOG_SEARCH = site(
    to("other", path=like("/.*/_search")),
    to("other", path="/dashboards/*") | PASSWORD,
)


@pytest.mark.parametrize("http", [FILE_SHARE, PASSWORD_VAULT])
def test_a_site_without_a_gap_passes_as_it_is(http):
    assert errors_of(files(http)) == []


@pytest.mark.parametrize(
    ("http", "index", "path"),
    [
        (CONTENT_MANAGER, 0, "/sites/x/private/x.log"),
        (BLOG, 2, "/wp-admin/x.php"),
        (LOG_SEARCH, 0, "/dashboards/_search"),
    ],
)
def test_a_site_whose_earlier_location_wins_passes_with_one_line(http, index, path):
    [error] = errors_of(files(http))
    assert error.path.endswith(f"routes[{index}]")
    assert f"{path} reaches" in error.message

    routes = list(http["routes"])
    routes[index] = routes[index] | {
        "may_bypass": json.loads(re.search(r"`may_bypass: (.*)`", error.remedy)[1])
    }
    assert errors_of(files({"routes": routes})) == []
