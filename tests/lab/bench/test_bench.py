"""The bench's own parts: packets, wrong answers, the documents, and that nothing it starts outlives it."""

import os
import shlex
import shutil
import signal
import socket
import struct
import subprocess
import sys
import time
from pathlib import Path

import dns.edns
import dns.flags
import dns.message
import dns.rdatatype
import pytest

from gslb.balancer.proxy.proxy import Proxy
from gslb.http.sweeper import Sweeper
from tests.lab.bench import dns_load, load, publish
from tests.lab.bench.__main__ import GROUPS, parse_arguments
from tests.lab.bench.breadth import summary
from tests.lab.bench.breadth.clients import Response
from tests.lab.bench.comparison import Row, by_turns
from tests.lab.bench.footprint import ROOT
from tests.lab.bench.machine import NotMeasuredError, cpu_seconds, memory_mib, wait_for
from tests.lab.bench.proxy import instructions, tracer, users
from tests.lab.bench.proxy.scenarios import SCENARIOS
from tests.support.repo.features import example


def read(packet):
    return dns.message.from_wire(packet)


def test_every_packet_asks_for_the_name_and_a_client_subnet():
    packets = dns_load.packets("www.example.com", "subnets", 200)
    subnets = set()
    for message in map(read, packets):
        [question] = message.question
        assert question.name.to_text() == "www.example.com."
        assert question.rdtype == dns.rdatatype.A
        [option] = message.options
        assert (option.srclen, option.scopelen, option.family) == (24, 0, 1)
        subnets.add(option.address)
    assert len(subnets) > 190


def test_a_mix_has_what_resolvers_send():
    messages = [read(packet) for packet in dns_load.packets("www.example.com", "resolvers", 1000)]
    share = {
        "mixed case": sum(m.question[0].name.to_text() != "www.example.com." for m in messages),
        "AAAA": sum(m.question[0].rdtype == dns.rdatatype.AAAA for m in messages),
        "DO": sum(bool(m.ednsflags & dns.flags.DO) for m in messages),
        "ECS": sum(any(o.otype == dns.edns.OptionType.ECS for o in m.options) for m in messages),
        "cookie": sum(
            any(o.otype == dns.edns.OptionType.COOKIE for o in m.options) for m in messages
        ),
    }
    expected = {"mixed case": 900, "AAAA": 100, "DO": 800, "ECS": 333, "cookie": 500}
    assert all(abs(share[what] - expected[what]) < 60 for what in expected), share


def test_packets_survive_the_file(tmp_path):
    packets = dns_load.packets("www.example.com", "resolvers", 50)
    dns_load.save(tmp_path / "packets", packets)
    assert dns_load.read(tmp_path / "packets") == packets
    assert struct.unpack("!H", (tmp_path / "packets").read_bytes()[:2]) == (len(packets[0]),)


@pytest.mark.parametrize(
    "codes", ["NOERROR 3999 (99.98%), SERVFAIL 1 (0.02%)", "REFUSED 4000 (100.00%)"]
)
def test_wrong_dns_answers_are_no_measurement(tmp_path, monkeypatch, codes):
    output = f"Queries completed: 4000 (100.00%)\nResponse codes: {codes}"
    (tmp_path / "dnsperf").write_text(f"#!/bin/sh\necho '{output}'\n")
    (tmp_path / "dnsperf").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    with pytest.raises(NotMeasuredError, match="not all NOERROR"):
        load.dnsperf([os.getpid()], 1, tmp_path / "q", 2)


@pytest.mark.parametrize(
    ("status", "server", "user", "error"),
    [(502, 9001, 0, "wrong response"), (200, 9002, 0, "wrong body"), (200, 9001, 1, "wrong body")],
)
def test_only_the_response_of_the_users_server_to_its_request_counts(status, server, user, error):
    def first_exchange(user, server):
        return users.script(SCENARIOS["full-h1"], user, "srv=a", [server])[0]

    def answer(status, server, user):
        [body] = first_exchange(user, server).expected
        ours, theirs = socket.socketpair()
        with ours, theirs:
            theirs.sendall(
                b"HTTP/1.1 %d \r\nContent-Length: %d\r\n\r\n%b" % (status, len(body), body)
            )
            users.play([users.Client(ours)], [[first_exchange(0, 9001)]], in_flight=1)

    answer(200, 9001, 0)
    with pytest.raises(NotMeasuredError, match=error):
        answer(status, server, user)


def test_rows_and_servers_take_turns_and_an_outlier_only_widens_the_range():
    rounds = [(101, 50, 7.94), (8.2, 61, 126), (1234, 49, 7.5)]  # the second in reverse order
    run = (time_us for each in rounds for time_us in each).__next__

    proxy, dns = by_turns({"proxy": {"gslb": run, "nginx": run}, "dns": {"gslb": run}}, 3)

    assert proxy.figure("gslb") == "130 µs (100 to 1,200)"
    assert proxy.ratio("nginx") == "2.1 (2.0 to 25.2)"
    assert dns.figure("gslb") == "7.9 µs (7.5 to 8.2)"


COUNTED = """
import os
def serve():
    os.write(1, b".")
class Proxy:
    def _sweep(self):
        serve()
while os.read(0, 1):
    Proxy()._sweep()
    serve()
"""


def test_the_tracer_counts_only_on_demand_and_leaves_out_the_sweep(tmp_path):
    (tmp_path / "program").write_text(COUNTED)
    command = [sys.executable, "-P", tracer.__file__, "program"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(command, cwd=tmp_path, **pipes) as process:

        def three_requests():
            os.write(process.stdin.fileno(), b"123")
            process.stdout.read(6)
            # Python would miss a signal that came just before the next read.
            wait_for("the next read", lambda: state(process.pid) == "S")

        three_requests()
        counts = instructions.count(process.pid, tmp_path, three_requests)["__main__:serve"]

    assert counts["calls"] == 3
    assert 3 * 5 < counts["instructions"] < 3 * 15
    assert (Proxy._sweep.__qualname__, Sweeper._resume.__qualname__) == tracer.PERIODIC


def work(what, **figures):
    return Row(what, "µs", figures, {name: [each] for name, each in figures.items()})


def test_the_summary_compares_each_row_with_its_cheapest_peer():
    rows = [
        work("a", gslb=20, nginx=10, HAProxy=40),
        work("b", gslb=80, nginx=20, HAProxy=10),
        work("without a peer", gslb=1000),
    ]
    assert summary.describe(summary.with_peers(rows), "gslb") == (
        "gslb, the geometric mean of 2 kinds of work: 4.00 times the cheapest peer, 2.83 times nginx, "
        "2.00 times HAProxy\n  1 cost over 3 times the cheapest peer; the worst is 8.0: b"
    )


@pytest.mark.parametrize(
    ("response", "error"),
    [
        (b"HTTP/1.1 502 \r\nContent-Encoding: gzip\r\nContent-Length: 0\r\n\r\n", "wrong response"),
        (b"HTTP/1.1 200 \r\nContent-Length: 0\r\n\r\n", "wrong response"),
        (b"HTTP/1.1 200 \r\nContent-Encoding: gzip\r\nContent-Length: 2\r\n\r\nx", "closed"),
        (b"HTTP/1.1 200 \r\nContent-Encoding: gzip\r\n\r\n1\r\nx\r\n", "closed"),
    ],
    ids=["an error", "without the feature", "cut", "without the last chunk"],
)
def test_work_that_was_not_done_is_no_measurement(response, error):
    ours, theirs = socket.socketpair()
    with ours:
        with theirs:
            theirs.sendall(response)
        with pytest.raises(NotMeasuredError, match=error):
            Response(field=b"content-encoding").read(ours)


def test_publishing_replaces_the_results_and_keeps_the_rest(tmp_path):
    page = "docs/concepts/performance.md"
    (tmp_path / "docs/concepts").mkdir(parents=True)
    for name in (page, "README.md"):
        shutil.copy(ROOT / name, tmp_path / name)
    figures = {"gslb": 90, "nginx": 60, "HAProxy": 70, "Caddy": 1200, "gdnsd": 5, "Knot": 6}
    row = Row("a row", "µs", figures, {name: [each] for name, each in figures.items()})
    memory = Row("memory", "MiB", figures)
    results = {
        "cpu": [row] * len(SCENARIOS),
        "memory": [memory],
        "instructions": [row] * 2,
        "tracing": [Row("spans", "µs", {"gslb": 80, "whole node": 200}), row],
        "footprint": [memory] * 2,
        "dns": [row] * 3,
        "latency": [Row("a latency", "µs", figures, row.samples)],
        "idle": [Row("a kind", "%", {"gslb": 0.3, "HAProxy": 0})],
        "breadth": [work("cheap", gslb=20, nginx=10, Caddy=40), work("dear", gslb=80, Knot=10)],
        "commands": [work("a command", gslb=300)],
    }

    publish.write(tmp_path, results, lambda peers: "a machine")

    text = (tmp_path / page).read_text()
    assert "| a latency | 90 µs (90 to 90) |" in text
    assert "| gslb | 0.3 % |\n| HAProxy | 0.0 % |" in text
    assert "| geometric mean | 4 | 2 | 0.5 | 8 |\n| kinds of work | 2 | 1 | 1 | 1 |" in text
    assert "| dear | 80 µs |  |  |  | 10 µs | 8.0 |\n| cheap |" in text
    assert "| a command | 300 µs |  |" in text
    assert "| a row | 90 | 90 |" in text
    assert "| spans | 80 µs | 200 µs | 90 |" in text
    assert "| full stack" not in text
    readme = " ".join((tmp_path / "README.md").read_text().split())
    assert "2 times that of nginx over 1 kinds, 0.5 times that of Caddy over 1. The worst" in readme
    assert text.endswith((ROOT / page).read_text()[-500:])
    for output in (text, publish.summary(results)):
        assert "| a row | 90 µs (90 to 90) | 60 µs (60 to 60) |" in output
        assert "| memory | 90 MiB | 60 MiB | 70 MiB | 1,200 MiB | 1.50 |" in output
    assert (
        ">20.0: 1,200 µs (1,200 to 1,200)<"
        in (tmp_path / "docs/concepts/performance.svg").read_text()
    )


def test_the_benchmark_of_the_feature_page_gives_a_figure(monkeypatch):
    _, _, variable = shlex.split(example("Benchmarks"))
    monkeypatch.setattr(sys, "argv", ["bench", *variable.removeprefix("BENCH=").split()])
    monkeypatch.setattr("tests.lab.bench.server_selection.PICKS", 100)
    [group] = parse_arguments().only
    assert "µs" in str(next(GROUPS[group](None, None)))


def test_cpu_time_and_memory_are_read_from_this_kernel():
    before = cpu_seconds([os.getpid()])
    end = time.process_time() + 0.05
    while time.process_time() < end:
        pass
    assert 0.04 < cpu_seconds([os.getpid()]) - before < 5
    assert 1 < memory_mib([os.getpid()]) < 10_000


KEEPER = """
import sys
sys.path.insert(0, {root!r})
import signal, time
from pathlib import Path
from tests.lab.bench.machine import Processes, interrupted
signal.signal(signal.SIGTERM, interrupted)
signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell's background job starts with INT ignored
with Processes(Path({folder!r})) as processes:
    print(processes.start("sleeper", ["sleep", "60"], core=0).pid, flush=True)
    for _ in range(600):  # a signal that comes just before a sleep is handled only after it
        time.sleep(0.1)
"""


@pytest.mark.needs("taskset")
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT, signal.SIGKILL])
def test_nothing_outlives_the_bench(tmp_path, number):
    code = KEEPER.format(root=str(ROOT), folder=str(tmp_path))
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL, "text": True}
    with subprocess.Popen([sys.executable, "-c", code], **pipes) as bench:
        started = int(bench.stdout.readline())
        assert Path(f"/proc/{started}").exists()
        bench.send_signal(number)
        bench.wait(10)
    deadline = time.monotonic() + 5
    while Path(f"/proc/{started}").exists() and state(started) != "Z":
        assert time.monotonic() < deadline, "it still runs"
        time.sleep(0.01)


def state(pid):
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
