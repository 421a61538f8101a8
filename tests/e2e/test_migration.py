"""A domain moves here from another provider: `gslb zone import`, then `gslb plan --against` its old server.

The old server is Knot, which answers by country as Route 53 does. NSD has the parent zone.
"""

import json
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import dns.message
import dns.query
import pytest
from click.testing import CliRunner

from gslb.cli.main import cli
from gslb.common import packaged_data
from tests.support.clusters.sandbox import ROOT, free_port, until
from tests.support.dns.reference_dns import nsd
from tests.support.dns.route53_exports import health_check

pytestmark = [pytest.mark.e2e, pytest.mark.needs("knotd", "knot-geoip", "nsd")]

EXPORT = ROOT / "tests/e2e/support/route53_export.json"
OLD = """$ORIGIN example.com.
@ 900 SOA ns-2048.awsdns-64.com. awsdns-hostmaster.amazon.com. 1 7200 900 1209600 86400
@ 172800 NS ns-2048.awsdns-64.com.
@ 60 A 198.51.100.80
@ 3600 MX 10 MAIL
@ 300 TXT "caf\\195\\169" "two"
@ 300 TXT "v=spf1 mx -all"
*.apps 300 CNAME www
mail 300 A 192.0.2.25
www 60 A 198.51.100.80
api 60 A 192.0.2.80
"""
BY_COUNTRY = """example.com:
  - geo: "DE"
    A: 192.0.2.80
  - geo: "*"
    A: 198.51.100.80
www.example.com:
  - geo: "DE"
    A: 192.0.2.80
  - geo: "*"
    A: 198.51.100.80
"""
BY_WEIGHT = """www.example.com:
  - weight: 3
    A: 192.0.2.80
  - weight: 1
    A: 198.51.100.80
"""
PARENT = """$ORIGIN com.
@ 3600 SOA a.example.net. hostmaster.example.net. 1 3600 600 86400 60
@ 3600 NS a.example.net.
example 3600 NS ns-2048.awsdns-64.com.
"""
DS = "example 3600 DS 12345 13 2 49FD46E6C4B45C55D4AC49FD46E6C4B45C55D4AC49FD46E6C4B45C55D4AC1234\n"


class OldProvider:
    """Knot with the domain, and NSD with its parent zone."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.port, self.parent_port = folder, free_port(), free_port()
        self.programs: list[subprocess.Popen[bytes]] = []

    def start(
        self,
        zone: str = OLD,
        parent: str = PARENT,
        *,
        transfer: bool = True,
        steered: str = BY_COUNTRY,
        mode: str = "geodb",
    ) -> None:
        """`steered`: the answers of Knot's geoip module, by country or by weight."""
        self.stop()
        (self.folder / "example.com.zone").write_text(zone)
        (self.folder / "steered").write_text(steered)
        (self.folder / "knot.conf").write_text(f"""
server:
  rundir: "{self.folder}"
  listen: 127.0.0.1@{self.port}
  edns-client-subnet: on
database:
  storage: "{self.folder}"
acl:
  - id: transfer
    address: 127.0.0.1
    action: transfer
    deny: {"off" if transfer else "on"}
mod-geoip:
  - id: steered
    config-file: "{self.folder}/steered"
    mode: {mode}
    geodb-file: "{packaged_data.geo_database()}"
    geodb-key: country/iso_code
    ttl: 60
zone:
  - domain: example.com
    storage: "{self.folder}"
    file: example.com.zone
    acl: transfer
    module: mod-geoip/steered
""")
        self._run("knotd", "-c", str(self.folder / "knot.conf"))
        self._run(*nsd(self.folder / "parent", f"127.0.0.1@{self.parent_port}", {"com": parent}))
        until(
            lambda: self.answers(self.port) and self.answers(self.parent_port), 20, "Knot and NSD"
        )

    def _run(self, *command: str) -> None:
        with (self.folder / "log").open("ab") as log:
            self.programs.append(subprocess.Popen(command, stdout=log, stderr=log))

    @staticmethod
    def answers(port: int) -> bool:
        """Whether it has loaded its zone."""
        return not dns.query.tcp(
            dns.message.make_query("example.com", "SOA"), "127.0.0.1", 5, port
        ).rcode()

    def stop(self) -> None:
        for one in self.programs:
            one.terminate()
        for one in self.programs:
            one.wait()
        self.programs.clear()

    def plan(self, config: Path, *more: str):
        parent = f"127.0.0.1:{self.parent_port}"
        return gslb(
            "plan",
            "--config",
            config,
            "--against",
            f"@127.0.0.1:{self.port}",
            "--parent",
            parent,
            *more,
        )


def gslb(*words: object):
    return CliRunner().invoke(cli, [str(one) for one in words])


@pytest.fixture
def old(tmp_path: Path, monkeypatch) -> Iterator[OldProvider]:
    """It may be asked fast, and only as the clients of a few countries."""
    monkeypatch.setattr("gslb.tools.migration.old_server.PER_SECOND", 10_000)
    monkeypatch.setattr("gslb.tools.migration.dns_answers.SAMPLE", 300)
    monkeypatch.setattr("gslb.tools.migration.dns_answers.COUNTRIES_MAX", 40)
    monkeypatch.setattr("gslb.tools.delegation.queries.TRY_S", 20.0)  # the machine may be busy
    provider = OldProvider(tmp_path)
    try:
        yield provider
    finally:
        provider.stop()


@pytest.fixture
def config(tmp_path: Path) -> Path:
    """The files that `gslb zone import` makes of the Route 53 export."""
    checks = [health_check("192.0.2.80", "11111111-1111-1111-1111-111111111111")]
    checks += [health_check("198.51.100.80", "22222222-2222-2222-2222-222222222222")]
    (tmp_path / "checks.json").write_text(json.dumps({"HealthChecks": checks}))
    options = "--health-checks", tmp_path / "checks.json", "--nameserver", "ns1=192.0.2.53"
    options += "--new-region", "*=Frankfurt"  # GeoIP doesn't know example addresses
    made = gslb("zone", "import", EXPORT, "--into", tmp_path / "regions", *options)
    assert made.exit_code == 0, made.stderr
    assert gslb("check", "--config", tmp_path / "regions").exit_code == 0
    return tmp_path / "regions"


def test_a_domain_from_route53_answers_the_same(old, config):
    old.start()
    same = old.plan(config)
    assert same.exit_code == 0, same.output
    assert "example.com: no difference" in same.stdout
    assert "failover is not compared" in same.stdout
    assert "api.example.com: clients never leave a region that has no check: two\n" in same.stdout
    assert json.loads(old.plan(config, "--json").stdout)["unchecked"] == {
        "api.example.com": ["two"]
    }


def test_each_difference_is_found_by_country_and_name(old, config, monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    old.start(
        OLD.replace("192.0.2.25", "192.0.2.26").replace("3600 MX", "60 MX")
        + "forgotten 300 A 192.0.2.99\n"
    )
    (config / "gslb.yaml").write_text(
        (config / "gslb.yaml").read_text().replace("DE: [germany, world]", "DE: [world]")
    )
    found = old.plan(config)
    assert found.exit_code == 1, found.output
    assert max(map(len, found.stdout.splitlines())) <= 80
    assert "example.com MX: the TTL is 60 s there, 3600 s here" in found.stdout
    said = json.loads(old.plan(config, "--json").stdout)["zones"]["example.com"]
    assert said["transfer_allowed"]
    assert {
        one["name"]: (one["countries"], one["theirs"], one["ours"]) for one in said["differences"]
    } == {
        "mail.example.com": ([], ["192.0.2.26"], ["192.0.2.25"]),
        "forgotten.example.com": ([], ["192.0.2.99"], []),
        "www.example.com": (["DE"], ["192.0.2.80"], ["198.51.100.80"]),
        "example.com": (["DE"], ["192.0.2.80"], ["198.51.100.80"]),  # an ALIAS record of www
    }


def test_shares_of_clients_are_no_difference(old, tmp_path):
    """The old server draws lots for each query; here, a client stays where it is."""
    old.start(OLD.replace("@ 60 A", "@ 60 AAAA ::1\n;"), steered=BY_WEIGHT, mode="weighted")
    said = json.loads(EXPORT.read_text())["ResourceRecordSets"]
    said = [one for one in said if "GeoLocation" not in one and "AliasTarget" not in one]
    for weight, address in ((3, "192.0.2.80"), (1, "198.51.100.80")):
        more = {"SetIdentifier": address, "Weight": weight, "ResourceRecords": [{"Value": address}]}
        said.append({"Name": "www.example.com.", "Type": "A", "TTL": 60, **more})
    said.append(
        {"Name": "example.com.", "Type": "AAAA", "TTL": 60, "ResourceRecords": [{"Value": "::1"}]}
    )
    (tmp_path / "weights.json").write_text(json.dumps(said))
    made = gslb(
        "zone",
        "import",
        tmp_path / "weights.json",
        "--new-region=*=Frankfurt",
        "--into",
        tmp_path / "new",
        "--accept",
        "api.example.com",
    )
    assert made.exit_code == 0, made.stderr
    assert "weights: {" in (tmp_path / "new/gslb.yaml").read_text()
    same = old.plan(tmp_path / "new")
    assert same.exit_code == 0, same.output
    old.start(OLD, steered=BY_WEIGHT.replace("192.0.2.80", "192.0.2.81"), mode="weighted")
    assert "192.0.2.81" in old.plan(tmp_path / "new").stdout


def test_names_that_the_old_server_does_not_list(old, config):
    old.start(OLD + "forgotten 300 A 192.0.2.99\nvpn 300 A 192.0.2.98\n", transfer=False)
    found = old.plan(config)
    assert found.exit_code == 1
    assert "allows no zone transfer" in found.stdout
    assert re.search(r"^vpn\.example\.com +A ", found.stdout, re.MULTILINE)  # a usual name


def test_a_signed_domain_is_refused_until_its_ds_record_is_gone(old, config, monkeypatch):
    old.start(parent=PARENT + DS)
    refused = old.plan(config)
    assert refused.exit_code == 2
    assert "DS record" in refused.stderr and "SERVFAIL" in refused.stderr
    monkeypatch.setattr("gslb.tools.delegation.queries.TRY_S", 1.0)  # nothing listens there
    unseen = old.plan(config, "--parent", f"127.0.0.1:{free_port()}")
    assert unseen.exit_code == 1
    assert "could not determine whether the parent zone has a DS record" in unseen.stdout


RICH = """$ORIGIN example.com.
$TTL 1h
@ SOA ns1.old.example. hostmaster 2026122401 7200 900 1209600 300
@ NS ns1.old.example.
@ NS ns1
ns1 A 192.0.2.9
@ A 192.0.2.80
@ CAA 0 issue "ca.example.net"
@ HTTPS 1 . alpn="h2,h3" ipv4hint=192.0.2.80
@ TXT "semi;colon" "quo\\"te" "back\\\\slash"
*.apps 5m CNAME www
a.b.c A 192.0.2.7
sub NS ns.sub
sub NS ns.example.net.
sub DS 12345 13 2 49FD46E6C4B45C55D4AC49FD46E6C4B45C55D4AC49FD46E6C4B45C55D4AC1234
ns.sub A 192.0.2.53
_sip._tcp SRV 0 5 5060 sip
sip NAPTR 100 10 "S" "SIP+D2T" "" _sip._tcp
host LOC 52 22 23.000 N 4 53 32.000 E -2.00m 0.00m 10000m 10m
host SSHFP 4 2 123456789abcdef67890123456789abcdef67890123456789abcdef123456789
host TYPE65400 \\# 2 abcd
old DNAME www
www A 198.51.100.80
www AAAA 2001:db8::80
api A 192.0.2.80
"""


@pytest.mark.needs("dig")
def test_a_zone_transfer_can_be_imported_and_answers_the_same(old, tmp_path):
    old.start(RICH, steered=BY_WEIGHT.replace("www", "unused"), mode="weighted")
    transfer = subprocess.run(
        ["dig", "-p", str(old.port), "@127.0.0.1", "example.com", "AXFR"],
        capture_output=True,
        text=True,
        check=True,
    )
    (tmp_path / "axfr").write_text(transfer.stdout)
    made = gslb("zone", "import", tmp_path / "axfr", "--into", tmp_path / "new")
    assert made.exit_code == 0, made.stderr
    assert "placeholders" in made.stdout
    assert "nameservers: {ns2: " in (tmp_path / "new/gslb.yaml").read_text()  # ns1 is taken
    same = old.plan(tmp_path / "new")
    assert same.exit_code == 0, same.output
