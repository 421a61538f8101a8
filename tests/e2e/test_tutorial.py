"""docs/tutorial.md does what it says. Its commands run on a laptop in Berlin, and on four hosts with a real systemd.

NSD serves the parent zone, unbound resolves, Pebble stands for Let's Encrypt, and Chromium verifies the certificates.
What the page shows below a command must be in its output. The test doesn't run the installation (```sh), which needs
the Internet. It enters the records at the DNS provider, names Pebble's URL, and turns the canary off: on a busy
machine, one late probe of the last region would fail it. tests/simulation/test_apply.py covers the canary.

`pytest -s` prints the time of each command.
"""

import asyncio
import json
import re
import shlex
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.browser import Browser
from tests.support.certificates import Authority
from tests.support.network import Network, inside
from tests.support.reference_dns import nsd, unbound
from tests.support.sandbox import ROOT, until
from tests.support.systemd_hosts import SystemdHosts

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.timeout(900),
    pytest.mark.needs("containers", "ip", "unshare", "nsenter", "systemd-analyze", "redis-server"),
    pytest.mark.needs("nsd", "unbound", "pebble", "dig", "curl", "chromium", "certutil"),
]

HOSTS = {
    "edge-1": "192.0.2.53",
    "edge-2": "198.51.100.53",
    "frankfurt": "192.0.2.80",
    "new-york": "198.51.100.80",
}
LAPTOP = "141.20.0.53"  # in Berlin; it also runs the resolver
PROVIDER = "192.0.2.1"  # the parent zone and the certificate authority
CA_RESOLVER = "192.0.2.2"  # as at a real authority, it doesn't share a cache with the edges
ADDRESSES = {**HOSTS, "laptop": LAPTOP, "provider": PROVIDER, "ca-resolver": CA_RESOLVER}
PARENT = f"""$ORIGIN example.com.
@ 3600 IN SOA ns hostmaster 1 3600 600 86400 60
@ 3600 IN NS ns
ns 3600 IN A {PROVIDER}
"""
CONSOLE = re.compile(r"^```console\n(.*?)^```$", re.MULTILINE | re.DOTALL)
# A reader repeats these until they show the result. All other commands must succeed at once.
QUERY = re.compile(r"curl |dig |gslb delegation |gslb status")
# An order fails if the CA asks the second edge while that is starting. The next one follows after a minute.
SHOWN_S = 240.0
# The resolvers must not remember the NXDOMAIN of that edge for longer.
RESOLVER_OPTIONS = "  cache-max-negative-ttl: 1"


class Reader:
    """Somebody who follows the page."""

    def __init__(self, network: Network, hosts: SystemdHosts, trusted: Path) -> None:
        self.network = network
        self.hosts = hosts
        self.home = network.folder / "home"
        self.home.mkdir()
        self.folder = self.home
        self.trusted = trusted
        self.printed_by_init = ""

    def follow(self, text: str) -> None:
        """Runs the commands of a part of the page."""
        for block in CONSOLE.findall(text.replace("\\\n", "")):
            for part in block.removeprefix("$ ").split("\n$ "):
                command, *shown = part.splitlines()
                started = time.monotonic()
                self._type(command, shown)
                print(f"{time.monotonic() - started:5.1f} s  {command[:100]}")

    def _type(self, command: str, shown: list[str]) -> None:
        if command.startswith("gslb init"):
            self._init(command, shown)
        elif command.startswith("cd "):
            self.folder /= command.removeprefix("cd ")
        elif QUERY.match(command):
            self._wait_for(command, shown)
        else:
            assert "gslb install" not in command or command in self.printed_by_init
            has_shown, output = self.run(command, shown)
            assert has_shown, f"{command}\n{output}"

    def _init(self, command: str, shown: list[str]) -> None:
        has_shown, output = self.run(f"{command} --acme-directory https://{PROVIDER}/dir", shown)
        assert has_shown, output
        self.printed_by_init = output
        records = "".join(re.findall(r"^\S+ +3600 IN .*\n", output, re.MULTILINE))
        zones = {"example.com": PARENT + records}
        self.network.start("nsd", "provider", *nsd(self.network.folder / "nsd", PROVIDER, zones))
        until(lambda: self.run(f"dig @{PROVIDER} example.com SOA", ["hostmaster"])[0], 20, "NSD")
        for path in self.home.rglob("gslb.yaml"):
            path.write_text(path.read_text().replace("canary: 20s", "canary: 0s"))

    def _wait_for(self, command: str, shown: list[str]) -> None:
        outputs = []

        def shows() -> bool:
            has_shown, output = self.run(command, shown)
            outputs[:] = [output]
            return has_shown

        try:
            until(shows, SHOWN_S, f"{command} shows {shown}")
        except AssertionError as error:
            raise AssertionError(f"{error}\n{outputs[0]}") from None

    def run(self, command: str, shown: list[str]) -> tuple[bool, str]:
        """Whether a command succeeds and prints these lines, in which "…" is any text; and its output."""
        script = (
            f"export PATH={self.hosts.programs}:$PATH HOME={self.home} CURL_CA_BUNDLE={self.trusted}\n"
            f"exec </dev/null 2>&1\n{command}"
        )
        ended = self.network.run("laptop", "bash", "-c", script, folder=self.folder, timeout_s=600)
        output = " ".join(ended.stdout.split())
        parts = (" ".join(part.split()) for line in shown for part in line.split("…"))
        succeeds = ended.returncode == 0 or "gslb status" in command  # 1 while there is a problem
        return succeeds and all(part in output for part in parts), ended.stdout


def start_pebble(network: Network) -> Path:
    """Returns a file with the roots of its API and of the certificates that it issues."""
    folder = network.folder / "pebble"
    folder.mkdir()
    authority = Authority(folder)
    issued = authority.issue(PROVIDER)
    config = {
        "listenAddress": f"{PROVIDER}:443",
        "managementListenAddress": f"{PROVIDER}:15000",
        "certificate": str(issued.certificate),
        "privateKey": str(issued.key),
    }
    (folder / "pebble.json").write_text(json.dumps({"pebble": config}))
    command = shlex.split(f"pebble -strict -config pebble.json -dnsserver {CA_RESOLVER}:53")
    network.start(
        "pebble",
        "provider",
        *command,
        folder=folder,
        env={"PEBBLE_VA_NOSLEEP": "1", "PEBBLE_WFE_NONCEREJECT": "0", "PEBBLE_AUTHZREUSE": "0"},
    )

    fetch = shlex.split(
        f"curl -f --cacert {authority.file} -o root.pem https://{PROVIDER}:15000/roots/0"
    )
    until(lambda: network.run("laptop", *fetch).returncode == 0, 60, "Pebble has started")
    trusted = network.folder / "trusted.pem"
    trusted.write_text(authority.file.read_text() + (network.folder / "root.pem").read_text())
    return trusted


@pytest.fixture
def reader(tmp_path) -> Iterator[Reader]:
    with Network(tmp_path, ADDRESSES, dict.fromkeys(ADDRESSES, LAPTOP)) as network:
        for host in ("laptop", "ca-resolver"):
            resolver = unbound(
                tmp_path / host, ADDRESSES[host], {"example.com": PROVIDER}, RESOLVER_OPTIONS
            )
            network.start(host, host, *resolver)
        try:
            trusted = start_pebble(network)
            with SystemdHosts(network, HOSTS, trusted) as hosts:
                yield Reader(network, hosts, trusted)
                print(hosts.logs())
        finally:
            print(network.logs())


async def browse(reader: Reader, *urls: str) -> list[tuple[str, str, str]]:
    """For each URL: where Chromium ends, the protocol, and the text of the page."""
    pages = []
    state = """[location.href, performance.getEntriesByType("navigation")[0].nextHopProtocol,
        document.body.innerText.trim()]"""
    folder = Path(tempfile.mkdtemp(dir=reader.network.folder))
    async with Browser(folder / "chromium", LAPTOP) as browser:
        for url in urls:
            error = (await browser.call("Page.navigate", url=url)).get("errorText")
            if error:
                pages.append((url, "", error))
                continue
            while await browser.look("location.protocol + document.readyState") != "https:complete":
                await asyncio.sleep(0.05)
            pages.append(tuple(await browser.look(state)))
    return pages


def test_the_page(reader, monkeypatch):
    page = (ROOT / "docs/tutorial.md").read_text()
    assert "```yaml" not in page
    setup, _, rest = page.partition("## 5.")
    reader.follow(setup)

    trust = "mkdir -p .pki/nssdb && certutil -d sql:.pki/nssdb -A -n pebble -t C,, -i ../root.pem"
    assert reader.run(f"cd && {trust}", []) == (True, "")

    def browser_shows_the_site() -> bool:
        site, address = asyncio.run(browse(reader, "http://app.example.com", "https://192.0.2.80"))
        print(site, address)
        # On a busy machine, a lookup may time out, and the edges may prefer the other region.
        expected = {("https://app.example.com/", "h2", city) for city in ("Frankfurt", "New York")}
        does_verify = address[2] == "net::ERR_CERT_COMMON_NAME_INVALID"
        return site in expected and does_verify

    with monkeypatch.context() as patch, inside(reader.network.namespace("laptop")):
        patch.setenv("HOME", str(reader.home))
        until(browser_shows_the_site, SHOWN_S, "Chromium shows the site")

    reader.follow(rest)

    # Other accounts on a host can't read its secrets.
    for name in ("node.key", "admin.key", "redis.key", "redis-edge-1.url"):
        read = reader.hosts.ssh(
            "edge-1", f"setpriv --reuid 65534 --regid 65534 --clear-groups cat /etc/gslb/{name}"
        )
        assert "Permission denied" in read.stderr

    # The same folder can be installed again, but not that of another host.
    assert reader.hosts.ssh("edge-1", "gslb install edge-1").returncode == 0
    _, output = reader.run(
        "scp -r hosts/edge-2 192.0.2.53: && ssh 192.0.2.53 gslb install edge-2", []
    )
    assert "is not from this folder, and nothing is ever overwritten" in output
