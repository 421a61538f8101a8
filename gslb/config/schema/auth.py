"""The schema of `auth`."""

from __future__ import annotations

from typing import Annotated, Literal

from annotated_types import MaxLen
from pydantic import Field, Strict, model_validator

from gslb.config.schema.passwords import BasicAuthSection
from gslb.model import Auth, ForwardAuth
from gslb.model.keys import Hint, Section, WrittenAs, or_keyword, refusal
from gslb.model.types import FieldName, Name

HEADERS_MAX = 32


class ForwardAuthSection(Section):
    """Asks a pool whether each request may pass."""

    pool: Name = Field(description="the pool that is asked")
    path: str = Field(description="the path that it is asked for")
    headers: Annotated[tuple[FieldName, ...], Strict(False), MaxLen(HEADERS_MAX)] = Field(
        (), description="header fields of its response that the route's server gets"
    )
    sign_in: str | None = Field(None, description="where a 401 sends a visitor")

    def rule(self) -> ForwardAuth:
        return ForwardAuth(self.pool, self.path, self.headers, self.sign_in or "")


class AuthSection(Section):
    """How clients log in. It has exactly one key."""

    basic: BasicAuthSection | None = Field(None, description="with a user and a password")
    forward: ForwardAuthSection | None = Field(None, description="with single sign-on")

    @model_validator(mode="after")
    def _validate(self) -> AuthSection:
        if (self.basic is None) == (self.forward is None):
            raise refusal("this is not one kind of login", "write basic, forward, or `auth: none`")
        return self

    def rule(self) -> Auth | None:
        """Return None for `auth: none`."""
        section = self.basic or self.forward
        return None if section is None else section.rule()


AuthKey = Annotated[
    AuthSection,
    or_keyword("none", AuthSection.model_construct()),
    WrittenAs(AuthSection, Literal["none"]),
    Hint("mapping, or `none`"),
]
