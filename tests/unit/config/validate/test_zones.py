"""A name to which the zone would be appended a second time is refused, but stops no node."""

import pytest

from gslb.config.files.zone_cache import ZoneCache
from gslb.config.load import load
from gslb.config.validate.notes import notes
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
def test_a_wildcard_hides_no_missing_dot(tmp_path, target, is_noted):
    text = changed("gslb.yaml", "10 mail", f"10 {target}").replace("name: mail", "name: '*'")
    found = [note for note in notes(loaded(tmp_path, {"gslb.yaml": text})) if "last dot" in note]
    assert len(found) == is_noted
    assert all("mx.example.net. " in note for note in found)


def test_a_name_server_without_an_address_may_lack_its_last_dot(tmp_path):
    text = changed("gslb.yaml", 'ns2: ["198.51.100.53"]', "ns.example.net: []")
    with pytest.raises(ConfigError) as refused:
        loaded(tmp_path, {"gslb.yaml": text})
    (problem,) = refused.value.problems
    assert "ns.example.net.: []" in problem.remedy and "[192.0.2.53]" in problem.remedy
