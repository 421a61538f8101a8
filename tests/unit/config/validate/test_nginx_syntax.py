"""Values in the syntax of nginx, which gslb would take literally."""

import pytest

from tests.support.config.config_files import EAST, changed, loaded, tolerated
from tests.support.config.guarded_files import (
    OFFICE,
    config_of,
    errors_of,
    files,
    responding,
    site,
    to,
)

CAPTURING = "match: {path: {regex: '/u/(.*)'}}, pool: web"


def with_route(route):
    return {"east.yaml": f"{EAST}  routes:\n    - {{{route}}}\n"}


def with_header(value):
    return f"pool: web, request_headers: {{set: {{X-A: '{value}'}}}}"


def with_log(text):
    return {"east.yaml": f"{EAST}  access_log: {{{text}}}\n"}


@pytest.mark.parametrize(
    ("route", "path", "remedy"),
    [
        ("redirect: {to: 'https://example.org/$1'}", "redirect.to", "`prefix`"),
        ("redirect: {to: '/a$request_uri'}", "redirect.to", "{path}?{query}"),
        ("redirect: {to: '/a?$args'}", "redirect.to", "{query}"),
        ("redirect: {to: '/a/$arg_id'}", "redirect.to", "%24"),
        (with_header("https://$host/a"), "X-A", "{host}"),
        ("redirect: {to: '/a?from=$host'}", "redirect.to", "{path}"),
        ("match: {path: /a/*}, redirect: {to: /$5-off/$1}", "redirect.to", "`prefix`"),
        ("match: {path: {regex: '/(a)/(.*)'}}, redirect: {to: /$2}", "redirect.to", "`prefix`"),
        ("pool: web, rewrite: {regex: '/(a)/(.*)', substitute: /$2}", "substitute", "\\2"),
        ("redirect: {prefix: /new/$1}", "redirect.prefix", "`prefix`"),
        ("pool: web, rewrite: {regex: '/a/(.*)', substitute: /b/$1}", "substitute", "\\1"),
        ("pool: web, rewrite: {regex: '/a/(.*)', substitute: '/b/${1}x'}", "substitute", "\\1"),
        ("pool: web, rewrite: {path: /index.php$uri}", "rewrite.path", "substitute"),
        ("pool: web, rewrite: {prefix: /$1}", "rewrite.prefix", "substitute"),
        (with_header("$remote_addr"), "request_headers.set.X-A", "{client}"),
        (with_header("$scheme://a"), "X-A", "{scheme}"),
        (with_header("${host}"), "X-A", "{host}"),
        (with_header("$http_user_agent"), "X-A", "{header:user-agent}"),
        (with_header("id=$cookie_id"), "X-A", "{cookie:id}"),
        (with_header("$arg_page"), "X-A", "{query:page}"),
        (with_header("$upstream_addr"), "X-A", "routing.md#variables"),
        (with_header("$cors_origin"), "X-A", "routing.md#variables"),
        (f"{CAPTURING}, response_headers: {{add: {{X-A: $1}}}}", "add.X-A", "routing.md"),
        ("respond: {headers: {X-A: $request_id}}", "respond.headers.X-A", "{request_id}"),
    ],
)
def test_a_variable_of_nginx(tmp_path, route, path, remedy):
    [error] = tolerated(tmp_path, with_route(route))
    assert error.line == EAST.count("\n") + 2
    assert error.path.endswith(path)
    assert remedy in error.remedy


@pytest.mark.parametrize(
    "route",
    [
        "redirect: {to: '/odata/$metadata?$top=1&$filter=a&$format=json'}",
        "redirect: {to: 'https://example.org/?$fallback_url=a&$request_id=b'}",
        "redirect: {to: '/offers/%241'}",
        "redirect: {to: '/under-$100'}",
        "redirect: {to: /deals/$5-off}",
        "redirect: {to: 'https://example.org/Patient/$status'}",
        "match: {path: /deal}, redirect: {to: /deals/$1-off}",
        "match: {path: {regex: '/u/(.*)'}}, redirect: {to: /deals/$2-off}",
        "pool: web, rewrite: {path: /fhir/Patient/$status}",
        "pool: web, rewrite: {prefix: /$request}",
        f"{CAPTURING}, response_headers: {{add: {{X-Price: $5}}}}",
        "pool: web, rewrite: {regex: '/a/(.*)$', substitute: '/$batch/\\1'}",
        "pool: web, rewrite: {path: /Patient/$everything}",
        "respond: {body: 'only $1 on $host'}",
        with_header("$5"),
        with_header("US$ 1"),
        with_header("$2y$10$abc_def"),
        with_header("pa$$word_1"),
        with_header("$hosted"),
    ],
)
def test_other_dollar_signs_are_text(tmp_path, route):
    assert tolerated(tmp_path, with_route(route)) == []


@pytest.mark.parametrize(
    ("route", "path", "remedy"),
    [
        ("redirect: {to: 'https://example.org/\\1'}", "redirect.to", "`prefix`"),
        ("pool: web, response_headers: {add: {X-A: DENY always}}", "add.X-A", "remove"),
        ("respond: {headers: {X-A: '\"a\" always;'}}", "headers.X-A", "remove"),
        ("match: {host: _}, pool: web", "match.host", "leave `host` out"),
        ("match: {host: [a.test, _]}, pool: web", "match.host", "leave `host` out"),
    ],
)
def test_other_habits_from_nginx(tmp_path, route, path, remedy):
    [error] = tolerated(tmp_path, with_route(route))
    assert error.path.endswith(path)
    assert remedy in error.remedy


def test_always_may_be_a_whole_value_or_end_a_request_header(tmp_path):
    route = with_header("open always") + ", response_headers: {set: {X-A: always}}"
    assert tolerated(tmp_path, with_route(route)) == []


def test_the_headers_of_a_region_and_of_a_front_door(tmp_path):
    headers = "response_headers: {set: {X-A: $hostname}}"
    cluster = changed("gslb.yaml", "{workers: 4,", f"{{workers: 4, frontdoor: {{{headers}}},")
    errors = tolerated(tmp_path, {"gslb.yaml": cluster, "east.yaml": f"{EAST}  {headers}\n"})
    assert [error.path for error in errors] == [
        "edges.edge-2.frontdoor.response_headers.set.X-A",
        "balancer.response_headers.set.X-A",
    ]


@pytest.mark.parametrize(
    ("file", "remedy"),
    [
        ("syslog:server=unix:/dev/log", "stdout"),
        ("syslog", "stdout"),
        ("udp://192.0.2.1:514", "stdout"),
        ("192.0.2.1:514", "stdout"),
        ("|rotatelogs a", "stdout"),
        ("stderr", "stdout"),
        ("STDOUT", "stdout"),
        ("-", "stdout"),
        ("off", "remove `access_log`"),
        ("None", "remove `access_log`"),
        ("/var/log/$host.log", "one file"),
        ("/var/log/a.log combined", "`format`"),
        ("/var/log/a.log main buffer=32k", "`format`"),
    ],
)
def test_a_log_target_that_is_no_file(tmp_path, file, remedy):
    files = with_log(f"file: '{file}'")
    [error] = tolerated(tmp_path, files)
    assert error.path == "balancer.access_log.file"
    assert remedy in error.remedy
    assert loaded(tmp_path, files).balancers["east"].access_log.file == str(tmp_path / file)


@pytest.mark.parametrize(
    "file", ["stdout", "./off", "/dev/stderr", "/var/log/syslog", "my logs/a b.log", "a:b.log"]
)
def test_a_log_file(tmp_path, file):
    assert tolerated(tmp_path, with_log(f"file: '{file}'")) == []


def test_the_format_of_a_log_and_the_query_log(tmp_path):
    cluster = changed("gslb.yaml", '5300"]}', '5300"], query_log: {file: "off"}}')
    files = with_log("file: stdout, format: '{status} $remote_addr'") | {"gslb.yaml": cluster}
    query_log, access_log = tolerated(tmp_path, files)
    assert "remove `query_log`" in query_log.remedy
    assert "{client}" in access_log.remedy


def test_a_format_that_is_only_a_name(tmp_path):
    [error] = tolerated(tmp_path, with_log("file: stdout, format: combined"))
    assert (error.path, error.message) == (
        "balancer.access_log.format",
        "each line would be just this text",
    )


@pytest.mark.parametrize("guard", [to() | OFFICE, responding(404)], ids=["allow", "404"])
@pytest.mark.parametrize(
    ("pattern", "missed"),
    [
        ("^/admin", "/admin/x"),
        ("(?i)^/admin/", "/admin/x"),
        ("^/admin(/|$)", "/admin/x"),
        (r"\.php$", "/x.php"),
        (r"/\.", "/.x"),
        (r"/\.git", "/.git/x"),
        ("/admin", "/admin/x"),
    ],
)
def test_a_guard_whose_regex_expects_to_match_a_part_of_the_path(guard, pattern, missed):
    texts = files(site(guard | {"match": {"path": {"regex": pattern}}}))
    [error] = errors_of(texts)
    assert config_of(texts).tolerated == (error,)
    assert error.path.endswith("match.path")
    assert error.message.endswith(f"doesn't cover {missed}")


@pytest.mark.parametrize(
    "route",
    [
        "match: {path: {regex: '^/admin$'}}, respond: {status: 403}",
        "match: {path: {regex: '^/admin(/.*)?'}}, respond: {status: 403}",
        "match: {path: [{regex: '^/admin'}, /admin/*]}, respond: {status: 403}",
        r"match: {path: {regex: '.*\.php'}}, respond: {status: 403}",
        r"match: {path: {regex: '.*/\.\./.*'}}, respond: {status: 403}",
        "match: {path: {regex: '^/api'}}, pool: web",
        "match: {path: {regex: '/(a|b)'}}, pool: web",
        "match: {path: {regex: '/(metrics|healthz)'}}, respond: {status: 403}",
        "match: {path: {regex: '/[a-z]'}}, respond: {status: 403}",
        "match: {path: {regex: '/users/[0-9]+'}}, respond: {status: 403}",
    ],
)
def test_a_regex_that_leaves_no_guarded_path_open_by_mistake_is_accepted(tmp_path, route):
    assert not loaded(tmp_path, with_route(route)).tolerated


@pytest.mark.parametrize("guard", [to() | OFFICE, responding(404)], ids=["allow", "404"])
@pytest.mark.parametrize(
    "path",
    [r"/\.git", r"/.*\.php", "/(a|b)", "/v[0-9]+/admin", "/admin(/.*)", "/admin/.+", "/admin$"],
)
def test_a_guard_whose_plain_path_is_a_regex(guard, path):
    texts = files(site(guard | {"match": {"path": ["/other", path]}}))
    [error] = errors_of(texts)
    assert config_of(texts).tolerated == (error,)
    assert error.path.endswith("match.path[1]")
    assert "{regex: …}" in error.remedy


@pytest.mark.parametrize("path", ["/admin/.*", "/.*", "/api/.*/admin"])
def test_a_guard_that_admits_some_clients_only_to_names_with_a_dot(path):
    [error] = errors_of(files(site(to(path=path) | OFFICE)))
    assert "begin with a dot" in error.message
    for meant in {"regex": f"{path}$"}, path.replace(".", "%2E"):
        errors = errors_of(files(site(to(path=meant) | OFFICE)))
        assert [one for one in errors if ".match.path" in one.path] == []


@pytest.mark.parametrize(
    "route",
    [
        responding(path=["/.*", "/**/.*", "/uploads/.*"]),
        to(path="/admin.*") | OFFICE,
        to(path=["/odata/$metadata", "/c++", "/Users(1)", "/pages/%5Bid%5D.js"]) | OFFICE,
        to("other", path="/(a|b)"),
    ],
)
def test_a_plain_path_may_have_dots_and_the_other_characters_of_urls(route):
    assert errors_of(files(site(route))) == []
