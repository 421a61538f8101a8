"""An edge whose zone takes dynamic updates, and nsupdate as the client."""

import base64
import subprocess

import dns.rdatatype
import dns.resolver

from tests.support.clusters.sandbox import Sandbox
from tests.support.clusters.small_sandbox import PATIENT

SECRET = base64.b64encode(b"0123456789abcdef0123456789abcdef").decode()
KEY = f"hmac-sha256:certbot:{SECRET}"
# as tsig-keygen writes it
KEY_FILE = f'key "certbot" {{\n\talgorithm hmac-sha256;\n\tsecret "{SECRET}";\n}};\n'
# no update gets SERVFAIL, or loses its connection, because the machine is busy
PATIENT_UPDATES = PATIENT | {
    "control.dns.zones.update_queue.WAIT_MAX_S": 30.0,
    "control.dns.zones.component.PATIENCE_S": 30.0,
    "edge.dns.server.RELAY_WAIT_S": 60.0,
    "edge.dns.server.IDLE_TIMEOUT_S": 60.0,
}


def take_updates(box: Sandbox) -> None:
    """Adds the key `certbot` to the zone example.com. Its name servers get updates, so they must be on loopback."""
    (box.config / "certbot.key").write_text(KEY_FILE)
    box.file("gslb.yaml").update(
        "zones/example.com",
        updates=[{"key": "certbot", "secret": {"file": "certbot.key"}}],
        nameservers={"ns1": ["127.0.0.1"]},
    )


def nsupdate(
    box: Sandbox,
    *lines: str,
    key: str = KEY,
    host: str = "127.0.0.1",
    port: int = 0,
    tcp: bool = False,
    program: str = "nsupdate",
) -> str:
    """Sends one update; returns what nsupdate prints, "" for success."""
    text = "\n".join((f"server {host} {port or box.dns[1]}", *lines, "send\n"))
    command = [program, "-y", key, "-r", "14", *(["-v"] if tcp else [])]
    if program == "knsupdate":
        # it divides this time among all tries, and warns of each that times out
        command += ["-t", "600"]
    done = subprocess.run(
        command, input=text, text=True, capture_output=True, timeout=50, check=False
    )
    return (done.stdout + done.stderr).strip()


def texts(
    port: int, name: str = "_acme-challenge.example.com", host: str = "127.0.0.1"
) -> list[str]:
    """The TXT records of a name."""
    resolver = dns.resolver.Resolver(configure=False)
    resolver.nameservers = [host]
    resolver.port = port
    resolver.lifetime = 20.0
    try:
        answer = resolver.resolve(name, dns.rdatatype.TXT, search=False)
    except dns.resolver.NXDOMAIN, dns.resolver.NoAnswer:
        return []
    return sorted(b"".join(record.strings).decode() for record in answer)
