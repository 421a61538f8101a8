"""Zone exports in the forms that providers write, through `gslb zone import`."""

import dns.zone
import pytest
from click.testing import CliRunner

from gslb.cli.main import cli
from gslb.tools.migration.dialects import standard_text
from gslb.tools.migration.dotless_names import DotlessNames
from gslb.tools.migration.notes import ImportNotes

CLOUDFLARE = """;;
;; Domain:     example.com.
;; Exported:   2025-06-11 12:51:10
;;
;; SOA Record
example.com\t3600\tIN\tSOA\tada.ns.cloudflare.com. dns.cloudflare.com. 2050131287 10000 2400 604800 3600

;; NS Records
example.com.\t86400\tIN\tNS\tada.ns.cloudflare.com.

example.com.\t1\tIN\tMX\t1 mail.example.com.
mail.example.com.\t1\tIN\tA\t192.0.2.25 ; the mail server cf_tags=cf-proxied:false
fixed.example.com.\t120\tIN\tA\t192.0.2.26 ; cf_tags=cf-proxied:false
"""
PROXIED = "www.example.com.\t1\tIN\tA\t192.0.2.80 ; cf_tags=cf-proxied:true\n"
STANDARD = "$ORIGIN example.com.\n@ 3600 IN SOA ns.example.net. host (\n 1 ; serial\n 7200 900 1209600 300\n)\n"


def run(folder, text, *options):
    (folder / "export").write_bytes(text.encode())
    return CliRunner().invoke(
        cli, ["zone", "import", str(folder / "export"), "--into", str(folder / "regions"), *options]
    )


def imported(folder, text, *options):
    """The lines of the new master file without its SOA record, with single blanks."""
    result = run(folder, text, *options)
    assert result.exit_code == 0, result.output
    lines = (folder / "regions/example.com.zone").read_text().splitlines()[1:]
    assert sum(line.startswith("@") and " SOA " in line for line in lines) == 1
    return {" ".join(line.split()) for line in lines if " SOA " not in line}


def test_cloudflare_means_automatic_by_the_ttl_1_and_writes_its_soa_without_the_last_dot(tmp_path):
    expected = {"@ 300 MX 1 mail.example.com.", "mail 300 A 192.0.2.25", "fixed 120 A 192.0.2.26"}
    assert imported(tmp_path, CLOUDFLARE) == expected


def test_cloudflare_is_no_longer_the_contact_of_the_zone(tmp_path):
    imported(tmp_path, CLOUDFLARE)
    (soa,) = (
        line
        for line in (tmp_path / "regions/example.com.zone").read_text().splitlines()
        if " SOA " in line
    )
    assert "hostmaster" in soa and "cloudflare" not in soa


def test_elsewhere_the_ttl_1_is_a_second(tmp_path):
    assert imported(tmp_path, STANDARD + "www 1 IN A 192.0.2.1\n") == {"www 1 A 192.0.2.1"}


def test_cloudflare_flattens_cnames(tmp_path):
    cnames = """example.com. 1 IN CNAME app.example.net. ; cf_tags=cf-proxied:false
flat.example.com. 60 IN CNAME app.example.net. ; cf_tags=cf-proxied:false,cf-flatten-cname
plain.example.com. 60 IN CNAME app.example.net. ; cf_tags=cf-proxied:false
shop.example.com. 1 IN CNAME app.example.net. ; cf_tags=cf-proxied:true
shop.example.com. 1 IN TXT "beside a CNAME"
"""
    assert imported(tmp_path, CLOUDFLARE + cnames, "--accept", "shop.example.com") >= {
        "@ 300 ALIAS app.example.net.",
        "flat 60 ALIAS app.example.net.",
        "plain 60 CNAME app.example.net.",
        "shop 300 ALIAS app.example.net.",
    }


@pytest.mark.parametrize(
    "line", [PROXIED, PROXIED.partition(";")[0]], ids=["tagged", "an export without tags"]
)
def test_the_origin_behind_cloudflare_is_published_only_if_that_is_accepted(tmp_path, line):
    refused = run(tmp_path, CLOUDFLARE + line)
    assert refused.exit_code == 2
    [error] = [line for line in refused.stderr.splitlines() if line.startswith("error: ")]
    assert error.startswith("error: www.example.com: ") and "the origin is published" in error
    assert not (tmp_path / "regions").exists()
    assert "www 300 A 192.0.2.80" in imported(
        tmp_path, CLOUDFLARE + line, "--accept", "www.example.com"
    )


@pytest.mark.parametrize(
    "head",
    [
        (
            "$ORIGIN .\n@ 3600 IN SOA example.com. root.example.com. 1 2 3 4 5\n"
            "example.com. 1 IN NS REPLACE&ME$WITH^YOUR@NAMESERVER.\nwww.example.com."
        ),
        "$ORIGIN example.com\n@ 3600 IN SOA ns. host. 1 2 3 4 5\nwww",
        "$ORIGIN .\nexample.com 3600 IN SOA ns host 1 2 3 4 5\n$ORIGIN example.com.\nwww",
        "example.com 3600 IN SOA ns. host. 1 2 3 4 5\nwww.example.com",
        "\ufeff$ORIGIN example.com.\r\n@ 3600 IN SOA ns. host. 1 2 3 4 5\r\nwww",
    ],
    ids=["Cloudflare until 2018", "Azure's portal", "BIND's dumps", "no dots", "Windows"],
)
def test_ways_to_name_the_zone(tmp_path, head):
    assert imported(tmp_path, f"{head} 60 IN A 192.0.2.1\n") == {"www 60 A 192.0.2.1"}


def test_an_export_without_dots_has_none_in_its_targets_either(tmp_path):
    text = """example.com 3600 IN SOA ns. host. 1 2 3 4 5
example.com 60 MX 1 mail.example.com
www.example.com 60 CNAME app.example.net
old.example.com 60 CNAME www
short 60 CNAME db.eu
"""
    assert imported(tmp_path, text, "--dotless", "relative") == {
        "@ 60 MX 1 mail.example.com.",
        "www 60 CNAME app.example.net.",
        "old 60 CNAME www.example.com.",
        "short 60 CNAME db.eu.example.com.",
    }


def test_a_standard_file_is_not_changed():
    text = (
        STANDARD
        + '$TTL 1h\nurl A 192.0.2.1 ; x\n  TXT ( "a;b"\nURL )\n$GENERATE 1-2 a$ CNAME @\nbad TXT "open\n'
    )
    notes = ImportNotes()
    assert standard_text(text, "example.com", notes, DotlessNames("example.com", None)) == text
    assert (list(notes), notes.errors) == ([], [])


def test_a_relative_owner_stays_relative_in_a_standard_file(tmp_path):
    assert imported(tmp_path, STANDARD + "www.example.net 60 A 192.0.2.1\n") == {
        "www.example.net 60 A 192.0.2.1"
    }


@pytest.mark.parametrize(
    ("lines", "record"),
    [
        (
            "_sip._tls.@\t60\t IN \tSRV\t100\t1\t443\tsip.example.net.",
            "_sip._tls 60 SRV 100 1 443 sip.example.net.",
        ),
        ("@ 60 IN ANAME app.example.net.", "@ 60 ALIAS app.example.net."),
        (" 60 IN CNAME app.example.net.", "@ 60 ALIAS app.example.net."),
        (
            "@ 60 AWS ALIAS A d1.example.net. Z2FDTN false\n@ 60 AWS ALIAS AAAA d1.example.net. Z2FDTN false",
            "@ 60 ALIAS d1.example.net.",
        ),
    ],
    ids=["GoDaddy", "DNS Made Easy", "a CNAME at the apex", "cli53"],
)
def test_records_in_a_providers_own_form(tmp_path, lines, record):
    assert imported(tmp_path, f"{STANDARD}{lines}\n") == {record}


def test_a_long_text_is_split_between_its_bytes(tmp_path):
    text = "k" * 254 + r"\"\059" + "é" * 200
    imported(tmp_path, f'{STANDARD}key 60 IN TXT "{text}" ; DKIM\n')
    zone = dns.zone.from_file(str(tmp_path / "regions/example.com.zone"), check_origin=False)
    [strings] = [rdata.strings for rdata in zone.get_rdataset("key", "TXT")]
    assert b"".join(strings) == ("k" * 254 + '";' + "é" * 200).encode()


@pytest.mark.parametrize(
    "data",
    [
        "IN A Parked",
        "IN A WebsiteBuilder Site",
        "IN URL https://example.net/",
        "IN POOL a.example.net.",
        'IN LUA A "ifportup(443, {})"',
        "AZURE ALIAS A /subscriptions/1/trafficManagerProfiles/www",
        "AWS ALIAS MX mail $self false",
    ],
)
def test_a_service_of_the_provider_is_left_out_only_if_that_is_accepted(tmp_path, data):
    text = f'{STANDARD}www 60 {data}\n 60 TXT "same name"\n'
    assert "error: www.example.com: only the provider can answer" in run(tmp_path, text).stderr
    assert imported(tmp_path, text, "--accept-all") == {'www 60 TXT "same name"'}


def test_routing_policies_in_the_comments_of_cli53_are_not_dropped(tmp_path):
    line = 'www 60 IN A 192.0.2.1 ; AWS routing="FAILOVER" failover="PRIMARY" identifier="one"\n'
    assert (
        "error: www.example.com: cli53 has its routing policy in a comment"
        in run(tmp_path, STANDARD + line).stderr
    )


def test_mistakes_have_the_lines_of_the_export(tmp_path):
    text = f"{CLOUDFLARE}bad.example.com. 1 IN MX mail\n"
    assert f"export:{text.count(chr(10))}: MX needs 2 fields" in run(tmp_path, text).stderr


WINDOWS = """@  IN  SOA dc1.example.com. hostmaster. (
\t6 900 600 86400
\t3600 ) ; default TTL
PC-01  [AGE:3634093]\t600\tA\t192.0.2.1
       [AGE:3633973]\tAAAA\t2001:db8::1
note   TXT\t( "[AGE:1]" )
""".replace("\n", "\r\n")


def test_the_time_stamps_of_windows_are_dropped(tmp_path):
    assert imported(tmp_path, WINDOWS, "--zone", "example.com") == {
        "pc-01 600 A 192.0.2.1",
        "pc-01 3600 AAAA 2001:db8::1",
        'note 3600 TXT "[AGE:1]"',
    }


def test_a_lookup_in_wins_is_left_out_only_if_that_is_accepted(tmp_path):
    text = f"{STANDARD}@ 0 WINS L2 C900 (\n\t192.0.2.4 )\nwww 60 A 192.0.2.1\n"
    assert "only the provider can answer `WINS" in run(tmp_path, text).stderr
    assert imported(tmp_path, text, "--accept-all") == {"www 60 A 192.0.2.1"}


def test_a_rewritten_record_keeps_the_mistakes_of_its_other_lines(tmp_path):
    text = f'{STANDARD}key [AGE:1] TXT (\n "a"\n "open\n )\n'
    assert "unmatched" in run(tmp_path, text).stderr


@pytest.mark.parametrize(
    ("written", "contact"),
    [("dns.example.net", "dns.example.net."), ("host.master", "host.master.example.com.")],
)
def test_azure_writes_its_contact_without_the_last_dot(tmp_path, written, contact):
    imported(tmp_path, STANDARD.replace(" host ", f" {written} "))
    assert f" {contact} " in (tmp_path / "regions/example.com.zone").read_text()


@pytest.mark.parametrize("data", ["v=DMARC1; p=reject", "v=spf1 mx -all", "“v=spf1 -all”"])
def test_a_text_without_quotes_loses_its_spaces_only_if_that_is_accepted(tmp_path, data):
    text = f"{STANDARD}a 60 TXT {data}\n"
    assert "error: a.example.com: its text has no quotes" in run(tmp_path, text).stderr
    imported(tmp_path, text, "--accept", "a.example.com")


@pytest.mark.parametrize("data", ["path=/ ; a comment", '"a";b', '"k=rsa; p=A" B C\\;', "( a )"])
def test_a_text_with_one_meaning_needs_no_quotes(tmp_path, data):
    imported(tmp_path, f"{STANDARD}a 60 TXT {data}\n")


def test_route_53_writes_a_wildcard_in_octal(tmp_path):
    lines = "\\052.example.com. 60 A 192.0.2.1\n\\052.a 60 A 192.0.2.2\n"
    assert imported(tmp_path, STANDARD + lines) == {"* 60 A 192.0.2.1", "*.a 60 A 192.0.2.2"}


@pytest.mark.parametrize("end", ["\r", "\r\n"])
def test_a_comment_ends_with_its_line(tmp_path, end):
    text = f"; exported\n{STANDARD}a 60 A 192.0.2.1\n".replace("\n", end)
    assert imported(tmp_path, text, "--zone", "example.com") == {"a 60 A 192.0.2.1"}
