"""The notes about what guards cover: each has a remedy, after which it is gone."""

import re

import pytest
from ruamel.yaml import YAML

from gslb.common.remarks import as_remarks, grouped
from gslb.config.compile.plan import compile_plan
from gslb.config.requests.samples import Sample
from gslb.config.requests.table import route_tables
from gslb.config.validate.guard_notes import guard_notes
from gslb.config.validate.notes import notes
from tests.support.config.guarded_files import (
    ABUSERS,
    ADMIN,
    API,
    NO_LOGIN,
    OFFICE,
    PASSWORD,
    WWW,
    config_of,
    files,
    only,
    other_balancer,
    responding,
    site,
    to,
)

LITERAL = to(path="/admin") | OFFICE


def noted(texts):
    config = config_of(texts, strict=True)
    found = grouped(as_remarks(guard_notes(config, route_tables(config, compile_plan(config)))))
    assert set(found) <= set(notes(config))
    return found


def outcome(www, path):
    config = config_of(files(www))
    table = route_tables(config, compile_plan(config))["west"]
    result = table.outcome_of(Sample(WWW, table.listeners[0], path))
    return result.route.pools, result.server_path, result.demands.kinds, result.refused_by


@pytest.mark.parametrize(
    "guard", [LITERAL, to(path="/admin/") | PASSWORD, responding(path="/admin")]
)
@pytest.mark.parametrize(
    ("rest", "keys"),
    [
        (to(), {}),
        (to("other") | NO_LOGIN, PASSWORD),
        ({"match": {}, "pools": {"web": 9, "other": 1}}, {}),
        (to("other") | {"rewrite": {"prefix": "/app/"}}, {}),
    ],
)
def test_the_paths_below_a_guard_are_listed_with_a_route_that_reopens_them(guard, rest, keys):
    [note] = noted(files(only(guard, rest, **keys)))
    assert note.startswith(f"{WWW}: the guard of {guard['match']['path']} also covers /admin/*.")

    reopening = YAML(typ="safe", pure=True).load(re.search(r"add `(.*?)` before", note)[1])
    reopened = only(guard, reopening, rest, **keys)
    assert outcome(reopened, "/admin/users") == outcome(only(rest, **keys), "/admin/users")
    assert not any("also covers" in one for one in noted(files(reopened)))


@pytest.mark.parametrize(
    "www",
    [
        site(to(path=ADMIN) | OFFICE),
        site(to(path="/about"), **PASSWORD),
        only(LITERAL, to(path="/shop/*")),
        site(responding(404, path="/favicon.ico")),
    ],
)
def test_a_guard_that_closes_nothing_else_gets_no_note(www):
    assert noted(files(www)) == []


def test_services_with_the_same_note_share_it():
    [note] = noted(files(site(LITERAL), site(LITERAL)))
    assert note.startswith(f"{API} and {WWW}: the guard of /admin also covers")


@pytest.mark.parametrize(
    ("texts", "expected"),
    [
        (files(site(**ABUSERS), site()), f"{API}: it serves the clients in the `deny` of {WWW} /*"),
        (
            files(site(to(path="/admin/*") | ABUSERS)),
            f"{WWW}: /admin serves the clients in the `deny` of {WWW} /admin/*",
        ),
        (
            files(west=ABUSERS, east={}),
            "east: it serves the clients in the `deny` of the balancer in west",
        ),
        (
            files(
                site(**ABUSERS),
                services={WWW: {"regions": ["west", "cloud"]}},
                regions=other_balancer("cloud"),
            ),
            f"{WWW}: `deny` has no effect in cloud, where the balancer isn't gslb's",
        ),
    ],
)
def test_a_way_around_a_deny_list_is_only_a_note(texts, expected):
    assert noted(texts) == [expected]


def test_a_refusal_for_the_dotfiles_of_a_folder_is_noted_because_it_looks_like_a_regex():
    [note] = noted(files(site(responding(path="/admin/.*"))))
    assert note.endswith("Write /admin/.** if it should, or /admin/* for the whole folder")
    for path in "/admin/.**", ADMIN, "/.*", "/**/.*":
        assert not noted(files(site(responding(path=path))))
    assert outcome(site(responding(path="/admin/.**")), "/admin/.git/config")[-1]
