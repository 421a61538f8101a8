"""Loads the certificates that the Plan names, and reloads them when their files change.

Workers never read these files. Control loads them, and sends the keys to the workers.

A new certificate is refused if it is incomplete or doesn't match its key. It is also refused if it
is worse than the previous one: if it has expired while the previous one hasn't, or if it lacks a
name that clients use. The previous certificate then stays in use, and the log, an alert and
`/status` show the error.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TypeVar

from gslb.common.events import emit
from gslb.common.file_stamp import FileStamp, file_stamp
from gslb.config.compile.certificate_names import automatic_regions
from gslb.control.certificates.changes import covered, https_hosts
from gslb.control.certificates.models import CertificateFile, CertificatesStatus
from gslb.control.certificates.problems import DAY_S, CertificateUse, expiring_certificates
from gslb.control.health.probes import Probes
from gslb.control.plans.component import Plans
from gslb.errors import TlsError
from gslb.health.probing.runner import name_of as target_name
from gslb.http.tls.material import CertificateInfo, CertifiedKey, TlsSecrets
from gslb.model import KeyPair, Plan
from gslb.model.problems import Problem, Subject
from gslb.runtime.component import Component, NodeSnapshot

CHECK_INTERVAL_S = 2.0
EXPIRES_SOON_S = 14 * DAY_S
NAMES_SHOWN_MAX = 5

K = TypeVar("K", KeyPair, str)  # a certificate with its key, or the path of a CA file
V = TypeVar("V")

log = logging.getLogger("gslb.control")


class CertificateWatcher(Component):
    """Watches the certificate, key and CA files of one node, and distributes their contents.

    Args:
        node: The name of the node.
        plans: Provides the configuration that names the files.
        receivers: Callbacks that are called with `keys` after every change.
        probes: The node's health checks. The certificates that their targets present are checked
            for expiry, too.

    Attributes:
        keys: The certificates, keys and CAs that are currently in use.
        errors: Why files can't be used, by key pair or by the path of a CA file.
    """

    def __init__(
        self,
        node: str,
        plans: Plans,
        receivers: Sequence[Callable[[TlsSecrets], None]],
        probes: Sequence[Probes],
    ) -> None:
        self._node = node
        self._plans = plans
        self._receivers = receivers
        self._probes = probes
        self.keys = TlsSecrets()
        self.errors: dict[KeyPair | str, str] = {}

        # The listeners and pools that use each key pair.
        self._users: dict[KeyPair, list[str]] = {}
        # The host names that clients use.
        self._hosts: frozenset[str] = frozenset()
        self._ca_paths: set[str] = set()
        self._unreported_regions: frozenset[str] = frozenset()

        # The stamps of the files when they were last read, to detect changes.
        self._file_stamps: dict[KeyPair | str, tuple[FileStamp | None, ...]] = {}

    async def run(self) -> None:
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            if self._users:
                await asyncio.to_thread(_read_ahead, tuple(self._users))
            self._reload_changed()

    def configure(self, plan: Plan) -> None:
        """Load the files that the Plan names."""
        self._hosts = https_hosts(plan)
        # Automatic certificates may last only days, and have their own thresholds. Those of download mirrors
        # are not ours to renew, and their checks fail once they have expired.
        config = self._plans.config
        self._unreported_regions = config.mirrors.union(automatic_regions(config))

        self._find_files(plan)

        # Forget the files that the Plan no longer names.
        wanted: set[KeyPair | str] = {*self._users, *self._ca_paths}
        self._file_stamps = {
            key: stamp for key, stamp in self._file_stamps.items() if key in wanted
        }
        self.errors = {key: error for key, error in self.errors.items() if key in wanted}

        # The previous keys stay until the next check. Workers need them until they have the Plan,
        # and a listener that changes to `certificates: auto` takes them over.
        self._reload_changed(keep_unused=True)

    def _find_files(self, plan: Plan) -> None:
        """Collect the key pairs with their users, and the CA files."""
        config = self._plans.config
        users: dict[KeyPair, list[str]] = {}
        authorities: list[str | None] = [config.probe.ca]

        checks = [region.check for region in config.regions.values()]
        checks += [service.check for service in config.services.values()]
        authorities += [check.ca for check in checks if check is not None]

        listeners = [(listener.address, listener.tls) for listener in plan.listeners]
        for user, tls in (*listeners, ("the admin address", config.admin.tls)):
            if tls is not None:
                for pair in tls.pairs:
                    users.setdefault(pair, []).append(user)
                authorities.append(tls.client_ca)

        pools = plan.balancer.pools if plan.balancer is not None else {}
        for pool in pools.values():
            for pair in {one.pair for one in pool.configured_tls if one.pair is not None}:
                users.setdefault(pair, []).append(f"pool {pool.name}")
            authorities += [one.ca for one in pool.configured_tls]

        self._users = users
        self._ca_paths = {path for path in authorities if path}

    def _reload_changed(self, *, keep_unused: bool = False) -> None:
        """Load the files that have changed, and pass new keys to the receivers."""
        # Return before the import, which would cost a node without TLS 17 MB of memory.
        if not self._users and not self._ca_paths and self.keys == TlsSecrets():
            return

        from gslb.http.tls.loader import read_authorities  # noqa: PLC0415 - 17 MB that others do not need

        pairs = {pair: key for pair, key in self.keys.pairs.items() if pair in self._users}
        authorities = {
            path: pem for path, pem in self.keys.authorities.items() if path in self._ca_paths
        }

        now = time.time()
        for pair in self._users:
            files = (pair.certificate, pair.key, pair.passphrase_file)
            self._reload_if_changed(pairs, pair, files, partial(self._read_pair, pairs, now))
        for path in self._ca_paths:
            self._reload_if_changed(authorities, path, (path,), read_authorities)

        if keep_unused:
            pairs = {**self.keys.pairs, **pairs}
        if pairs != self.keys.pairs or authorities != self.keys.authorities:
            # Read the refused files again at the next check. A certificate that has just been
            # loaded may cover the names that they lack.
            for refused in self.errors:
                self._file_stamps.pop(refused, None)

        self._distribute(replace(self.keys, pairs=pairs, authorities=authorities))

    def set_automatic(self, certificates: tuple[CertifiedKey, ...]) -> None:
        """Set the certificates of the listeners with `certificates: auto`."""
        self._distribute(replace(self.keys, automatic=certificates))

    def _distribute(self, keys: TlsSecrets) -> None:
        """Pass the keys to the receivers if they have changed, or if a certificate has expired."""
        now = time.time()
        infos = (key.facts for key in (*keys.pairs.values(), *keys.automatic))
        keys = replace(keys, expired=frozenset(info for info in infos if info.expires <= now))
        if keys != self.keys:
            self.keys = keys
            for receive in self._receivers:
                receive(keys)

    def _read_pair(
        self, pairs: Mapping[KeyPair, CertifiedKey], now: float, pair: KeyPair
    ) -> CertifiedKey:
        """Read the files of `pair`.

        Raises:
            TlsError: They are invalid, or worse for HTTPS clients than their entry in `pairs`.
        """
        from gslb.http.tls.certificates import expired  # noqa: PLC0415 - 17 MB that others do not need
        from gslb.http.tls.loader import read_pair  # noqa: PLC0415 - the same

        new = read_pair(pair)
        old = pairs.get(pair)
        if old is None:
            return new

        # Never replace a valid certificate with an expired one.
        error = expired(new.facts, now)
        if error is not None and expired(old.facts, now) is None:
            raise TlsError(f"{pair.certificate} {error}", error.remedy)

        # A certificate may drop a name only if clients don't use it, or another one covers it.
        if set(old.facts.names) <= set(new.facts.names):
            return new
        others = [key.facts for other, key in pairs.items() if other != pair]
        uncovered_hosts = covered(self._hosts, [old.facts]) - covered(
            self._hosts, [new.facts, *others]
        )
        if uncovered_hosts:
            names = ", ".join(sorted(uncovered_hosts)[:NAMES_SHOWN_MAX])
            text = f"{pair.certificate} is no longer valid for {names}"
            raise TlsError(text, "reissue it with all names")
        return new

    def _reload_if_changed(
        self, loaded: dict[K, V], key: K, files: tuple[str, ...], read: Callable[[K], V]
    ) -> None:
        """Set `loaded[key]` to `read(key)` if `files` have changed, unless it raises TlsError."""
        stamp = tuple(file_stamp(path) for path in files)
        if self._file_stamps.get(key) == stamp:
            return

        self._file_stamps[key] = stamp

        previous = loaded.get(key)
        name = key if isinstance(key, str) else key.certificate
        try:
            loaded[key] = read(key)
        except TlsError as error:
            self.errors[key] = f"{error} ({error.remedy})"
            if previous is None:
                text = f"{self.errors[key]}; there is no previous one to use"
            else:
                text = f"{self.errors[key]}; the previous one stays in use"
            emit(log, "certificate", name, "refused", text, level=logging.ERROR)
            return

        # The first load of a file isn't an event. A recovery or a change of its contents is.
        had_error = self.errors.pop(key, None) is not None
        if had_error or previous not in (None, loaded[key]):
            emit(log, "certificate", name, "applied", f"{name} was reloaded", level=logging.INFO)

    # Status and metrics

    def _certificate_uses(self) -> Iterator[tuple[str, str, CertificateInfo]]:
        """Yield the user, the name and the contents of a certificate, for each of its uses."""
        for pair, users in self._users.items():
            key = self.keys.pairs.get(pair)
            if key is not None:
                for user in users:
                    yield user, _metric_name(pair, key), key.facts

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        for error in self.errors.values():
            headline = f"{self._node} can't use new certificate files"
            yield Problem("certificate_renewal", Subject(node=self._node), headline, (error,))

        now = time.time()
        uses = [
            CertificateUse(user, info.expires - now, info.label)
            for user, _, info in self._certificate_uses()
        ]
        for probes in self._probes:
            for target, left_s, label in probes.certificates():
                parts = target if isinstance(target, tuple) else (target,)
                if self._unreported_regions.isdisjoint(parts):
                    uses.append(CertificateUse(target_name(target), left_s, label))
        yield from expiring_certificates(uses, snapshot.rules.certificate_renewal.days)

    def gauge(self, put: Callable[..., None]) -> None:
        metric = "gslb_tls_certificate_expiry_seconds"
        # An RSA and an ECDSA certificate have the same labels. The one that expires first counts.
        expiries: dict[tuple[str, str], float] = {}
        for user, name, info in self._certificate_uses():
            expiries[user, name] = min(info.expires, expiries.get((user, name), info.expires))
        for (user, name), expires in expiries.items():
            put(metric, expires, listener=user, certificate=name)

    def describe(self) -> CertificatesStatus:
        now = time.time()
        files = [self._describe_pair(pair, now) for pair in self._users]
        files += [
            CertificateFile(certificate=path, problem=self.errors[path])
            for path in sorted(self._ca_paths)
            if path in self.errors
        ]
        return CertificatesStatus(files)

    def _describe_pair(self, pair: KeyPair, now: float) -> CertificateFile:
        problem = self.errors.get(pair, "")
        key = self.keys.pairs.get(pair)
        if key is not None and not problem and key.facts.expires - now < EXPIRES_SOON_S:
            problem = f"{_describe_expiry(key.facts.expires - now)}: renew it"
        return CertificateFile(certificate=pair.certificate, problem=problem)


def _read_ahead(pairs: Iterable[KeyPair]) -> None:
    """Fill the loader's cache from a thread, so that the event loop never waits for many files."""
    from gslb.http.tls.loader import read_pair  # noqa: PLC0415 - 17 MB that others do not need

    for pair in pairs:
        # Errors are reported later, by `_reload_if_changed`.
        with contextlib.suppress(TlsError):
            read_pair(pair)


def _metric_name(pair: KeyPair, key: CertifiedKey) -> str:
    """Return the first host name in a certificate, or else the name of its file."""
    return key.facts.names[0] if key.facts.names else Path(pair.certificate).name


def _describe_expiry(left_s: float) -> str:
    return f"expires in {int(left_s // DAY_S)} days" if left_s > 0 else "has expired"
