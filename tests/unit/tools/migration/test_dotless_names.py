"""An import doesn't guess whether a name without its last dot is in the zone."""

import pytest
from click.testing import CliRunner

from gslb.cli.main import cli
from gslb.tools.migration.dotless_names import LISTED_MAX

HEAD = """$ORIGIN example.org.
$TTL 60
@ SOA ns.example.net. hostmaster 1 7200 900 1209600 300
@ NS ns.example.net
* A 192.0.2.1
"""


def run(folder, lines, *options):
    (folder / "export").write_text(HEAD + lines + "\n")
    words = ["zone", "import", str(folder / "export"), "--into", str(folder / "new"), *options]
    return CliRunner().invoke(cli, words)


def imported(folder, lines, *options):
    result = run(folder, lines, *options)
    assert result.exit_code == 0, result.output
    text = (folder / "new/example.org.zone").read_text()
    return {" ".join(line.split()) for line in text.splitlines()}


# Each has a line of the export, the name in it, and the record in which it is written as {}.
AMBIGUOUS = pytest.mark.parametrize(
    ("line", "name", "record"),
    [
        ("@ MX 1 mx.example.net", "mx.example.net", "@ 60 MX 1 {}"),
        ("@ MX 1 mail.example.org", "mail.example.org", "@ 60 MX 1 {}"),
        ("a CNAME example.org", "example.org", "a 60 CNAME {}"),
        ("a CNAME b.xn--p1ai ; a comment", "b.xn--p1ai", "a 60 CNAME {}"),
        ('a CNAME "b.example.net"', "b.example.net", "a 60 CNAME {}"),
        ("a NS ns.example.net", "ns.example.net", "a 60 NS {}"),
        ("@ ANAME cdn.example.net", "cdn.example.net", "@ 60 ALIAS {}"),
        ("a SRV ( 1 1 443\n  sip.example.net )", "sip.example.net", "a 60 SRV 1 1 443 {}"),
        ("a HTTPS 1 cdn.example.net alpn=h2", "cdn.example.net", 'a 60 HTTPS 1 {} alpn="h2"'),
        ('a NAPTR 1 1 "S" "" "" s.example.net', "s.example.net", 'a 60 NAPTR 1 1 "S" "" "" {}'),
    ],
)


@AMBIGUOUS
def test_the_import_stops_and_offers_both_readings(tmp_path, line, name, record):
    result = run(tmp_path, line, "--accept-all")
    assert result.exit_code == 2
    assert "export:6: " in result.stderr
    assert f"{name}. or {name}.example.org." in result.stderr
    assert "--dotless absolute" in result.stderr and "--dotless relative" in result.stderr
    assert not (tmp_path / "new").exists()


@AMBIGUOUS
@pytest.mark.parametrize(("reading", "end"), [("absolute", "."), ("relative", ".example.org.")])
def test_either_reading_can_be_chosen(tmp_path, line, name, record, reading, end):
    assert record.format(name + end) in imported(tmp_path, line, "--dotless", reading)


@pytest.mark.parametrize("options", [(), ("--dotless", "absolute")])
@pytest.mark.parametrize(
    ("lines", "target"),
    [
        ("", "mail"),
        ("DB.eu A 192.0.2.2", "db.EU"),
        ("$INCLUDE more", "db.eu"),
        ("$GENERATE 1-2 db$.eu A 192.0.2.$", "db2.eu"),
        ("*.eu A 192.0.2.2", "db.eu"),
        ("eu NS ns.example.net.", "db.eu"),
        ("eu DNAME example.net.", "db.eu"),
        ("", "1.0/25"),
        ("", "db.eu-west"),
        ("", r"first\.last"),
    ],
)
def test_ordinary_relative_names_stay_relative(tmp_path, lines, target, options):
    (tmp_path / "more").write_text("db.eu A 192.0.2.2\n")
    records = imported(tmp_path, f"a CNAME {target}\n{lines}", *options)
    assert f"a 60 cname {target}.example.org.".lower() in map(str.lower, records)


def test_a_name_is_relative_to_its_origin(tmp_path):
    lines = "$ORIGIN eu.example.org.\ndb.old A 192.0.2.2\na CNAME db.old\n$ORIGIN .\nb.example.org CNAME b.net"
    assert imported(tmp_path, lines) >= {
        "a.eu 60 CNAME db.old.eu.example.org.",
        "b 60 CNAME b.net.",
    }


def test_an_owner_that_ends_in_the_zone_has_two_readings(tmp_path):
    lines = "mail.example.org A 192.0.2.2\nexample.org MX 1 mail.example.org"
    assert "mail.example.org. or mail.example.org.example.org." in run(tmp_path, lines).stderr
    records = imported(tmp_path, lines, "--dotless", "absolute")
    assert records >= {"mail 60 A 192.0.2.2", "@ 60 MX 1 mail.example.org."}


def test_thousands_of_names_give_a_short_list(tmp_path):
    result = run(tmp_path, "\n".join(f"a{n} CNAME b{n}.example.net" for n in range(2000)))
    assert result.stderr.count("has no last dot") == LISTED_MAX
    assert "2,000" in result.stderr


def test_an_export_in_another_encoding_gets_a_remedy(tmp_path):
    (tmp_path / "export").write_text(HEAD, "utf-16")
    words = ["zone", "import", str(tmp_path / "export"), "--into", str(tmp_path / "new")]
    assert "save it as UTF-8" in CliRunner().invoke(cli, words).output
