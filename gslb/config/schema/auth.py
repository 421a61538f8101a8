"""The schema of `auth`."""

import re
from typing import Annotated, Literal

from annotated_types import MaxLen
from pydantic import AfterValidator, Field, Strict, model_validator

from gslb.balancer.routing.rewrite import UNTOUCHABLE_REQUEST, canonical
from gslb.model import Auth, BasicAuth, ForwardAuth
from gslb.model.keys import Hint, Section, WrittenAs, fitting, or_keyword, refusal
from gslb.model.types import FieldName, FilePath, Name

HEADERS_MAX = 32

# The characters of a path and a query (RFC 3986 §3.3, §3.4).
_TARGET = r"/(?:[\w\-.~!$&'()*+,;=:@/?]|%[0-9A-Fa-f]{2}){0,1023}"
_ORIGIN = r"https?://(?:[\w.-]{1,253}|\[[0-9A-Fa-f:.]{2,45}\])(?::[0-9]{1,5})?"
_is_target = re.compile(_TARGET, re.ASCII).fullmatch
_is_location = re.compile(f"(?!//){_TARGET}|{_ORIGIN}(?:{_TARGET})?", re.ASCII).fullmatch
# Without the client's Cookie, no login could work.
_NOT_COPIED = UNTOUCHABLE_REQUEST | {"cookie", "set-cookie", "x-gslb-hop", "x-gslb-probe"}


def _copied_field(name: str) -> str:
    if canonical(name.encode()).decode() in _NOT_COPIED:
        remedy = "leave it out"
        if name.lower() == "set-cookie":
            remedy += ": the client always gets it"
        raise refusal(f"{name} can't be copied to a request", remedy)
    return name


def _without_rd(location: str) -> str:
    if re.search("[?&]rd=", location):
        raise refusal(
            "it has the parameter rd", "leave that out: gslb adds it, with the original URL"
        )
    return location


_Path = Annotated[
    str,
    Hint("path"),
    fitting(_is_target, "is not a path", "write one such as /oauth2/auth, which may have a query"),
]
_SignIn = Annotated[
    str,
    Hint("path or URL"),
    fitting(_is_location, "is neither a path nor a URL", "write one such as /oauth2/start"),
    AfterValidator(_without_rd),
]
_CopiedField = Annotated[FieldName, AfterValidator(_copied_field)]


class BasicAuthSection(Section):
    """Asks for a user and a password."""

    file: FilePath = Field(description="an htpasswd file, which is a secret")

    def rule(self) -> BasicAuth:
        return BasicAuth(self.file)


class ForwardAuthSection(Section):
    """Asks a pool whether each request may pass."""

    pool: Name = Field(description="the pool that is asked")
    path: _Path = Field(description="the path of the subrequest, which may have a query")
    headers: Annotated[tuple[_CopiedField, ...], Strict(False), MaxLen(HEADERS_MAX)] = Field(
        (),
        description="header fields of a 2xx response that the route's server gets; no client can send them",
    )
    sign_in: _SignIn | None = Field(
        None,
        description="where a 401 sends the GET of a page, with the original URL in the parameter `rd`",
    )
    allow_anonymous: bool = Field(
        False,
        description="the pool is meant to admit requests without a login, so gslb doesn't check that it refuses one",
    )

    def rule(self) -> ForwardAuth:
        return ForwardAuth(
            self.pool, self.path, self.headers, self.sign_in or "", self.allow_anonymous
        )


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
