"""Records mean what providers print. One with two readings is refused, but stops no node."""

import pytest

from gslb.config.files.zone_cache import ZoneCache
from gslb.config.load import load
from gslb.config.validate.notes import notes
from gslb.edge.dns.wire import TXT
from gslb.edge.dns.zone_builder import wire_name
from gslb.edge.dns.zone_image import ZoneImage
from gslb.errors import ConfigError
from tests.support.config.config_files import changed, loaded

KEY = "A" * 43 + "="
UPDATES = "ttl: 1h\n    updates: [{key: k, secret: {env: KEY}, names: [a, '%s']}]"


@pytest.mark.parametrize(
    ("old", "new", "key", "spelling"),
    [
        ("name: blog", "name: Blog.Example.com", "records[2].name", "write blog,"),
        ("name: blog", "name: '*.example.com'", "records[2].name", 'write "*",'),
        ('name: "@"', "name: example.com", "records[0].name", 'write "@",'),
        ("data: mail}", "data: www.example.com}", "records[2].data", "write www,"),
        ("10 mail", "10 example.com", "records[0].data", "example.com. with its last dot"),
        ("ns2:", "ns2.example.com:", "nameservers.ns2.example.com", "write ns2,"),
        ("ttl: 1h", UPDATES % "_acme.*.example.com", "updates[0].names[1]", "write _acme.*,"),
        ("ttl: 1h", "contact: dns.example.com", "contact", "write dns@example.com"),
        ("ttl: 1h", "contact: dns.example.com.", "contact", "write dns@example.com"),
    ],
)
def test_the_error_has_the_right_spelling(tmp_path, old, new, key, spelling):
    config = loaded(tmp_path, {"gslb.yaml": changed("gslb.yaml", old, new)}, KEY=KEY)
    (problem,) = config.tolerated
    assert problem.path.replace('"', "").endswith(key)
    assert spelling in problem.remedy
    with pytest.raises(ConfigError):
        load(tmp_path, environment=None, strict=True)


@pytest.mark.parametrize(
    "record",
    [
        "name: blog.example.com., type: CNAME, data: mail.example.com.",
        "name: blog.example.com.example.com., type: CNAME, data: mail",
        "name: example.com.cdn, type: CNAME, data: myexample.com.",
        "name: myexample.com, type: TXT, data: example.com",
    ],
)
def test_names_with_one_meaning_pass(tmp_path, record):
    text = changed("gslb.yaml", "name: blog, type: CNAME, data: mail", record)
    assert not loaded(tmp_path, {"gslb.yaml": text}).tolerated


def test_a_cached_zone_has_the_error_too(tmp_path):
    loaded(tmp_path, {"gslb.yaml": changed("gslb.yaml", "name: blog", "name: blog.example.com")})
    cache = ZoneCache(tmp_path)
    for _ in range(2):
        assert load(tmp_path, environment=None, zones=cache).tolerated


def test_a_master_file_is_read_as_bind_does_with_a_note(tmp_path):
    text = changed("gslb.yaml", "ttl: 1h", "file: zone")
    config = loaded(tmp_path, {"gslb.yaml": text, "zone": "shop.example.com A 192.0.2.1\n"})
    assert not config.tolerated
    (note,) = config.zone_notes
    assert "last dot" in note and note.endswith("zone:1")


@pytest.mark.parametrize(("target", "is_noted"), [("mx.example.net", True), ("mx", False)])
def test_a_wildcard_hides_no_missing_dot_in_a_master_file(tmp_path, target, is_noted):
    text = changed("gslb.yaml", "ttl: 1h", "file: zone").replace("name: mail", "name: '*'")
    config = loaded(tmp_path, {"gslb.yaml": text, "zone": f"shop MX 10 {target}\n"})
    assert not config.tolerated
    found = [note for note in notes(config) if "last dot" in note]
    assert len(found) == is_noted
    assert all("mx.example.net. " in note for note in found)


def test_a_name_server_without_an_address_may_lack_its_last_dot(tmp_path):
    text = changed("gslb.yaml", 'ns2: ["198.51.100.53"]', "ns.example.net: []")
    with pytest.raises(ConfigError) as refused:
        loaded(tmp_path, {"gslb.yaml": text})
    (problem,) = refused.value.problems
    assert "ns.example.net.: []" in problem.remedy and "[192.0.2.53]" in problem.remedy


def with_texts(*values):
    records = "".join(f"      - {{name: note, type: TXT, data: '{one}'}}\n" for one in values)
    return {"gslb.yaml": changed("gslb.yaml", "    records:\n", f"    records:\n{records}")}


def texts_in(config):
    image = ZoneImage(config.zone_images["example.com"].data)
    return image.get(wire_name("note.example.com"))[TXT].rdatas


def test_a_text_is_one_value_in_yaml_and_several_in_a_master_file(tmp_path):
    files = with_texts("a b; c")
    files["gslb.yaml"] = files["gslb.yaml"].replace("ttl: 1h", "file: zone")
    config = loaded(tmp_path, files | {"zone": "note TXT a b; c\n"})
    assert texts_in(config) == (b"\6a b; c", b"\1a\1b")
    assert not config.tolerated


@pytest.mark.parametrize(
    ("values", "message", "served"),
    [
        (['say "a b"'], "only a part of this text is in quotes", b"\3say\3a b"),
        (["a b", '"a b"'], "duplicate TXT record", b"\3a b"),
    ],
)
def test_a_doubtful_text_stops_no_node_and_no_cache_hides_it(tmp_path, values, message, served):
    loaded(tmp_path, with_texts(*values))
    cache = ZoneCache(tmp_path)
    for _ in range(2):
        config = load(tmp_path, environment=None, zones=cache)
        (problem,) = config.tolerated
        assert message in problem.message
        assert texts_in(config) == (served,)


@pytest.mark.parametrize("value", ['"a" "b c"', 'key="a b"', r"say \"a b\"", r"\# 2 0161"])
def test_texts_with_one_meaning_pass(tmp_path, value):
    assert not loaded(tmp_path, with_texts(value)).tolerated


def test_a_zone_that_another_version_has_cached_is_compiled_again(tmp_path, monkeypatch):
    loaded(tmp_path, with_texts("a b"))
    cache = ZoneCache(tmp_path)

    def image():
        return load(tmp_path, environment=None, zones=cache).zone_images["example.com"]

    with monkeypatch.context() as patch:
        patch.setattr("gslb.config.validate.zones.__version__", "0.4.0")
        old = image()
        assert image() is old
    assert image() is not old


def test_the_parentheses_of_a_master_file_are_named(tmp_path):
    with pytest.raises(ConfigError, match="remove the parentheses"):
        loaded(tmp_path, with_texts('( "v=DKIM1; " "p=AAAA" )'))
