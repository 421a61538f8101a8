"""The state of a node's certificates in `/status`."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated

from gslb.model.keys import doc


@dataclass(frozen=True, slots=True, kw_only=True)
class CertificateFile:
    """A certificate that the configuration names, or a CA file that can't be used."""

    certificate: Annotated[str, doc("the path of the file")]
    problem: Annotated[str, doc("why the file can't be used, or that it expires soon")] = ""


@dataclass(frozen=True, slots=True)
class CertificatesStatus:
    """The certificates of a node."""

    certificates: Sequence[CertificateFile] = ()
