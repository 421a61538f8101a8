"""Runs real applications behind a region, and behind the front door in the modes `auto` and `proxy`.

Run it with `make -C tests/lab apps`.

Each has its usual server and its usual client, which connects with TLS. It needs root, for a network and an
/etc/hosts of its own. Exits with 1 if a check fails, and keeps the logs.
"""

import argparse
import ctypes
import os
import shutil
import subprocess
import sys
import tempfile
import time
import traceback
from pathlib import Path

from gslb.cli.options import exit_on_signals
from tests.lab.interop.apps import browser, databases, django_form, etcd, git, s3
from tests.lab.interop.apps.application import Application, Entry
from tests.support.clusters.default_cluster import (
    ALIAS,
    EDGE,
    PRIMARY,
    SECONDARY,
    SERVICE,
    DefaultCluster,
    Site,
)
from tests.support.hosts.private_network import enter_private_network

APPLICATIONS = {
    "git": git.APPLICATION,
    "s3": s3.APPLICATION,
    "django": django_form.APPLICATION,
    "etcd": etcd.APPLICATION,
    "browser": browser.APPLICATION,
}
ENTRIES = {"region": (PRIMARY, ALIAS), "auto": (EDGE, SERVICE), "proxy": (EDGE, SERVICE)}
_CLONE_NEWNS = 0x20000


def use_own_hosts_file(site: Site) -> None:
    """In a mount namespace, so that other programs keep theirs."""
    if ctypes.CDLL(None).unshare(_CLONE_NEWNS) != 0:
        sys.exit("make -C tests/lab apps needs root")
    hosts = site.folder / "hosts"
    lines = [
        "127.0.0.1 localhost",
        f"{site.addresses.host(1)} balancer.example.com",  # MariaDB blocks only hosts with a name
        *(f"{site.hosts[node]} {name}" for node, name in set(ENTRIES.values())),
    ]
    hosts.write_text("\n".join(lines) + "\n")
    subprocess.run(["mount", "--make-rprivate", "/"], check=True)
    subprocess.run(["mount", "--bind", hosts, "/etc/hosts"], check=True)


def describe(error: Exception) -> list[str]:
    """The error, and the last line of these tests that has led to it."""
    frames = [
        frame
        for frame in traceback.extract_tb(error.__traceback__)
        if "/tests/lab/interop/apps/" in frame.filename
    ]
    where = f"{Path(frames[-1].filename).name}:{frames[-1].lineno}"
    return f"{where}: {type(error).__name__}: {error}".strip().splitlines()


def check_entry(
    name: str, application: Application, site: Site, cluster: DefaultCluster, where: str
) -> list[bool]:
    """Prints a line for each check; returns whether each has passed."""
    node, host = ENTRIES[where]
    url = f"https://{host}:{cluster.listeners[node].https}"
    passed = []
    for title, check in application.checks.items():
        started_s = time.monotonic()
        failures = []
        try:
            check(Entry(url, site.authority.file, site.new_folder(f"{name}-client")))
        except (AssertionError, OSError, subprocess.TimeoutExpired) as error:
            failures = describe(error)
        failures += cluster.faults(cluster.new_log_lines())
        verdict = "FAILED" if failures else "ok"
        print(f"{name:9}{where:8}{title:50}{time.monotonic() - started_s:5.1f} s  {verdict}")
        print("".join(f"    {line}\n" for line in failures), end="", flush=True)
        passed.append(not failures)
    return passed


def check_application(name: str, application: Application, site: Site) -> list[bool]:
    passed = []
    with application.server(site, site.new_folder(name)) as port:
        pool = site.pool([port], **application.pool)
        for mode, entries in {"auto": ("region", "auto"), "proxy": ("proxy",)}.items():
            cluster = DefaultCluster(site, {PRIMARY: pool, SECONDARY: pool}, mode=mode)
            with cluster.running():
                for where in entries:
                    passed += check_entry(name, application, site, cluster, where)
    return passed


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    names = [*APPLICATIONS, *databases.RECIPES]
    parser.add_argument("--only", nargs="+", choices=names, default=names)
    options = parser.parse_args()
    for variable in [name for name in os.environ if name.lower().endswith("_proxy")]:
        del os.environ[variable]
    site = Site(Path(tempfile.mkdtemp(prefix="gslb-apps-")), enter_private_network())
    use_own_hosts_file(site)
    passed = []
    for name in options.only:
        try:
            if name in APPLICATIONS:
                passed += check_application(name, APPLICATIONS[name], site)
            else:
                databases.RECIPES[name](site, site.new_folder(name))
                print(
                    f"{name}: a switchover with the recipe of docs/reference/tcp.md  ok", flush=True
                )
                passed.append(True)
        except (AssertionError, OSError) as error:
            print(f"{name}: FAILED", *describe(error), sep="\n    ")
            passed.append(False)
    print(f"\n{passed.count(False)} of {len(passed)} checks failed")
    if all(passed):
        shutil.rmtree(site.folder)
    else:
        print(f"logs: {site.folder}")
    return int(not all(passed))


if __name__ == "__main__":
    with exit_on_signals():
        sys.exit(main())
