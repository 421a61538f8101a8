"""Fetches the files that a node uses, so that a command can compare them with others.

They may have secrets in them, so a token isn't enough. Only those get them who could also replace
them: the owner of a deploy key, and whoever may roll back the node on its own host.
"""

import contextlib
import os
from http import HTTPStatus
from pathlib import Path
from typing import Literal

from gslb.admin import client
from gslb.admin.access_file import AdminUrl
from gslb.admin.config_responses import ActiveConfig
from gslb.admin.operators import REVISION
from gslb.cli.preview import Files
from gslb.cli.rollout import UPLOAD_MAX_S
from gslb.config.files.bundle import OWN_FILES, Manifest, digest_of, manifest_of, serialized, sign
from gslb.config.files.deploy_keys import KEY_VARIABLE, PRIVATE_FILE, DeployKey
from gslb.config.files.texts import Revision
from gslb.control.rollout.bundles.models import BundlePreview
from gslb.control.rollout.models import RolloutOverview
from gslb.errors import GslbError


def deploy_key_path(directory: Path) -> Path:
    """Return where the deploy key for a configuration directory is expected."""
    return Path(os.environ.get(KEY_VARIABLE) or directory.resolve().parent / PRIVATE_FILE)


def uses_texts(view: RolloutOverview, packed: str) -> bool:
    """Return whether the public state of a node proves that it uses these compressed texts."""
    if digest := _digest_in_use(view):
        return digest == digest_of(packed)
    with contextlib.suppress(ValueError, AttributeError):
        return Revision.of(Revision(packed=packed).unpack()).version == view.own.version
    return False


def _digest_in_use(view: RolloutOverview) -> str:
    """Return that of the confirmed bundle if the node uses it, or else OWN_FILES."""
    with contextlib.suppress(ValueError):
        if (confirmed := manifest_of(view.confirmation)).version == view.own.version:
            return confirmed.digest
    return OWN_FILES


def files_by_key(url: AdminUrl, view: RolloutOverview, key: DeployKey, directory: Path) -> Files:
    """Return the files in use, by a signed preview of their own version. Raises `GslbError`."""
    manifest = Manifest(
        cluster=view.cluster,
        version=view.own.version,
        digest=_digest_in_use(view),
        is_rollback=True,
    )
    body = serialized(sign(manifest, key))
    preview = client.request(
        url,
        "/bundle",
        BundlePreview,
        method="POST",
        timeout_s=UPLOAD_MAX_S,
        dry_run="yes",
        body=body,
    )
    # An older node goes by the digest alone, and may send other texts than those in use.
    if not preview.is_active and not uses_texts(view, preview.packed):
        raise GslbError(f"{view.node} hasn't sent the files that it uses")
    return Files.unpack(preview.packed, directory)


def files_on_host(url: AdminUrl, which: Literal["active", "rollback"], directory: Path) -> Files:
    """Return the files that a node of this host uses, or would roll back to. Raises `GslbError`."""
    try:
        response = client.request(url, REVISION, ActiveConfig, which=which)
    except client.NodeRefused as error:
        if error.status == HTTPStatus.NOT_FOUND:
            raise GslbError(
                "a node older than 0.5.0 shows its files only for a deploy key"
            ) from None
        if error.status in {HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN}:
            raise GslbError(f"that needs {PRIVATE_FILE}, or sudo on the node's host") from None
        raise
    return Files.unpack(response.packed, directory)
