"""The output of `gslb audit`."""

from dataclasses import replace

import pytest

from gslb.model import Record
from gslb.tools.audit.observations import QueriedZone, ServerAnswer
from gslb.tools.audit.report import LINES_MAX, WIDTH, build_audit, format_audit
from gslb.tools.delegation.findings import Finding

ANSWER = (
    Record("www.example.com", "CNAME", 300, "lb.example.com"),
    Record("lb.example.com", "A", 30, "192.0.2.1"),
    Record("lb.example.com", "AAAA", 20, "2001:db8::1"),
)
SERVERS = {"ns1": ("192.0.2.53", "2001:db8::53"), "ns2": ("198.51.100.53",)}
REPLIES = [
    ServerAnswer("ns1", "192.0.2.53", ANSWER),
    ServerAnswer("ns1", "2001:db8::53", queried=False),
    ServerAnswer("ns2", "198.51.100.53", ANSWER),
]
AUDIT = build_audit([QueriedZone("example.com", SERVERS, REPLIES)], lambda _: None)


def test_it_reports_the_answers_and_the_skipped_servers():
    text = " ".join(" ".join(format_audit(AUDIT)).split())
    assert text.startswith(
        "www.example.com is lb.example.com, which has 1 IPv4 address (TTL 30 s) and 1 IPv6 address"
    )
    assert "2 of 2 name servers answer; no route to 1 more." in text
    assert "IPv4 IPv6 curl 34 s 3 s one address" in text
    assert text.endswith("No other risk was found.")


@pytest.mark.parametrize("word_count", [1, 30, 400])
@pytest.mark.parametrize("count", range(1, 9))
def test_it_has_twenty_lines_and_counts_what_it_leaves_out(count, word_count):
    audit = replace(AUDIT, risks=[Finding("lame", "word " * word_count, "mend it")] * count)
    lines = format_audit(audit)
    assert len(lines) <= LINES_MAX
    assert max(map(len, lines)) <= WIDTH
    left_out = count - sum(line.startswith("risk:") for line in lines)
    assert lines[-1] == (f"--all shows {left_out} more." if left_out else "  remedy: mend it")
    assert sum(line.startswith("risk:") for line in format_audit(audit, show_all=True)) == count
