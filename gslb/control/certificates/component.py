"""Loads the certificates that the Plan names, and reloads them when their files change.

Workers never read these files. Control loads them, and sends the keys to the workers.

A file that is provably broken never replaces a working one: it is unreadable, or worse than the
previous one (http/tls/renewal.py), or it lacks a name that clients use, or the key usage that its
listener or pool needs. The previous one then stays in use until it expires, and the log, an alert and
`/status` show the error. The next control process inherits it, also across a restart in place.

A listener's `client_ca` grants access, so once it has a certificate block in any state, only its
readable CAs count, even if there are none.
"""

import asyncio
import contextlib
import logging
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from gslb.common.events import emit
from gslb.common.file_stamp import FileStamp, file_stamp
from gslb.config.compile.certificate_names import automatic_regions
from gslb.control.certificates.changes import covered, https_hosts, key_pairs
from gslb.control.certificates.models import CertificateFile, CertificatesStatus
from gslb.control.certificates.outbound import OutboundWatcher
from gslb.control.certificates.problems import (
    CertificateUse,
    describe_expiry,
    expires_soon,
    expiring_certificates,
)
from gslb.control.health.probes import Probes
from gslb.control.plans.component import Plans
from gslb.errors import TlsError
from gslb.health.probing.runner import name_of as target_name
from gslb.http.tls.material import CertificateInfo, CertifiedKey, Purpose, TlsSecrets
from gslb.http.tls.pem import NoUsableBlock
from gslb.model import KeyPair, Plan
from gslb.model.problems import Problem, Subject
from gslb.runtime.component import Component, NodeSnapshot
lazy from gslb.http.tls.certificates import parse_pair, unsuitable
lazy from gslb.http.tls.loader import read_authorities, read_pair
lazy from gslb.http.tls.renewal import RenewalCheck, missing_issuer

CHECK_INTERVAL_S = 2.0
# A refused certificate may become usable without a change: by the time, or by its permissions.
RETRY_INTERVAL_S = 10.0
NAMES_SHOWN_MAX = 5

# The contents in use by the paths of their files: a chain, its key and the passphrase, or CAs.
# Other versions of gslb read this, too, so it has only built-in types.
FilesInUse = Mapping[tuple[str, ...], tuple[bytes, ...]]

log = logging.getLogger("gslb.control")


class CertificateWatcher(Component):
    """Watches the certificate, key and CA files of one node, and distributes their contents.

    Args:
        node: The name of the node.
        plans: Provides the configuration that names the files.
        receivers: Callbacks that are called with `keys` after every change.
        probes: The node's health checks. The certificates that their targets present are checked
            for expiry, too.
        inherited: The result of `files_in_use` in the previous control process.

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
        inherited: FilesInUse | None = None,
    ) -> None:
        self._node = node
        self._plans = plans
        self._receivers = receivers
        self._probes = probes
        self._inherited = inherited or {}
        self._outbound = OutboundWatcher()
        self.keys = TlsSecrets()
        self.errors: dict[KeyPair | str, str] = {}

        # The listeners and pools that use each key pair.
        self._users: dict[KeyPair, list[str]] = {}
        self._purposes: dict[KeyPair, set[Purpose]] = {}
        self._of_listeners: dict[KeyPair, bool] = {}  # see `key_pairs`
        # The host names and addresses that clients use.
        self._hosts: frozenset[str] = frozenset()
        self._ca_paths: set[str] = set()
        self._client_ca_paths: set[str] = set()
        self._unreported_regions: frozenset[str] = frozenset()

        # The stamps of the files when they were last read, to detect changes.
        self._file_stamps: dict[KeyPair | str, tuple[FileStamp | None, ...]] = {}
        # The files whose contents aren't in use. They are tried again, even without a change.
        self._refused: set[KeyPair | str] = set()
        self._retry_at = 0.0
        # The last certificate with a path to a known CA, if the one in use lacks its issuer.
        self._last_trusted: dict[KeyPair | str, CertifiedKey] = {}

    async def run(self) -> None:
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            if self._users:
                await asyncio.to_thread(_read_ahead, tuple(self._users))
            self._reload_changed()
            if self._outbound.files:
                await asyncio.to_thread(self._outbound.refresh)

    def configure(self, plan: Plan) -> None:
        """Load the files that the Plan names."""
        self._hosts = https_hosts(plan)
        self._of_listeners = key_pairs(plan.listeners)
        # Automatic certificates are reported by the nodes that have them. Those of download mirrors
        # are not ours to renew, and their checks fail once they have expired.
        config = self._plans.config
        self._unreported_regions = config.mirrors.union(automatic_regions(config))

        self._find_files(plan)
        self._outbound.configure(config, plan)

        # Forget the files that the Plan no longer names.
        wanted: set[KeyPair | str] = {*self._users, *self._ca_paths}
        self._file_stamps = {
            key: stamp for key, stamp in self._file_stamps.items() if key in wanted
        }
        self.errors = {key: error for key, error in self.errors.items() if key in wanted}
        self._refused &= wanted
        self._last_trusted = {key: old for key, old in self._last_trusted.items() if key in wanted}
        self._retry_at = 0.0

        # The previous keys stay until the next check. Workers need them until they have the Plan,
        # and a listener that changes to `certificates: auto` takes them over.
        self._reload_changed(keep_unused=True)
        self._inherited = {}

    def _find_files(self, plan: Plan) -> None:
        """Collect the key pairs with their users, and the CA files."""
        config = self._plans.config
        users: dict[KeyPair, list[str]] = {}
        authorities: list[str | None] = [config.probe.ca]

        checks = [region.check for region in config.regions.values()]
        checks += [service.check for service in config.services.values()]
        authorities += [check.ca for check in checks if check is not None]

        self._client_ca_paths = set()
        listeners = [(listener.address, listener.tls) for listener in plan.listeners]
        for user, tls in (*listeners, ("the admin address", config.admin.tls)):
            if tls is not None:
                for pair in tls.pairs:
                    users.setdefault(pair, []).append(user)
                authorities.append(tls.client_ca)
                self._client_ca_paths.add(tls.client_ca)

        self._purposes = {pair: {Purpose.SERVER} for pair in users}
        pools = plan.balancer.pools if plan.balancer is not None else {}
        for pool in pools.values():
            for pair in {one.pair for one in pool.configured_tls if one.pair is not None}:
                users.setdefault(pair, []).append(f"pool {pool.name}")
                self._purposes.setdefault(pair, set()).add(Purpose.CLIENT)
            authorities += [one.ca for one in pool.configured_tls]

        self._users = users
        self._ca_paths = {path for path in authorities if path}

    def _reload_changed(self, *, keep_unused: bool = False) -> None:
        """Load the files that have changed, and pass new keys to the receivers."""
        # Return before the first use of a lazy import, which costs a node without TLS 17 MB.
        if not self._users and not self._ca_paths and self.keys == TlsSecrets():
            return

        pairs = {pair: key for pair, key in self.keys.pairs.items() if pair in self._users}
        authorities = {
            path: pem for path, pem in self.keys.authorities.items() if path in self._ca_paths
        }

        self._inherit(pairs, authorities)

        for path in self._ca_paths:
            read = partial(self._read_authorities, self._file_stamps.get(path))
            self._reload_if_changed(authorities, path, (path,), read, retry=True)

        retry = time.monotonic() >= self._retry_at
        if retry:
            self._retry_at = time.monotonic() + RETRY_INTERVAL_S
        check = RenewalCheck(time.time(), authorities.get(self._plans.config.probe.ca))
        read_pair = partial(self._read_pair, pairs, check)
        for pair in self._users:
            self._reload_if_changed(pairs, pair, _paths(pair), read_pair, retry=retry)

        if keep_unused:
            pairs = {**self.keys.pairs, **pairs}
        if pairs != self.keys.pairs or authorities != self.keys.authorities:
            # A certificate that has just been loaded may cover the names that a refused one lacks.
            self._retry_at = 0.0

        self._distribute(replace(self.keys, pairs=pairs, authorities=authorities))

    def _inherit(self, pairs: dict[KeyPair, CertifiedKey], authorities: dict[str, bytes]) -> None:
        """Add what the previous control process used, if the files now have something else."""
        if not self._inherited:
            return
        for path in self._ca_paths:
            if contents := self._inherited.get((path,)):
                authorities[path] = contents[0]
        for pair in self._users:
            if contents := self._inherited.get(_paths(pair)):
                with contextlib.suppress(TlsError):
                    if read_pair(pair).certificate == contents[0]:
                        continue
                with contextlib.suppress(TlsError):
                    pairs[pair] = parse_pair(*contents).material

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
        self,
        pairs: Mapping[KeyPair, CertifiedKey],
        check: RenewalCheck,
        pair: KeyPair,
        old: CertifiedKey | None,
    ) -> tuple[CertifiedKey, TlsError | None]:
        """Return the certificate in the files of `pair`, and its defect if it is used despite one.

        Raises:
            TlsError: They are invalid, or worse for their users than `old`.
        """
        new = read_pair(pair)
        if old is None:
            return new, None
        error = check.lost_purpose(old, new, self._purposes[pair])
        if error := error or check.error(old, new) or self._lost_names(pairs, pair, new):
            error = TlsError(f"{pair.certificate} {error}", error.remedy)
            if check.is_valid(old):
                raise error
        trusted = self._last_trusted.pop(pair, old)
        if (
            error
            or Purpose.SERVER not in self._purposes[pair]
            or not check.loses_trust(trusted, new)
        ):
            return new, error
        if error := missing_issuer(new):
            self._last_trusted[pair] = trusted
            return new, TlsError(f"{pair.certificate} {error}", error.remedy)
        # A move to a private CA looks like this, so it is no problem.
        text = (
            f"{pair.certificate} is reloaded, and has no path to a CA that this node knows: "
            "if clients don't trust its issuer, use the full chain"
        )
        emit(log, "certificate", pair.certificate, "unverified", text)
        return new, None

    def _lost_names(
        self, pairs: Mapping[KeyPair, CertifiedKey], pair: KeyPair, new: CertifiedKey
    ) -> TlsError | None:
        """A certificate may drop a name only if clients don't use it, or another one covers it."""
        if pair not in self._of_listeners or set(pairs[pair].facts.names) <= set(new.facts.names):
            return None
        infos = {other: key.facts for other, key in pairs.items()}
        served = partial(covered, self._hosts, self._of_listeners)
        lost = served(infos) - served(infos | {pair: new.facts})
        if not lost:
            return None
        names = ", ".join(sorted(lost)[:NAMES_SHOWN_MAX])
        return TlsError(f"is no longer valid for {names}", "reissue it with all names")

    def _read_authorities(
        self, last_stamp: object, path: str, old: bytes | None
    ) -> tuple[bytes, TlsError | None]:
        """Return the CAs in a file, and its defect if it is used despite one. Raises TlsError."""
        # A file that has changed since the last check may still be being written.
        applies_removals = path in self._client_ca_paths and last_stamp == self._file_stamps[path]
        try:
            new = read_authorities(path)
        except NoUsableBlock as error:
            if applies_removals:
                return b"", error
            raise
        if new.defect is not None and old is not None and not applies_removals:
            raise new.defect.with_traceback(None)
        return new.pem, new.defect

    def _reload_if_changed[K: (KeyPair, str), V](
        self,
        loaded: dict[K, V],
        key: K,
        files: tuple[str, ...],
        read: Callable[[K, V | None], tuple[V, TlsError | None]],
        *,
        retry: bool,
    ) -> None:
        """Update `loaded[key]` if `files` have changed, or with `retry` if they had a problem."""
        stamp = tuple(file_stamp(path) for path in files)
        is_open = key in self._refused or key in self._last_trusted
        if self._file_stamps.get(key) == stamp and not (retry and is_open):
            return
        self._file_stamps[key] = stamp

        previous = loaded.get(key)
        try:
            loaded[key], defect = read(key, previous)
        except TlsError as error:
            outcome = "the previous one stays in use"
            if previous is None:
                outcome = "there is no previous one to use"
            self._report(key, error, outcome)
            self._refused.add(key)
            return

        self._refused.discard(key)
        if defect is not None:
            outcome = "it is in use, because the previous one has expired"
            if key in self._last_trusted:
                outcome = "it is in use, but many clients refuse it"
            elif isinstance(key, str):
                outcome = "only its readable certificates are trusted"
            self._report(key, defect, outcome)
        # The first load of a file isn't an event. A recovery or a change of its contents is.
        elif self.errors.pop(key, None) is not None or previous not in (None, loaded[key]):
            name = _file_of(key)
            emit(log, "certificate", name, "applied", f"{name} was reloaded", level=logging.INFO)

    def _report(self, key: KeyPair | str, error: TlsError, outcome: str) -> None:
        text = f"{error} ({error.remedy}); {outcome}"
        if self.errors.get(key) != text:
            emit(log, "certificate", _file_of(key), "refused", text, level=logging.ERROR)
        self.errors[key] = text

    # Status and metrics

    def _certificate_uses(self) -> Iterator[tuple[str, str, CertificateInfo]]:
        """Yield the user, the name and the contents of a certificate, for each of its uses."""
        for pair, users in self._users.items():
            key = self.keys.pairs.get(pair)
            if key is not None:
                for user in users:
                    yield user, _metric_name(pair, key), key.facts

    def _unsuitable(self, pair: KeyPair) -> str:
        """Return why the certificate in use isn't for its listener or pool; "" if it is."""
        return _misuse(pair, self.keys.pairs.get(pair), self._purposes[pair])

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        refused = [error for key, error in self.errors.items() if key in self._refused]
        for error in dict.fromkeys((*refused, *self._outbound.errors)):
            headline = f"{self._node} can't use new certificate files"
            yield Problem("certificate_renewal", Subject(node=self._node), headline, (error,))

        defects = [error for key, error in self.errors.items() if key not in self._refused]
        defects += map(self._unsuitable, self._users)
        defects += (
            _misuse(one.pair, one.material, {Purpose.CLIENT}) for one in self._outbound.files
        )
        if details := tuple(dict.fromkeys(filter(None, defects)))[:NAMES_SHOWN_MAX]:
            subject = Subject(node=self._node, aspect="files")
            headline = f"{self._node} uses faulty certificate files"
            yield Problem("certificate_renewal", subject, headline, details)

        now = time.time()
        uses = [
            CertificateUse(user, info.expires - now, info.lifetime_s, info.label)
            for user, _, info in self._certificate_uses()
        ]
        for probes in self._probes:
            for target, seen in probes.certificates():
                parts = target if isinstance(target, tuple) else (target,)
                if self._unreported_regions.isdisjoint(parts):
                    name = target_name(target)
                    uses.append(
                        CertificateUse(name, seen.expires_in_s, seen.lifetime_s, seen.label)
                    )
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
        problem = self.errors.get(pair) or self._unsuitable(pair)
        if not problem and (key := self.keys.pairs.get(pair)):
            left_s = key.facts.expires - now
            days = self._plans.config.alerts.rules.certificate_renewal.days
            if expires_soon(left_s, key.facts.lifetime_s, days):
                problem = f"{describe_expiry(left_s)}: renew it"
        return CertificateFile(certificate=pair.certificate, problem=problem)


def files_in_use(keys: TlsSecrets) -> FilesInUse:
    """Return what the next control process needs to go on with these keys."""
    files: dict[tuple[str, ...], tuple[bytes, ...]] = {
        (path,): (pem,) for path, pem in keys.authorities.items()
    }
    for pair, material in keys.pairs.items():
        files[_paths(pair)] = material.certificate, material.key, material.passphrase
    return files


def _paths(pair: KeyPair) -> tuple[str, ...]:
    return pair.certificate, pair.key, pair.passphrase_file


def _file_of(key: KeyPair | str) -> str:
    return key if isinstance(key, str) else key.certificate


def _read_ahead(pairs: Iterable[KeyPair]) -> None:
    """Fill the loader's cache from a thread, so that the event loop never waits for many files."""
    for pair in pairs:
        # Errors are reported later, by `_reload_if_changed`.
        with contextlib.suppress(TlsError):
            read_pair(pair)


def _metric_name(pair: KeyPair, key: CertifiedKey) -> str:
    """Return the first host name in a certificate, or else the name of its file."""
    return key.facts.names[0] if key.facts.names else Path(pair.certificate).name


def _misuse(pair: KeyPair | None, key: CertifiedKey | None, purposes: set[Purpose]) -> str:
    """Return why a loaded certificate isn't for these purposes; "" if it is."""
    if pair is None or key is None or not (error := unsuitable(key, purposes)):
        return ""
    return f"{pair.certificate} {error} ({error.remedy})"
