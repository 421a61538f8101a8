"""Master files, checked against the readers of dnspython and BIND."""

import re
import subprocess

import dns.rdatatype
import dns.zone
import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.edge.dns.master_file import GENERATED_MAX, LISTED_MAX, Findings, MasterFileReader
from gslb.edge.dns.wire import SOA, encode_name
from gslb.edge.dns.zone_builder import ZoneBuilder

ORIGIN = encode_name("example.com.")

FILE = r"""
; a zone as people write it
$TTL 1h
@       IN SOA ns1 hostmaster ( 2024010101 ; serial
                7200 3600
                1209600 300 )
        NS      ns1
        NS      ns2.example.net.
        IN MX   10 mail
        300 TXT "one;two" ( "three"
                            four ) ; five
ns1     A       192.0.2.53
www 1d IN A     192.0.2.1
www IN 90 AAAA  2001:db8::1
$ORIGIN sub.example.com.
@       CNAME   www.example.com.
_sip._tcp SRV   0 5 5060 host
$ORIGIN deeper
host    A       192.0.2.7
*       TXT     "wild \" card"
a\.b    A       192.0.2.8
"""


def read(text, add, files=()) -> Findings:
    """Reads a file beside others, by name."""

    def include(name):
        if name not in files:
            raise ValueError(f"can't read {name}")
        return name, files[name].encode()

    return MasterFileReader(ORIGIN, 3600, add, include).read(
        "zone", text if isinstance(text, bytes) else text.encode()
    )


def parsed(text, files=()):
    """All records but the SOA. Raises ValueError for the first mistake."""
    records = []
    result = read(text, records.append, files)
    for mistake in result.errors:
        raise ValueError(f"line {mistake.line}: {mistake.message}; {mistake.remedy}")
    return {(rr.owner, rr.type, rr.ttl_s, rr.rdata.lower()) for rr in records if rr.type != SOA}


def read_with_dnspython(text):
    zone = dns.zone.from_text(text, "example.com", relativize=False, check_origin=False)
    return {
        (name.to_wire().lower(), rdata.rdtype, ttl, rdata.to_wire().lower())
        for name, ttl, rdata in zone.iterate_rdatas()
        if rdata.rdtype != dns.rdatatype.SOA
    }


def test_a_master_file_is_what_dnspython_reads():
    assert parsed(FILE) == read_with_dnspython(FILE)


@given(
    st.lists(
        st.tuples(
            st.sampled_from(["www", "a-b", "*", "@", "x.y", "whole.example.com.", "Big"]),
            st.sampled_from(["", "60 ", "IN ", "60 IN ", "IN 60 ", "1h "]),
            st.sampled_from(
                [
                    "A 192.0.2.1",
                    "A 0.0.0.0",
                    "CNAME www",
                    "CNAME Other.Example.net.",
                    "NS ns1.sub",
                    "MX 10 mail",
                    "MX 9999 @",
                    'TXT "a;b"',
                    'TXT "a" "b"',
                    "TXT plain",
                    'TXT "q\\"q"',
                    "AAAA ::1",
                    "PTR host.",
                    "SRV 1 2 3 sip",
                ]
            ),
            st.sampled_from(["", " ", " ; a comment", "\t;\r"]),
        ),
        max_size=8,
        # records of one name may conflict, which is not the parser's affair
        unique_by=lambda line: line[0],
    )
)
def test_usual_lines_and_others_are_what_dnspython_reads(lines):
    text = "$TTL 300\n" + "".join(
        f"{owner} {fields}{data}{end}\n" for owner, fields, data, end in lines
    )
    assert parsed(text) == read_with_dnspython(text)


@pytest.mark.parametrize(
    ("text", "line", "message"),
    [
        ("@ A 192.0.2.1\nwww A 192.0.2.300", 2, "192.0.2.300"),
        ("\n\n  A 192.0.2.1", 3, "no name"),
        ("@ A 192.0.2.1\n\nx TXT ( a\n b", 3, "unmatched"),
        ("@ A 192.0.2.1 )", 1, "unmatched"),
        ('@ TXT "open', 1, "unmatched"),
        ("$INCLUDE other.zone", 1, "can't read other.zone"),
        ("$INCLUDE a b c", 1, "are supported"),
        ("@ CH TXT x", 1, "class CH"),
        ("@ WIKS x", 1, "unknown record type 'WIKS'"),
        ("@ AXFR x", 1, "AXFR is a query type"),
        ("münchen A 192.0.2.1", 1, "'münchen' is not ASCII"),
        ("@ 60", 1, "without a type"),
        ("www SOA a b 1 2 3 4", 1, "SOA"),
        ("$GENERATE 1-x a$ A 10.0.0.$", 1, "not a range"),
        (f"$GENERATE 0-{GENERATED_MAX} a$ A 10.0.0.1", 1, "use several"),
        ("$GENERATE 250-300 a$ A 10.0.0.$", 1, "10.0.0.256"),
        ("$TTL soon", 1, "not a TTL"),
    ],
)
def test_a_mistake_in_a_file_names_its_line(text, line, message):
    with pytest.raises(ValueError, match=rf"^line {line}: .*{message}"):
        parsed(text)


@given(st.text(alphabet='ab.@ \n\t;"()\\$0123456789AINTXORGL', max_size=120))
def test_any_file_is_read_or_refused(text):
    records = []
    result = read(text, records.append)
    assert all(1 <= mistake.line <= text.count("\n") + 1 for mistake in result.errors)
    assert all(rr.owner.endswith(ORIGIN) for rr in records)


@pytest.mark.parametrize("blank", ["\f", "\v", "\xa0"])
def test_an_odd_blank_does_not_end_the_file(blank):
    """Editors and word processors leave them."""
    assert len(parsed(f"a A 192.0.2.1{blank}\n{blank}\nb A 192.0.2.2\n")) == 2


# As BIND reads it


def compiled(folder, text):
    """The records as named-compilezone prints them, without the SOA."""
    (folder / "zone").write_text(text)
    command = ["named-compilezone", "-i", "none", "-k", "ignore", "-o", "-", "example.com", "zone"]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return read_with_dnspython(
        "\n".join(line for line in done.stdout.splitlines() if re.search(r"\sIN\s", line))
    )


@pytest.mark.needs("named-compilezone")
def test_generated_and_included_records_are_those_of_bind(tmp_path):
    head = "@ 600 IN SOA ns1 host 1 2 3 4 5\n@ NS ns1.example.net.\n"
    text = f"""{head}
$GENERATE 1-3 host-$ A 10.0.0.$
$GENERATE 0-10/5 ${{10,4,d}}.x 120 IN CNAME a\\$${{-0,2,x}}
$GENERATE 8-9 ${{0,7,n}} PTR ${{3,0,X}}.example.net.
$INCLUDE more sub
after   A 192.0.2.9
        TXT "its owner is after"
"""
    more = "www 30 A 192.0.2.1\n$ORIGIN deep\n$TTL 99\nx A 192.0.2.2\n"
    (tmp_path / "more").write_text(more)
    assert parsed(text, {"more": more}) == compiled(tmp_path, text)


@pytest.mark.needs("named-compilezone")
@pytest.mark.parametrize(
    "head",
    [
        "@ SOA ns1 host 1 2 3 4 77\n@ NS ns1.example.net.",
        "@ 600 SOA ns1 host 1 2 3 4 77\n@ NS ns1.example.net.",
        "$TTL 5m\n@ 600 SOA ns1 host 1 2 3 4 77\n@ 900 NS ns1.example.net.",
        "@ 600 SOA ns1 host 1 2 3 4 77\n@ 900 NS ns1.example.net.",
    ],
)
def test_a_missing_ttl_is_what_bind_takes(tmp_path, head):
    text = f"{head}\na A 192.0.2.1\nb 50 A 192.0.2.1\nc A 192.0.2.1\n"
    assert parsed(text) == compiled(tmp_path, text)


# Mistakes


def test_all_mistakes_are_found_at_once_each_in_its_own_file():
    text = "a A 1\nb A 192.0.2.1\nc TXT (\n  broken\nd A 192.0.2.2\n$INCLUDE more\ne MX x\n"
    records = []
    result = read(text, records.append, {"more": "\n\nf A 2\n"})
    assert [(mistake.file, mistake.line) for mistake in result.errors] == [
        ("zone", 1),
        ("zone", 3),
        ("more", 3),
        ("zone", 7),
    ]
    assert [rr.owner[1:2] for rr in records] == [b"b", b"d"]


def test_a_file_full_of_mistakes_has_its_first_ones_and_their_number():
    result = read("a A 1\n" * 10_000, lambda _: None)
    assert (len(result.errors), result.count) == (LISTED_MAX, 10_000)


def test_a_remedy_does_not_change_what_the_next_line_means():
    """Without the line with the mistake, the next one would belong to the name above."""
    text = "good A 192.0.2.1\nbad WIKS x ; a comment\n\n ; another\n\tMX 10 mail\nx A 2\ny A 192.0.2.2\n"
    first, second = read(text, lambda _: None).errors
    assert "line 5 has no name: if you remove this record, write its name there" in first.remedy
    assert "no name" not in second.remedy


def test_records_without_a_name_behind_a_wrong_name_are_no_mistakes_of_their_own():
    records = []
    assert [
        mistake.line
        for mistake in read("a..b A 192.0.2.1\n  MX 10 a\nc A 192.0.2.1", records.append).errors
    ] == [1]
    assert len(records) == 1


def test_files_can_not_include_each_other_for_ever():
    result = read("$INCLUDE a", lambda _: None, {"a": "$INCLUDE b", "b": "$INCLUDE a"})
    assert "includes itself" in result.errors[0].message
    bomb = {str(at): f"$INCLUDE {at + 1}\n" * 100 for at in range(100)}
    result = read("$INCLUDE 0", lambda _: None, bomb)
    assert "include each other" in result.errors[0].message


@pytest.mark.parametrize(
    "directive", ["$$GENERATE 1-3 a A 192.0.2.1", r"\$INCLUDE more", "$$ORIGIN net."]
)
def test_generate_makes_records_and_no_directives(directive):
    """Nested three deep, a line of 98 bytes stood for 2⁴⁸ entries."""
    records = []
    result = read(f"$GENERATE 1-3 {directive}", records.append, {"more": "a A 192.0.2.1"})
    assert "can only generate records" in result.errors[0].message
    assert records == []


def test_generated_records_outside_the_zone_count_towards_the_limit(monkeypatch):
    monkeypatch.setattr("gslb.edge.dns.master_file.RECORDS_MAX", 100)
    result = read("$GENERATE 1-99 a$.example.net. A 192.0.2.1\n" * 50, lambda _: None)
    assert "more than 100 records" in result.errors[0].message


def test_generated_text_counts_towards_the_size_of_the_zone(monkeypatch):
    monkeypatch.setattr("gslb.edge.dns.master_file.BYTES_MAX", 10_000)
    records = []
    result = read("$GENERATE 1-999 a$ TXT ${0,200}\n" * 3, records.append)
    assert "MiB" in result.errors[0].message
    assert len(records) < 50
    assert (
        "characters"
        in read("$GENERATE 1-2 a TXT " + "${0,999}" * 10_000, records.append).errors[0].message
    )


@pytest.mark.slow
def test_the_reverse_names_of_a_whole_network_can_be_generated():
    records = []
    result = read(
        f"$GENERATE 1-{GENERATED_MAX} ${{0,7,n}} PTR host-$.dynamic.customers.example.net.",
        records.append,
    )
    assert (result.errors, len(records)) == ([], GENERATED_MAX)


# Habits


def test_what_other_servers_accept_is_merged_and_noted():
    text = """$TTL 300
@ SOA hidden.example.com. host 5 1 1 1 1
  NS ns1
  NS ns.old.example.
ns1 A 192.0.2.53
a A 192.0.2.1
a A 192.0.2.1
a 60 A 192.0.2.2
www CNAME elsewhere.example.
www 60 A 192.0.2.80
other.example. A 192.0.2.1
a RRSIG A 8 2 300 20300101000000 20200101000000 1 example.com. AAAA
@ SOA hidden.example.com. host 5 1 1 1 1 ; as at the end of a transfer
"""
    builder = ZoneBuilder(
        "example.com", {"ns1.example.com": ("192.0.2.53",)}, 3600, ["www.example.com"]
    )
    result = read(text, builder.add)
    assert result.errors == []
    assert {
        " ".join(description.split()[:4]): lines
        for description, (_, lines) in result.merged.items()
    } == {
        "name servers in the": ["zone:4"],
        "duplicate records are served": ["zone:7", "zone:13"],
        "records of one set": ["zone:8"],
        "addresses and CNAMEs of": ["zone:9", "zone:10"],
        "records outside the zone": ["zone:11"],
        "signatures of another server": ["zone:12"],
    }


def test_text_keeps_its_bytes():
    """Old files are in Latin-1, new ones in UTF-8; both are bytes to DNS."""
    for text in ("café".encode(), "café".encode("latin-1")):
        records = []
        read(b'\xef\xbb\xbfa TXT "' + text + b'" ; ' + text, records.append)
        assert records[0].rdata[1:] == text


@pytest.mark.parametrize(
    "line", ["$ORIGIN static.@Z", "$ORIGIN @F", "$INCLUDE a b.@F", "a.@z TXT b", "a MX 1 b.@Z"]
)
def test_the_origins_of_gdnsd_are_refused(line):
    literal = r'a.\@Z TXT "b.@Z" c@Z ; @Z'
    [error] = read(f"{literal}\n{line}\n", [].append, {"a": ""}).errors
    assert error.line == 2
    assert error.message.startswith("gdnsd's @")
