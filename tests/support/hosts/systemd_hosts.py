"""Hosts of a `Network` that run a real systemd, with this checkout mounted as the gslb in /opt/gslb.

Each is a container. Its root is an overlay of this machine's, so it can change any file, and nothing remains. It boots
only the journal and the units that were enabled on it. `ssh` and `scp` for these hosts are small scripts, and the user
there is root.

With a memory limit, each is like a small VM: it has one core, and no swap. A cached page counts for the control group
that has read it first, so such a host has its own copies of Python and Redis, and a real disk instead of a tmpfs.
"""

import compileall
import contextlib
import os
import re
import shlex
import shutil
import subprocess
import sys
import sysconfig
from collections.abc import Iterable
from pathlib import Path
from typing import Self

from tests.support.clusters.sandbox import ROOT, until
from tests.support.geo.small_geo import small_geo
from tests.support.hosts.memory_cgroup import MemoryCgroup
from tests.support.hosts.network import Network
from tests.support.needs import own_cgroup

BOOT_S = 30.0
PACKAGES = "packages"
HOME = "/srv/operator"
DISKS_BYTES = 4 << 30  # of all small hosts together

# Runs in the new namespaces. The units hide home directories and /tmp, so Python and gslb are mounted below /opt.
_BOOT = r"""
set -eu
cd "$LAYERS"
[ -d upper ] || { mkdir upper; [ -z "$OWN_FILES" ] || tar -cP $OWN_FILES | tar -xC upper; }
mkdir -p work root
mount -t overlay overlay -o lowerdir=/,upperdir=upper,workdir=work root
cd root
share() { mkdir -p "$2"; mount --bind -o ro "$1" "$2"; }

mount -t proc proc proc
mount --bind -o ro proc/sys proc/sys
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
if [ -n "$OWN_FILES" ]; then  # a small host, whose nodes look for their limit here
    mkdir sys/fs/cgroup/memory
    mount -t cgroup -o memory cgroup sys/fs/cgroup/memory
    mount -o remount,bind,ro sys/fs/cgroup/memory
fi
for name in dev run tmp; do mount -t tmpfs -o mode=755 tmpfs $name; done
chmod 1777 tmp
mkdir -p ../opt
mount --bind ../opt opt
for name in null zero full random urandom tty; do cp -a /dev/$name dev/; done
mkdir dev/pts dev/shm
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
mount -t tmpfs tmpfs dev/shm
ln -s pts/ptmx dev/ptmx
ln -s /proc/self/fd dev/fd
for name in system-generators system/sysinit.target.wants system/multi-user.target.wants \
    system/sockets.target.wants system/timers.target.wants system/local-fs.target.wants system/getty.target.wants; do
    [ ! -d usr/lib/systemd/$name ] || mount -t tmpfs tmpfs usr/lib/systemd/$name
done
prefix=/usr
[ "$PYTHON_PREFIX" = /usr ] || { prefix=/opt/python; share "$PYTHON_PREFIX" opt/python; }
if [ ! -d ".$HOME" ]; then  # the first boot
    rm -rf etc/systemd etc/gslb etc/resolv.conf etc/hostname etc/machine-id var/log/journal
    mkdir -p etc/systemd/system/sysinit.target.wants ".$HOME"
    ln -s /usr/lib/systemd/system/systemd-journald.service etc/systemd/system/sysinit.target.wants/
    ln -s /usr/lib/systemd/system/systemd-journal-flush.service etc/systemd/system/sysinit.target.wants/
    tr -d - < /proc/sys/kernel/random/uuid > etc/machine-id
    echo "$NAME" > etc/hostname
    printf '#!/bin/sh\nexec "$@"\n' > usr/local/bin/sudo
    chmod 755 usr/local/bin/sudo

    # The result of deploy/install, which would take half a minute.
    venv=opt/gslb/versions/checkout
    mkdir -p $venv/bin $venv/lib/$PYTHON/site-packages
    echo "home = $prefix/bin" > $venv/pyvenv.cfg
    printf '/opt/source\n/opt/packages\n' > $venv/lib/$PYTHON/site-packages/gslb.pth
    ln -s $prefix/bin/$PYTHON $venv/bin/python3
    printf '#!/%s/bin/python3\nfrom gslb.cli.main import main\nmain()\n' $venv > $venv/bin/gslb
    chmod 755 $venv/bin/gslb
    install "$UNINSTALL" $venv/bin/gslb-uninstall
    ln -s /$venv/bin opt/gslb/bin
    ln -sf /opt/gslb/bin/gslb /opt/gslb/bin/gslb-uninstall usr/local/bin
    install -D -m 644 -t usr/local/lib/systemd/system "$SOURCE"/deploy/systemd/*
fi
printf '[Manager]\nDefaultEnvironment=SSL_CERT_FILE=/opt/trusted.pem LD_LIBRARY_PATH=/opt/python/lib\n' \
    > etc/systemd/system.conf
printf '[Journal]\nStorage=persistent\nReadKMsg=no\nAudit=no\n' > etc/systemd/journald.conf
cat /etc/resolv.conf > etc/resolv.conf
install -m 644 "$TRUSTED" opt/trusted.pem

share "$SOURCE/gslb" opt/source/gslb
install -p -D -m 644 "$GEO" opt/source/data/gslb-geo.mmdb
share "$PACKAGES" opt/packages

pivot_root . mnt
umount --lazy /mnt
mount --make-rshared /
exec env -i container=gslb-test /lib/systemd/systemd --unit=multi-user.target
"""
_SSH = f"""#!/bin/sh
[ "$1" != -t ] || shift
pid=$(cat "$(dirname "$0")/$1.pid") || exit 255
. "$(dirname "$0")/$1.limits"
shift
exec nsenter --target "$pid" --all env -i HOME={HOME} PATH=/opt/python/bin:/usr/local/bin:/usr/sbin:/usr/bin \\
    LD_LIBRARY_PATH=/opt/python/lib sh -c "cd && $*"
"""
_SCP = f"""#!/bin/sh
pid=$(cat "$(dirname "$0")/${{3%:}}.pid") || exit 255
exec cp "$1" "$2" "/proc/$pid/root{HOME}"
"""


class SystemdHosts:
    """`with SystemdHosts(network, ["edge-1"], trusted) as hosts: hosts.ssh("edge-1", "systemctl status")`

    `programs` is a folder for PATH with `ssh [-t] ADDRESS COMMAND` and `scp -r FOLDER ADDRESS:`.
    """

    def __init__(
        self,
        network: Network,
        names: Iterable[str],
        trusted: Path,
        source: Path = ROOT,
        memory_bytes: int | None = None,
    ) -> None:
        """`trusted`: a PEM file of the certificate authorities that the services trust.

        `source` may be another checkout, with its packages in the folder PACKAGES.
        """
        self._source = source
        self._packages = sysconfig.get_path("purelib") if source == ROOT else source / PACKAGES
        self._network = network
        self._names = tuple(names)
        self._trusted = trusted
        self._cgroup = own_cgroup() / network.namespace("hosts")
        self._stack = contextlib.ExitStack()
        self._disks = network.folder / "disks"
        self._running: dict[str, subprocess.Popen[bytes]] = {}
        self.programs = network.folder / "programs"
        self.memory_cgroups = {
            name: MemoryCgroup(network.namespace(name), memory_bytes)
            for name in self._names
            if memory_bytes is not None
        }

    def __enter__(self) -> Self:
        compileall.compile_dir(self._source / "gslb", quiet=2)  # the hosts can't write there
        self.programs.mkdir()
        for name, text in {"ssh": _SSH, "scp": _SCP}.items():
            (self.programs / name).write_text(text)
            (self.programs / name).chmod(0o755)
        with contextlib.ExitStack() as stack:
            self._disks.mkdir()
            self._mount_disks()
            stack.callback(subprocess.run, ["umount", "--lazy", self._disks], check=True)
            self._cgroup.mkdir()
            stack.callback(self._cgroup.rmdir)
            for name in self._names:
                self._set_limits(name, stack)
                stack.callback(self.power_off, name)
                self.power_on(name)
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    def _mount_disks(self) -> None:
        """The upper layer of an overlay can't be on the file system of its lower layer."""
        if not self.memory_cgroups:
            subprocess.run(["mount", "-t", "tmpfs", "tmpfs", self._disks], check=True)
            return
        # With direct I/O, a page that a host has lost comes from the disk, not from this machine's cache.
        script = f"""truncate -s {DISKS_BYTES} disks.img && mkfs.ext4 -q disks.img && mount -o loop disks.img disks &&
            losetup --direct-io=on "$(findmnt -no SOURCE disks)" """
        subprocess.run(["sh", "-c", script], cwd=self._disks.parent, check=True)

    def _set_limits(self, name: str, stack: contextlib.ExitStack) -> None:
        """Writes the script with which the boot and each command put themselves under the limits of a host."""
        script = ""
        if cgroup := self.memory_cgroups.get(name):
            cgroup.create()
            stack.callback(cgroup.remove)
            cores = sorted(os.sched_getaffinity(0))
            core = cores[self._names.index(name) % len(cores)]
            # The caller may run under `ip netns exec`, which hides the cgroups.
            join = f'nsenter --target {os.getpid()} --mount sh -c "echo $$ > {cgroup.folder}/cgroup.procs"'
            script = f"{join} && taskset -pc {core} $$ > /dev/null || exit 255"
        self._limits_file(name).write_text(script)

    def ssh(self, name: str, command: str) -> subprocess.CompletedProcess[str]:
        arguments = [self.programs / "ssh", self._network.addresses[name], command]
        return subprocess.run(arguments, capture_output=True, text=True, check=False)

    def power_off(self, name: str) -> None:
        """Kills all processes of a host. Its files remain, and its journal is copied to `name`.log."""
        self._pid_file(name).unlink(missing_ok=True)
        if process := self._running.pop(name, None):
            process.kill()
            process.wait()
            journal = self._disks / name / "upper/var/log/journal"
            command = ["journalctl", "--output=short-precise", f"--directory={journal}"]
            if journal.exists():  # otherwise the log tells why the host didn't boot
                with (self._network.folder / f"{name}.log").open("wb") as log:
                    subprocess.run(command, stdout=log, stderr=log, check=False)
        if (self._cgroup / name).exists():
            _remove_cgroup(self._cgroup / name)

    def power_on(self, name: str) -> None:
        """Boots a host from its disk."""
        layers = self._disks / name
        layers.mkdir(exist_ok=True)
        (self._cgroup / name).mkdir()
        environment = {
            "NAME": name,
            "HOME": HOME,
            "LAYERS": str(layers),
            "TRUSTED": str(self._trusted),
            "SOURCE": str(self._source),
            "UNINSTALL": str(ROOT / "deploy/uninstall"),
            "GEO": str(small_geo()),
            "OWN_FILES": " ".join(_program_files()) if self.memory_cgroups else "",
            "PACKAGES": str(self._packages),
            "PYTHON_PREFIX": sys.base_prefix,
            "PYTHON": f"python{sysconfig.get_python_version()}",
        }
        # `ip netns exec` hides the cgroups, so the process joins its own before. The host dies with the test.
        join = f'echo $$ > {shlex.quote(str(self._cgroup / name))}/cgroup.procs && exec "$@"'
        join = f". {shlex.quote(str(self._limits_file(name)))} && {join}"
        command = ["sh", "-c", join, "sh", "setpriv", "--pdeathsig", "KILL"]
        command += ["ip", "netns", "exec", self._network.namespace(name)]
        command += ["unshare", "--mount", "--pid", "--uts", "--ipc", "--cgroup", "--kill-child"]
        with (self._network.folder / f"{name}.log").open("wb") as log:
            self._running[name] = subprocess.Popen(
                [*command, "sh", "-c", _BOOT],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=os.environ | environment,
                start_new_session=True,
                umask=0o022,
            )
        until(lambda: self._has_booted(name), BOOT_S, f"{name} has booted")

    def is_running(self, name: str) -> bool:
        """False also after `systemctl reboot`, which only ends a container."""
        return name in self._running and self._running[name].poll() is None

    def erase(self, name: str) -> None:
        """Gives a host that is off a new disk. Its journal remains as `name`.erased.log."""
        log = self._network.folder / f"{name}.log"
        log.rename(log.with_suffix(".erased.log"))
        shutil.rmtree(self._disks / name)

    def _pid_file(self, name: str) -> Path:
        return self.programs / f"{self._network.addresses[name]}.pid"

    def _limits_file(self, name: str) -> Path:
        return self._pid_file(name).with_suffix(".limits")

    def _has_booted(self, name: str) -> bool:
        """Commands enter the namespaces of systemd, which it has once it is in this cgroup."""
        for pid in (self._cgroup / name / "init.scope/cgroup.procs").read_text().split():
            if pid != "0" and Path("/proc", pid, "comm").read_text() == "systemd\n":
                self._pid_file(name).write_text(pid)
                return self.ssh(name, "systemctl is-active multi-user.target").returncode == 0
        return False


def _program_files() -> set[str]:
    """Python with its standard library, Redis, and the libraries that they load."""
    library = Path(sysconfig.get_path("stdlib"))
    programs = [sys.executable, shutil.which("redis-server"), *library.glob("lib-dynload/*.so")]
    loaded = subprocess.run(["ldd", *programs], capture_output=True, text=True, check=True).stdout
    return set(map(os.path.realpath, (library, *programs[:2], *re.findall(r"=> (/\S+)", loaded))))


def _remove_cgroup(cgroup: Path) -> None:
    events = cgroup / "cgroup.events"
    until(lambda: "populated 0" in events.read_text(), BOOT_S, f"{cgroup.name} has stopped")
    for folder, _, _ in os.walk(cgroup, topdown=False):
        Path(folder).rmdir()
