"""The schema of `auth`."""

import re
from typing import Annotated, Literal

from annotated_types import MaxLen
from pydantic import AfterValidator, Field, Strict, model_validator

from gslb.balancer.routing.rewrite import UNTOUCHABLE_REQUEST, canonical
from gslb.balancer.routing.sign_in import SIGN_IN_VARIABLES, VARIABLE
from gslb.config.schema.fields import Fields
from gslb.config.schema.plugins import refusal_at
from gslb.http.forwarding import SUBREQUEST_FIELDS
from gslb.http.variables import variables_in
from gslb.model import Auth, BasicAuth, ForwardAuth
from gslb.model.keys import Hint, Section, WrittenAs, check_length, fitting, or_keyword, refusal
from gslb.model.types import URL_MAX, FieldName, FilePath, Name

HEADERS_MAX = 32

# The characters of a path and a query (RFC 3986 §3.3, §3.4).
_TARGET = r"/(?:[\w\-.~!$&'()*+,;=:@/?]|%[0-9A-Fa-f]{2}){0,1023}"
_ORIGIN = r"https?://(?:[\w.-]{1,253}|\[[0-9A-Fa-f:.]{2,45}\])(?::[0-9]{1,5})?"
_is_target = re.compile(_TARGET, re.ASCII).fullmatch
_is_location = re.compile(f"(?!//){_TARGET}|{_ORIGIN}(?:{_TARGET})?", re.ASCII).fullmatch
# Without the client's Cookie, no login could work.
_NOT_COPIED = UNTOUCHABLE_REQUEST | {"cookie", "set-cookie", "x-gslb-hop", "x-gslb-probe"}
_NOT_SET = _NOT_COPIED | {name.lower() for name in SUBREQUEST_FIELDS}


def _copied_field(name: str) -> str:
    if canonical(name.encode()).decode() in _NOT_COPIED:
        remedy = "leave it out"
        if name.lower() == "set-cookie":
            remedy += ": the client always gets it"
        raise refusal(f"{name} can't be copied to a request", remedy)
    return name


def _validate_sign_in(text: str) -> str:
    check_length(text, URL_MAX)
    start, mark, query = text.partition("?")
    if "{" in start:
        remedy = "for a page on the same host, write only its path, such as /oauth2/start"
        raise refusal("only its query can have variables", remedy)
    literal, variable_count = VARIABLE.subn("x", query)
    if unknown := re.search(r"\{[^{}]{0,64}\}", literal):
        known = ", ".join(f"{{{name}}}" for name in SIGN_IN_VARIABLES)
        raise refusal(f"{unknown[0]} is not allowed there", f"use {known}")
    if not _is_location(start + mark + literal):
        raise refusal(f"{text!r} is neither a path nor a URL", "write one such as /oauth2/start")
    if found := re.search(r"(?i:/|%2f|%5c)(\{(?:target|path)\})", query):
        message = f"{found[1]} begins with a slash, and after another one it could name any site"
        raise refusal(message, f"write {found[1]} instead of {found[0]}")
    if not variable_count and re.search("[?&]rd=", text):
        raise refusal(
            "it has the parameter rd", "leave that out: gslb adds it, with the original URL"
        )
    return text


def _validate_subrequest_headers(fields: dict[str, str]) -> dict[str, str]:
    for name, template in fields.items():
        if canonical(name.encode()).decode() in _NOT_SET:
            raise refusal_at((name,), f"{name} can't be set in the subrequest", "leave it out")
        for kind, field in variables_in(template):
            if kind == "user":
                raise refusal_at((name,), "{user} isn't known before the login", "leave it out")
            if kind == "header":
                message = f"{{header:{field}}} is whatever the client sends"
                remedy = f"write {{client_header:{field}}} if you mean the client's value"
                raise refusal_at((name,), message, remedy)
    return fields


_Path = Annotated[
    str,
    Hint("path"),
    fitting(_is_target, "is not a path", "write one such as /oauth2/auth, which may have a query"),
]
_SignIn = Annotated[str, Hint("path or URL"), AfterValidator(_validate_sign_in)]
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
        description=(
            "where a 401 sends the GET of a page; it gets the original URL in the parameter `rd`, "
            "unless its query has variables, as in `?url={scheme}://{host}{target}`"
        ),
    )
    subrequest_headers: Annotated[Fields, AfterValidator(_validate_subrequest_headers)] = Field(
        {}, description="further header fields of the subrequest; they replace the client's"
    )
    allow_anonymous: bool = Field(
        False,
        description="the pool is meant to admit requests without a login, so gslb doesn't check that it refuses one",
    )

    def rule(self) -> ForwardAuth:
        return ForwardAuth(
            self.pool,
            self.path,
            self.headers,
            self.sign_in or "",
            self.allow_anonymous,
            tuple(self.subrequest_headers.items()),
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
