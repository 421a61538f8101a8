"""The limits on the size of a configuration: aliases count, and each refusal names its limit."""

from pathlib import Path

import pytest

from gslb.config.files import bundle, yaml_reader, zone_files
from gslb.config.files.yaml_reader import DEPTH_MAX, read
from gslb.config.load import SECRET_BYTES_MAX, load
from gslb.config.validate import route_count
from gslb.errors import ConfigError
from gslb.model.regions import REGIONS_MAX
from tests.support.config.config_files import EAST, FILES, loaded, problems, write
from tests.support.config.guarded_files import config_of, files, site

MIB = 1 << 20


def nested(levels, inner):
    return "[" * levels + inner + "]" * levels


@pytest.mark.parametrize("inner", ["x", ""])
@pytest.mark.parametrize("excess", [0, 1])
def test_an_alias_is_as_deep_as_its_value(excess, inner):
    rest = DEPTH_MAX - 1 - 10 - 5 + excess
    text = f"a: &a [{nested(9, inner)}, y]\nb: &b {nested(5, '*a')}\nc: {nested(rest, '*b')}\n"
    found = [(one.line, one.message) for one in read("f", text.encode()).problems]
    assert found == [(3, "more than 24 levels deep")] * excess


def test_an_anchor_is_not_as_deep_as_what_precedes_it():
    text = f"a: {nested(20, 'x')}\nb: &b [x]\nc: {nested(20, '*b')}\n"
    assert not read("f", text.encode()).problems


@pytest.mark.parametrize("form", ["{}", "[{}]", "{{{short}: [{}]}}"])
def test_an_alias_is_as_long_as_its_text(form):
    def document(copies):
        value = form.format("é" * (MIB // 2), short="k")
        return read("f", (f"a: &a {value}\nb: [" + "*a," * (copies - 1) + "]\n").encode())

    assert not document(31).tolerated
    [error] = document(33).tolerated
    assert (error.line, error.message) == (2, "with its aliases, the file has more than 32 MiB")
    assert not document(255).problems
    [error] = document(257).problems
    assert error.message == "with its aliases, the file has more than 256 MiB"


def test_keys_count_as_text():
    text = f"a: &a {{{'k' * 1000}: 1}}\nb: [" + "*a," * 40_000 + "]\n"
    assert read("f", text.encode()).tolerated


def test_a_check_refuses_too_much_text_before_it_validates_any(tmp_path):
    east = EAST + f"a: &a {'x' * MIB}\nb: [" + "*a," * 40 + "]\n"
    with pytest.raises(ConfigError) as refused:
        load(write(tmp_path, {**FILES, "east.yaml": east}), environment={}, strict=True)
    [error] = refused.value.problems
    assert "32 MiB" in error.message


def services_with_shared_routes(count):
    routes = ", ".join(f"{{match: {{path: /{number}/*}}, pool: web}}" for number in range(100))
    first = f"services:\n  s0.example.com: &s {{regions: [east], http: {{routes: [{routes}]}}}}\n"
    return first + "".join(f"  s{number}.example.com: *s\n" for number in range(1, count))


def test_a_check_refuses_too_many_shared_routes_before_it_validates_any(tmp_path):
    directory = write(tmp_path, {**FILES, "gslb.yaml": services_with_shared_routes(2000)})
    with pytest.raises(ConfigError) as refused:
        load(directory, environment={}, strict=True)
    [error] = refused.value.problems  # not that `cluster` is missing
    assert error.line == 502
    assert "more than 50,000 routes" in error.message


def test_services_may_have_50_000_routes():
    document = read("f", services_with_shared_routes(500).encode())
    route_count.check_route_count(document)
    assert not document.tolerated
    assert not document.is_oversized


def test_a_node_still_loads_too_many_routes(monkeypatch):
    monkeypatch.setattr(route_count, "SERVICE_ROUTES_MAX", 1)
    [error] = config_of(files(site(), site())).tolerated
    assert "more than 1 routes" in error.message


def test_a_large_cluster_with_anchors_is_far_below_the_limits():
    records = "".join(
        f"- {{name: host-{n}.office, type: A, data: 192.0.2.1}}\n" for n in range(10_000)
    )
    zones = "".join(f"z{n}: *records\n" for n in range(19))
    services = "".join(f"s{n}.example.com: {{regions: *all}}\n" for n in range(300))
    regions = ", ".join(f"region-{n}" for n in range(24))
    document = read("f", f"all: &all [{regions}]\nz: &records\n{records}{zones}{services}".encode())
    assert document.problems == document.tolerated == []


def test_routes_may_share_a_large_page(tmp_path):
    first = f"    - {{match: {{path: /}}, respond: &page {{body: {'x' * 60_000}}}}}\n"
    others = "".join(f"    - {{match: {{path: /{n}}}, respond: *page}}\n" for n in range(300))
    assert not loaded(tmp_path, {"east.yaml": f"{EAST}  routes:\n{first}{others}"}).tolerated


@pytest.mark.parametrize(
    ("file", "more", "limit"),
    [
        ("gslb.yaml", f"? {'k' * 100_000}\n: 1", "1,024 characters"),
        ("gslb.yaml", f"reload: {{canary: {'9' * 30}}}", "19 digits"),
        ("gslb.yaml", f"acme: {{ca: {'a' * 2000}}}", "1,024 characters"),
        ("gslb.yaml", f"admin: {{url: 'http://a.example/{'a' * 3000}'}}", "2,048 characters"),
        ("gslb.yaml", "secrets: {cookie: {file: long}}", "4,096 bytes"),
        ("east.yaml", f"  routes: [{{pool: web, match: {{host: {'a.' * 150}a}}}}]", "253"),
        ("east.yaml", f"  routes: [{{pool: web, match: {{host: {'a' * 64}.test}}}}]", "63"),
        ("east.yaml", f"  routes: [{{pool: web, match: {{path: /{'a' * 3000}}}}}]", "2,048"),
        ("east.yaml", f"  routes: [{{pool: web, rewrite: {{path: /{'a' * 3000}}}}}]", "2,048"),
        ("east.yaml", f"  routes: [{{pool: {'a' * 100_000}}}]", "63"),
        ("east.yaml", f"  upgrades: [{'a,' * 100}]", "entries"),
    ],
    ids=lambda value: value[:24],
)
def test_a_refusal_names_its_limit(tmp_path, file, more, limit):
    first, *_ = problems(tmp_path, {file: f"{FILES[file]}{more}\n", "long": "x" * 5000})
    assert limit in f"{first.message} {first.remedy}"
    assert len(str(first)) < 1500


def test_the_reference_has_the_limits_of_files():
    page = (Path(__file__).parents[3] / "docs/reference/configuration.md").read_text()
    table = page.partition("## Limits on sizes")[2].partition("\n## ")[0]
    sizes = (
        yaml_reader.FILE_BYTES_MAX,
        yaml_reader.TEXT_BYTES_MAX,
        yaml_reader.TOLERATED_TEXT_BYTES_MAX,
        zone_files.BYTES_MAX,
        bundle.PACKED_BYTES_MAX,
    )
    counts = (yaml_reader.VALUES_MAX, DEPTH_MAX, REGIONS_MAX, SECRET_BYTES_MAX)
    for limit in (*(f"{size // MIB} MiB" for size in sizes), *(f"{n:,}" for n in counts)):
        assert f" {limit}" in table
    assert "| `services` | [mappings (at most 10,000) by" in page
