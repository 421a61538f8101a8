"""The schema of `auth.basic`."""

from __future__ import annotations

from pydantic import Field

from gslb.model import BasicAuth
from gslb.model.keys import Section
from gslb.model.types import FilePath


class BasicAuthSection(Section):
    """Asks for a user and a password."""

    file: FilePath = Field(description="an htpasswd file, which is a secret")

    def rule(self) -> BasicAuth:
        return BasicAuth(self.file)
