import dnslib
import pytest

from gslb.health.check import ProbeReply
from gslb.health.name_server_check import NameServerCheck


def answer(zone="example.com", *, node=b"edge-1", tcp=False, **header):
    """The answer of another DNS library to the check's own query."""
    sent = NameServerCheck(zone, tcp).request().send
    reply = dnslib.DNSRecord.parse(sent[2:] if tcp else sent).reply(ra=0, aa=1)
    for name, value in header.items():
        setattr(reply.header, name, value)
    reply.add_ar(dnslib.EDNS0(udp_len=1232, opts=[dnslib.EDNSOption(3, node)] if node else []))
    wire = bytes(reply.pack())
    return ProbeReply(body=len(wire).to_bytes(2, "big") + wire if tcp else wire)


@pytest.mark.parametrize("tcp", [False, True])
def test_the_check_of_a_name_server_reports_which_node_answers(tcp):
    check = NameServerCheck("example.com", tcp)
    assert (check.request().udp, check.request().send[0:2] == b"\0\0") == (not tcp, not tcp)
    result = check.evaluate(answer(tcp=tcp))
    assert (result.ok, result.excerpt) == (True, b"edge-1")
    assert check.evaluate(answer(node=b"", tcp=tcp)).excerpt == b""


@pytest.mark.parametrize(
    ("reply", "reason"),
    [
        (answer(rcode=5), "it answers REFUSED for example.com"),
        (answer(aa=0), "another program answers there: it isn't authoritative for example.com"),
        (answer(qr=0), "its reply is not a DNS response"),
        (ProbeReply(body=b"HTTP"), "its reply is not a DNS response"),
    ],
)
def test_other_answers_are_failures(reply, reason):
    result = NameServerCheck("example.com").evaluate(reply)
    assert (result.ok, result.reason) == (False, reason)


def test_a_node_s_name_is_text_without_surprises():
    assert NameServerCheck("example.com").evaluate(answer(node=b"\x1b[31mred")).excerpt == b""


def test_an_answer_over_tcp_is_whole_when_its_length_has_come():
    whole = answer(tcp=True).body
    check = NameServerCheck("example.com", tcp=True)
    assert [check.is_complete(whole[:cut]) for cut in (0, 1, 2, len(whole) - 1, len(whole))] == [
        False
    ] * 4 + [True]
