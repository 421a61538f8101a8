"""A large zone with inconsistent formatting, for tests of the code that reads zones."""

import random
from pathlib import Path

OLD = "; MÜLLER, 1998: never touch this; see ticket №4".encode()
HEAD = """; $Id: example.com,v 1.887 2019/03/01 10:11:12 ops Exp $
$TTL 1H ; one hour
@   IN  SOA ns0.example.com. hostmaster.example.com. (
            2024121901  ; serial (YYYYMMDDnn)
            12H         ; refresh
            2H          ; retry
            2W          ; expire
            10M )       ; minimum
;
            IN NS ns1
            IN NS ns2.example.net.
        600 IN MX 10 mx1001
            IN MX 50 mx2001.example.net.
            IN TXT "v=spf1 ip4:192.0.2.0/24 include:_spf.example.net ~all"
            IN TXT  ( "google-site-verification=abc"
                      "def" )
        IN CAA 0 issue "ca.example.net; validationmethods=dns-01"
    IN HTTPS 1 . alpn=h2 ipv4hint=192.0.2.80
ns1 1D  IN A 192.0.2.53
ns1     IN AAAA 2001:db8::53
"""
PARTS = """
$ORIGIN _tcp.example.com.
_sip        IN SRV 0 5 5060 sip.example.com.
_443        TLSA 3 1 1 0011223344556677 8899aabbccddeeff 00112233445566778899aabbccddeeff
$ORIGIN example.com.
sip         IN NAPTR 100 10 "u" "E2U+sip" "!^.*$!sip:info@example.com!" .
corp        IN NS ns.corp
ns.corp     IN A 192.0.2.200
secure      IN NS ns.secure
            IN DS 12345 8 2 0011223344556677889900112233445566778899001122334455667788990011
ns.secure   IN A 192.0.2.201
old         IN DNAME new
            IN TXT "moved"
www.new     IN A 192.0.2.202
*.lab       IN CNAME lab
lab         IN A 192.0.2.203
deep.er.name.of.some.thing IN A 192.0.2.204
host\\.dot   IN A 192.0.2.205
selector._domainkey IN TXT "v=DKIM1; k=rsa; p=MIGfMA0GCSqGSIb3DQEB" "AQUAA4GNADCBiQKBgQC7vbqajDw4o6gJy8UtmIbkcpnkO3Kv"
geo         IN LOC 52 22 23.000 N 4 53 32.000 E -2.00m 0.00m 10000m 10m
key         IN SSHFP 1 1 123456789abcdef67890123456789abcdef67890
            IN SSHFP 4 2 123456789abcdef67890123456789abcdef67890123456789abcdef123456789
_ftp._tcp   IN URI 10 1 "ftp://ftp1.example.com/public"
who         IN RP  admin.example.com. who-txt.example.com.
            IN HINFO "VAX" "UNIX"
            IN TYPE65400 \\# 4 c0000201
wild.lab    IN A 192.0.2.206
"""


def write(folder: Path, seed: int = 1987) -> str:
    """Writes the zone example.com and the files that it includes. Returns the name of its file."""
    rng = random.Random(seed)
    lines = []
    for number in range(1, 2800):
        host = f"{rng.choice(['db', 'mw', 'cp', 'lvs', 'ps1-a', 'Mgmt', 'wtp'])}{number}"
        blank = rng.choice(["\t", "  ", "\t\t", " "])
        fields = [host, *rng.choice([[], ["IN"], ["1H", "IN"], ["IN", "5M"]])]
        kind = rng.randrange(20)
        if kind < 11:
            lines.append(
                blank.join(
                    [*fields, "A", f"10.{number % 250}.{number >> 8}.{rng.randrange(1, 250)}"]
                )
            )
        elif kind < 14:
            lines.append(blank.join([host, "A", f"10.0.0.{number % 250}"]))
            lines.append(f"{blank}AAAA{blank}2620:0:861:{number:x}::1")
        elif kind < 18:
            target = rng.choice(["lab", "www.example.net.", "deep.er.name.of.some.thing"])
            lines.append(blank.join([*fields, "CNAME", target]))
        elif kind == 18:
            lines.append(rng.choice(["", f"; -- {host} --", f"{blank}; {host} is spare", ";;;;;"]))
        else:
            lines += [f'{host} 5M IN TXT ( "{host}" ; its name', f'{blank}"row {number % 40}" )']
    (folder / "shared").mkdir(exist_ok=True)
    mail = "$TTL 300\nmx1001 A 192.0.2.25\n$ORIGIN relay.example.com.\n@ A 192.0.2.26\n"
    (folder / "shared" / "mail").write_text(mail)
    middle = len(lines) // 2
    text = "\n".join(
        [
            HEAD,
            *lines[:middle],
            PARTS,
            "$INCLUDE shared/mail ; by the mail team",
            "$TTL 1H",
            "$GENERATE 1-40 dhcp-${0,3} A 10.99.0.$",
            *lines[middle:],
            "",
        ]
    )
    (folder / "example.com.zone").write_bytes(OLD + b"\r\n" + text.encode())
    return "example.com.zone"
