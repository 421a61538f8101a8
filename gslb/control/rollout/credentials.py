"""Keeps the credentials of a running node current, whatever becomes of its revisions.

config/files/revocations.py has the rules.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from dataclasses import replace

from gslb.config.files import revocations
from gslb.config.files.bundle import manifest_of
from gslb.config.files.revisions import Revisions
from gslb.config.files.texts import Revision
from gslb.config.schema.config import Config
from gslb.control.plans.component import Plans
from gslb.control.rollout.models import TEXT_MAX
from gslb.control.rollout.source import ConfigSource
from gslb.errors import ConfigError
from gslb.model.findings import ConfigFinding, accept_option
from gslb.model.problems import Problem


class CredentialKeeper:
    """The part of the rollout that concerns credentials. Its caller holds the lock of reloads.

    Args:
        plans: Has the active configuration and the ledger.
        source: Has the newest bundle and the deploy keys.
        with_restart: Returns the revisions with a restart due, if a configuration needs one.

    Attributes:
        unread: Why the last reload couldn't read the secrets of the active revision; "" if it could.
    """

    def __init__(
        self, plans: Plans, source: ConfigSource, with_restart: Callable[[Config], Revisions]
    ) -> None:
        self._plans = plans
        self._file = plans.ledger_file
        self._source = source
        self._with_restart = with_restart
        self._enforced: tuple[str, ...] = ()
        self.unread = ""

    def findings(self, config: Config, revision: Revision) -> list[ConfigFinding]:
        """Return what a reload would restore. What a rollback has left doesn't block its secrets."""
        is_active = revision.version == self._plans.revisions.active.version
        known = self._plans.config.withheld if is_active else ()
        return revocations.restore_findings(name for name in config.withheld if name not in known)

    def receive(self, config: Config, revision: Revision) -> None:
        """Admit a bundle before its checks, so that all nodes agree even if some refuse it.

        The operator has seen its preview. Files may be half edited, so they must pass first.
        """
        if revision.manifest and not config.withheld:
            self.admit(config, revision)

    def admit(self, config: Config, revision: Revision) -> None:
        """Revoke what a revision lacks."""
        self.unread = ""
        ledger = self._file.ledger
        uses_files = not self._plans.revisions.active.manifest
        if uses_files and revision.manifest and manifest_of(revision.manifest).replaces:
            # This host joins a cluster that has had bundles before, so its files may be the newer.
            ledger = replace(ledger, in_use=())
        self._file.save(revocations.stepped_forward(ledger, config))

    async def read_secrets(self, accepted: Collection[str]) -> None:
        """Give the active revision the secrets on the disk, after a reload was refused."""
        try:
            config, _ = await self._plans.read(self._plans.revisions.active, accepted)
        except ConfigError as error:
            self.unread = error.summary[:TEXT_MAX]
            return
        self.unread = ""
        # Only the secrets may change. The start may have kept a zone signed: see `keep_signed`.
        running = self._plans.config.zones
        zones = {
            name: zone.model_copy(update={"dnssec": running[name].dnssec})
            for name, zone in config.zones.items()
        }
        await self._use(config.model_copy(update={"zones": zones}))

    async def enforce(self, *, is_pending: bool) -> None:
        """Take from the active revision what a newer one has revoked, although that isn't in use.

        It may have been refused, or rolled back before this node saw it.
        """
        ledger = self._file.ledger
        manifest = self._source.manifest
        if manifest is not None and manifest.version != ledger.bundle:
            ledger = revocations.revoking(ledger, revocations.public(manifest.revoked))
            ledger = replace(ledger, bundle=manifest.version)
            self._file.save(ledger)
        if not is_pending and ledger.revoked != self._enforced:
            await self._use(revocations.without_revoked(self._plans.config, ledger))
            self._enforced = ledger.revoked

    async def _use(self, config: Config) -> None:
        plans = self._plans
        if config is plans.config or config == plans.config:
            return
        is_serving = plans.revisions.phase == "serving"
        await plans.apply(config, self._with_restart(config) if is_serving else plans.revisions)

    def problems(self) -> Iterator[Problem]:
        withheld = [*self._plans.config.withheld]
        if self._source.has_revoked_key:
            withheld.append(revocations.DEPLOY_KEY)
        if withheld:
            option = accept_option(revocations.restore_findings(withheld))
            text = (
                f"revoked credentials are ignored at {{nodes}}: {', '.join(withheld)}; run `gslb "
                "hosts install` and `gslb apply` with the current files, or restore those that you "
                "want with "
                f"`{option}`"
            )
            yield Problem("config_refused", "revoked credentials", text)
