"""What a test may need beyond `.venv`: the names for `@pytest.mark.needs(...)`, and whether this machine has them.

`python -m tests.support.needs` prints the arguments for `.ci/apt`.
"""

import ctypes
import functools
import os
import resource
import shutil
import socket
import struct
import subprocess
import sysconfig
from pathlib import Path

# The PATH with which the run began. Tests get another one (selection.py), so a pytest inside a test sees less.
_CACHE = Path(__file__).resolve().parents[2] / ".cache"
_CACHE_BINS = [
    str(_CACHE / name / "bin")
    for name in ("traefik", "helm", "coredns", "consul", "oauth2-proxy", "uv")
]  # see the Makefile
FULL_PATH = os.pathsep.join(
    (os.environ.get("PATH", os.defpath), "/usr/sbin", "/sbin", *_CACHE_BINS)
)

# Every Linux on which `make test` can be typed has these, so any test may use them.
BASIC_PROGRAMS = (
    "basename", "bash", "cat", "chmod", "chown", "cp", "cut", "date", "dirname", "echo", "env", "expand", "false",
    "grep", "head", "id", "ln", "ls", "make", "mkdir", "mktemp", "mv", "nproc", "printf", "readlink", "rm", "sed",
    "seq", "sh", "sleep", "sort", "tail", "tee", "test", "timeout", "touch", "tr", "true", "uname", "wc",
)  # fmt: skip

PACKAGES = {  # Debian's package for each program
    "apache2": "apache2-bin",
    "apt-get": "apt",
    "certbot": "certbot",
    "certbot-dns-rfc2136": "python3-certbot-dns-rfc2136",
    "certutil": "libnss3-tools",
    "chromium": "chromium",
    "consul": "",  # like traefik
    "coredns": "",  # like traefik
    "curl": "curl",
    "delv": "bind9-dnsutils",
    "dig": "bind9-dnsutils",
    "dnsmasq": "dnsmasq-base",
    "dnsviz": "dnsviz",
    "flock": "util-linux",
    "gcc": "gcc",
    "git": "git",
    "haproxy": "haproxy",
    "helm": "",  # like traefik
    "htpasswd": "apache2-utils",
    "ip": "iproute2",
    "kdig": "knot-dnsutils",
    "keepalived": "keepalived",
    "knot-geoip": "knot-module-geoip",
    "knotd": "knot",
    "knsupdate": "knot-dnsutils",
    "kresd": "knot-resolver",
    "ldns-keygen": "ldnsutils",
    "ldns-signzone": "ldnsutils",
    "ldns-verify-zone": "ldnsutils",
    "lego": "lego",
    "logrotate": "logrotate",
    "mosquitto": "mosquitto",
    "mosquitto_pub": "mosquitto-clients",
    "mosquitto_sub": "mosquitto-clients",
    "mount": "mount",
    "named": "bind9",
    "named-compilezone": "bind9-utils",
    "nft": "nftables",
    "nginx": "nginx",
    "nsd": "nsd",
    "nsenter": "util-linux",
    "nsupdate": "bind9-dnsutils",
    "oauth2-proxy": "",  # like traefik
    "openssl": "openssl",
    "pebble": "pebble",
    "postfix": "postfix",
    "prometheus": "prometheus",
    "prometheus-alertmanager": "prometheus-alertmanager",
    "promtool": "prometheus",
    "ps": "procps",
    "python-headers": "",  # they come with the interpreter
    "redis-cli": "redis-tools",
    "redis-server": "redis-server",
    "ss": "iproute2",
    "systemd-analyze": "systemd",
    "tar": "tar",
    "taskset": "util-linux",
    "tini": "tini",
    "tinyproxy": "tinyproxy-bin",
    "traefik": "",  # Debian has none: `make test-all` installs it from conda-forge
    "unbound": "unbound",
    "unshare": "util-linux",
    "uv": "",  # `make test-all` installs it from PyPI
    "wrk": "wrk",
}
PLUGINS = {  # of PACKAGES, those that have no command, and a path that shows them
    "certbot-dns-rfc2136": "/usr/lib/python3/dist-packages/certbot_dns_rfc2136",
    "knot-geoip": "/usr/share/doc/knot-module-geoip",
    "python-headers": sysconfig.get_path("include") + "/Python.h",
}
MANY_OPEN_FILES = 16_384
SO_ATTACH_FILTER = 26


def _has_namespaces() -> bool:
    """Root in a container often may not make them."""
    unshare = shutil.which("unshare", path=FULL_PATH)
    if os.geteuid() != 0 or unshare is None:
        return False
    return (
        subprocess.run(
            [unshare, "--net", "--mount", "true"], capture_output=True, check=False
        ).returncode
        == 0
    )


def own_cgroup() -> Path | None:
    """The folder of this process in the cgroup2 hierarchy, if it is mounted."""
    mounts = (line.split() for line in Path("/proc/self/mounts").read_text().splitlines())
    root = next((fields[1] for fields in mounts if fields[2] == "cgroup2"), None)
    own = Path("/proc/self/cgroup").read_text().partition("0::/")[2].strip()
    return Path(root, own) if root else None


def _has_containers() -> bool:
    cgroup = own_cgroup()
    has_overlay = "overlay" in Path("/proc/filesystems").read_text()
    return _has_namespaces() and has_overlay and cgroup is not None and os.access(cgroup, os.W_OK)


def _has_ipv6() -> bool:
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return False
    return True


def attach_filter(sock: socket.socket, program: bytes) -> None:
    """Attach a program of classic BPF. A test that does so with a TCP socket needs "tcp-filters"."""
    instructions = ctypes.create_string_buffer(program)
    option = struct.pack("HP", len(program) // 8, ctypes.addressof(instructions))
    sock.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, option)


def _may_filter_tcp() -> bool:
    """Since Linux commit 5d39580f68e6, a filter on a TCP socket needs CAP_NET_ADMIN."""
    with socket.socket() as sock:
        try:
            attach_filter(sock, struct.pack("HBBI", 6, 0, 0, 0))  # drop everything
        except PermissionError:
            return False
    return True


MACHINE = {  # what no package provides: how it is detected, and its description
    "root": (lambda: os.geteuid() == 0, "root"),
    "namespaces": (_has_namespaces, "root with the right to make namespaces"),
    "containers": (_has_containers, "root with namespaces, overlayfs and a writable cgroup2"),
    "ipv6": (_has_ipv6, "IPv6 on loopback"),
    "tcp-filters": (_may_filter_tcp, "the right to filter TCP sockets (CAP_NET_ADMIN)"),
    "many-open-files": (
        lambda: resource.getrlimit(resource.RLIMIT_NOFILE)[1] >= MANY_OPEN_FILES,
        f"`ulimit -Hn` of {MANY_OPEN_FILES}",
    ),
}


@functools.cache
def is_available(need: str) -> bool:
    """Raises KeyError for an unknown name."""
    if need in MACHINE:
        return MACHINE[need][0]()
    if need not in PACKAGES:
        raise KeyError(f"{need!r} is not listed in tests/support/needs.py")
    if need in PLUGINS:
        return Path(PLUGINS[need]).exists()
    return shutil.which(need, path=FULL_PATH) is not None


def description(need: str) -> str:
    return MACHINE[need][1] if need in MACHINE else need


if __name__ == "__main__":
    print(
        *(
            f"{PLUGINS.get(program, program)}:{package}"
            for program, package in PACKAGES.items()
            if package
        )
    )
