"""NSD, Knot and unbound for tests. The function with the name of each returns the command that runs it."""

import contextlib
import subprocess
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path


@contextlib.contextmanager
def started(folder: Path, *command: str) -> Iterator[None]:
    """Runs a server in the foreground; its log is printed in the end."""
    with (folder / f"{command[0]}.log").open("w+") as log:
        process = subprocess.Popen(command, stdout=log, stderr=log)
        try:
            yield
        finally:
            process.terminate()
            process.wait(20)
            log.seek(0)
            print(command[0], log.read()[-3000:])


def nsd(folder: Path, address: str, zones: Mapping[str, str], more: str = "") -> tuple[str, ...]:
    """An authoritative server for these zones, each the text of a zone file; `more`: other lines."""
    folder.mkdir(exist_ok=True)
    text = f"""server:
  ip-address: {address}
  username: ""
  chroot: ""
  zonesdir: "{folder}"
  database: ""
  zonelistfile: "{folder}/zones.list"
  xfrdfile: ""
  xfrdir: "{folder}"
  pidfile: ""
  server-count: 1
remote-control:
  control-enable: no
"""
    for name, records in zones.items():
        (folder / f"{name}.zone").write_text(records)
        text += f"zone:\n  name: {name}\n  zonefile: {name}.zone\n"
    (folder / "nsd.conf").write_text(text + more)
    return "nsd", "-d", "-c", f"{folder}/nsd.conf"


def nsd_secondary(
    folder: Path, port: int, zone: str, edges: Iterable[int], key: str = "", secret: str = ""
) -> tuple[str, ...]:
    """A secondary on 127.0.0.1 that fetches `zone` from the `edges`, which are ports there; `key` is of TSIG."""
    keys = f'key:\n  name: {key}\n  algorithm: hmac-sha256\n  secret: "{secret}"' if key else ""
    key = key or "NOKEY"
    masters = "".join(f"  request-xfr: 127.0.0.1@{edge} {key}\n" for edge in edges)
    more = f"""server:
  database: ""
{keys}
zone:
  name: {zone}
  zonefile: {zone}.zone
  allow-notify: 127.0.0.1 {key}
{masters}"""
    return nsd(folder, f"127.0.0.1@{port}", {}, more)


def knot_secondary(
    folder: Path, port: int, zone: str, edges: Iterable[int], key: str = "", secret: str = ""
) -> tuple[str, ...]:
    """The same by Knot. Anybody on 127.0.0.1 may fetch the zone from it."""
    folder.mkdir(exist_ok=True)
    edges = tuple(edges)
    keys = f"key:\n  - id: {key}\n    algorithm: hmac-sha256\n    secret: {secret}" if key else ""
    signed = f"    key: {key}\n" if key else ""
    remotes = "".join(
        f"  - id: edge-{edge}\n    address: 127.0.0.1@{edge}\n{signed}" for edge in edges
    )
    (folder / "knot.conf").write_text(f"""server:
    listen: 127.0.0.1@{port}
    rundir: {folder}
    tcp-io-timeout: 30000
    tcp-remote-io-timeout: 30000
database:
    storage: {folder}
log:
  - target: stderr
    any: info
{keys}
remote:
{remotes}
acl:
  - id: notices
    address: 127.0.0.1
{signed}    action: notify
  - id: readers
    address: 127.0.0.1
    action: transfer
zone:
  - domain: {zone}
    storage: {folder}
    master: [{", ".join(f"edge-{edge}" for edge in edges)}]
    acl: [notices, readers]
""")
    return "knotd", "-c", f"{folder}/knot.conf"


def unbound(
    folder: Path, address: str, stubs: Mapping[str, str] | None = None, more: str = ""
) -> tuple[str, ...]:
    """A resolver that asks the server at the given address for each of these zones; `more`: other lines."""
    folder.mkdir(exist_ok=True)
    text = f"""server:
  interface: {address}
  access-control: 0.0.0.0/0 allow
  username: ""
  chroot: ""
  directory: "{folder}"
  pidfile: ""
  use-syslog: no
  module-config: "iterator"
  do-ip6: no
{more}
"""
    for name, server in (stubs or {}).items():
        text += f"stub-zone:\n  name: {name}\n  stub-addr: {server}\n"
    (folder / "unbound.conf").write_text(text)
    return "unbound", "-d", "-c", f"{folder}/unbound.conf"


def knot(
    folder: Path, address: str, port: int, zones: Mapping[str, str], more: str = ""
) -> tuple[str, ...]:
    """An authoritative server for these zones, each the text of a zone file; `more`: other sections."""
    folder.mkdir(exist_ok=True)
    text = f"""server:
  listen: {address}@{port}
  rundir: "{folder}"
  udp-workers: 1
  tcp-workers: 1
  background-workers: 1
database:
  storage: "{folder}/db"
log:
  - target: stderr
    any: warning
{more}
template:
  - id: default
    storage: "{folder}"
    zonefile-sync: -1
    journal-content: none
zone:
"""
    for name, records in zones.items():
        (folder / f"{name}.zone").write_text(records)
        text += f"  - domain: {name}\n    file: {name}.zone\n"
    (folder / "knot.conf").write_text(text)
    return "knotd", "-c", f"{folder}/knot.conf"


def bind_resolver(
    folder: Path, address: str, root: str, anchor: str, more: str = ""
) -> tuple[str, ...]:
    """A validating resolver below this root server. `anchor`: the data of its DNSKEY; `more`: other options."""
    folder.mkdir(exist_ok=True)
    flags, protocol, algorithm, key = anchor.split(maxsplit=3)
    (folder / "hints").write_text(f". 3600 NS ns.root.\nns.root. 3600 A {root}\n")
    (folder / "named.conf").write_text(f"""options {{
  directory "{folder}"; pid-file none; session-keyfile none;
  listen-on {{ {address}; }}; allow-recursion {{ any; }};
  dnssec-validation yes; max-cache-size 8m;
  {more}
}};
controls {{ }};
trust-anchors {{ . static-key {flags} {protocol} {algorithm} "{key}"; }};
zone "." {{ type hint; file "hints"; }};
""")
    return "named", "-g", "-4", "-n", "1", "-c", f"{folder}/named.conf"


def knot_resolver(
    folder: Path, address: str, root: str, anchor: str, more: str = ""
) -> tuple[str, ...]:
    """The same by Knot Resolver; `more`: other lines."""
    folder.mkdir(exist_ok=True)
    (folder / "kresd.conf").write_text(f"""net.listen('{address}', 53)
net.ipv6 = false
cache.size = 8 * MB
modules.load('hints > iterate')
hints.root({{['ns.root.'] = '{root}'}})
trust_anchors.remove('.')
trust_anchors.add('. 3600 IN DNSKEY {anchor}')
{more}
""")
    return "kresd", "-n", "-c", f"{folder}/kresd.conf", str(folder)
