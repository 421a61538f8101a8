"""The loader of the configuration reads the file: its own tests show what it takes and refuses."""

from pathlib import Path

import pytest

from gslb.errors import ConfigError, GslbError
from gslb.model import Record
from gslb.tools.migration.master_file import read_master_file
from gslb.tools.migration.notes import ImportNotes

SOA = "@ 900 SOA ns1.old.example. hostmaster 7 7200 900 1209600 300\n@ NS ns1.old.example.\n"


def read(folder, text, zone=None):
    (folder / "db").write_text(text)
    notes = ImportNotes()
    return read_master_file(folder / "db", text, zone, notes), list(notes)


def test_the_records_of_a_zone(tmp_path):
    (tmp_path / "more").mkdir()
    (tmp_path / "more/hosts").write_text("$GENERATE 1-2 h$ 60 A 192.0.2.$\n")
    zone_file, _ = read(
        tmp_path, f"$ORIGIN Example.com.\n{SOA}www 5m A 192.0.2.7\n$INCLUDE more/hosts\n"
    )
    assert zone_file.name == "example.com"
    assert set(zone_file.records) == {
        Record(
            "example.com",
            "SOA",
            900,
            "ns1.old.example. hostmaster.example.com. 7 7200 900 1209600 300",
        ),
        Record("www.example.com", "A", 300, "192.0.2.7"),
        Record("h1.example.com", "A", 60, "192.0.2.1"),
        Record("h2.example.com", "A", 60, "192.0.2.2"),
    }
    # nothing is written there
    assert sorted(path.name for path in tmp_path.iterdir()) == ["db", "more"]


def test_a_file_may_include_others_from_the_current_folder(tmp_path, monkeypatch):
    (tmp_path / "zones").mkdir()
    (tmp_path / "common").write_text("www 60 A 192.0.2.7\n")
    monkeypatch.chdir(tmp_path)
    zone_file, _ = read(Path("zones"), f"$ORIGIN example.com.\n{SOA}$INCLUDE ../common\n")
    assert Record("www.example.com", "A", 60, "192.0.2.7") in zone_file.records


@pytest.mark.parametrize(
    "text",
    [
        SOA.replace("@", "example.com.", 1),
        f"$ORIGIN com.\n$ORIGIN example.com.\n{SOA}",
        "$ORIGIN example.com.\n; SOA x\n@ 900 IN SOA a. b. 1 2 3 4 5\n",
    ],
)
def test_the_zone_is_that_of_the_soa_record(text, tmp_path):
    assert read(tmp_path, text)[0].name == "example.com"


def test_a_file_that_does_not_say_its_zone(tmp_path):
    with pytest.raises(GslbError, match="--zone"):
        read(tmp_path, SOA)
    assert read(tmp_path, SOA, "example.com.")[0].name == "example.com"
    with pytest.raises(ConfigError):
        read(tmp_path, SOA, "ex'am\nple: {")


def test_all_mistakes_have_their_lines(tmp_path):
    with pytest.raises(ConfigError) as error:
        read(tmp_path, f"$ORIGIN example.com.\n{SOA}a A 1.2.3\nb A 192.0.2.1\nc MX mail\n")
    assert [(problem.file, problem.line) for problem in error.value.problems] == [
        (str(tmp_path / "db"), line) for line in (4, 6)
    ]


def test_records_as_dig_prints_them(tmp_path):
    zone_file, _ = read(
        tmp_path, f'$ORIGIN example.com.\n{SOA}@ HTTPS 1 . alpn="h2,h3" port="443"\n'
    )
    assert [record.data for record in zone_file.records if record.type == "HTTPS"] == [
        '1 . alpn="h2,h3" port="443"'
    ]


def test_an_alias_stands_beside_several_records_of_a_type(tmp_path):
    zone_file, _ = read(
        tmp_path, f'$ORIGIN example.com.\n{SOA}@ ALIAS d1.example.net.\n@ TXT "a"\n@ TXT "b"\n'
    )
    assert [record.type for record in zone_file.records if record.type != "SOA"] == [
        "TXT",
        "TXT",
        "ALIAS",
    ]
    with pytest.raises(ConfigError):
        read(
            tmp_path,
            f"$ORIGIN example.com.\n{SOA}@ ALIAS d1.example.net.\n@ ALIAS d2.example.net.\n",
        )


def test_dnssec_records_are_dropped_with_a_note(tmp_path):
    key = f"@ DNSKEY 257 3 13 {'A' * 64}\n@ CDS 1 13 2 {'0' * 64}\n"
    zone_file, notes = read(tmp_path, f"$ORIGIN example.com.\n{SOA}{key}")
    assert [record.type for record in zone_file.records] == ["SOA"]
    assert sum("docs/reference/dnssec.md" in note for note in notes) == 2


def test_mistakes_in_an_included_file_do_not_show_its_text(tmp_path):
    """An export comes from somebody else, and may name any file beside it."""
    (tmp_path / "credentials").write_text(
        "key hunter2\nkey = x\n$INCLUDE hunter2\nkey A hunter2\n$hunter2\n"
    )
    with pytest.raises(ConfigError) as error:
        read(tmp_path, f"$ORIGIN example.com.\n{SOA}$INCLUDE credentials\nown A 1.2.3\n")
    assert "hunter2" not in str(error.value).lower()
    assert f"{tmp_path}/credentials:4: " in str(error.value) and "1.2.3" in str(error.value)
