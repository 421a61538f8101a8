"""The schema of `cors`."""

import re
from typing import Annotated, Any, Literal

from annotated_types import MaxLen, MinLen
from pydantic import AfterValidator, Field, Strict, model_validator

from gslb.config.schema.match import Methods
from gslb.config.schema.plugins import refusal_at
from gslb.http.client_address import parse_address
from gslb.http.request import host_name
from gslb.model import CorsRule
from gslb.model.cors import ANY_ORIGIN
from gslb.model.keys import Hint, Section, WrittenAs, or_keyword, refusal
from gslb.model.types import FieldName, Ttl, url

ORIGINS_MAX = 1000
NAMES_MAX = 64

# The pages of apps and browser extensions have schemes of their own, as in capacitor://localhost.
_has_other_scheme = re.compile(r"(?!https?:)[a-z][a-z0-9+.-]{0,31}://[a-z0-9.:-]{1,253}").fullmatch
_split_wildcards = re.compile(r"(?i)(https?://)(\*\.)?([^*]+?)(:\*)?/?").fullmatch


def _parse_origin(text: str) -> str:
    """Return an origin in the spelling of browsers, with which requests are compared."""
    if text == "null":
        raise refusal("any site can send the origin null", "list only the origins of your pages")
    if text == ANY_ORIGIN or _has_other_scheme(text.lower()):
        return text.lower()
    return _parse_wildcards(text) if "*" in text else url(text)


def _parse_wildcards(text: str) -> str:
    """Normalize an origin that has `*` for the first labels of its host, or for its port."""
    misplaced = refusal(
        f"{text!r} is not an origin",
        "write `*` only for the first labels or for the port, such as https://*.example.com",
    )
    if (parts := _split_wildcards(text)) is None:
        raise misplaced
    scheme, labels, rest, port = parts.groups("")
    authority = url(scheme + rest).removeprefix(scheme.lower())
    host = host_name(authority)
    if (port and re.search(r":\d*\Z", rest)) or (labels and parse_address(host.strip("[]"))):
        raise misplaced
    if labels and "." not in host and host != "localhost":
        remedy = "write your own domain, such as https://*.example.com"
        raise refusal(f"{text!r} would allow the sites of strangers", remedy)
    return scheme.lower() + labels + authority + port


Origin = Annotated[str, AfterValidator(_parse_origin), Hint("origin")]
FieldNames = Annotated[tuple[FieldName, ...], Strict(False), MaxLen(NAMES_MAX)]


class CorsSection(Section):
    """Lets the pages of other sites read the responses, and answers their preflight requests."""

    origins: Annotated[tuple[Origin, ...], Strict(False), MinLen(1), MaxLen(ORIGINS_MAX)] = Field(
        description=(
            "the sites, such as `https://app.example.com`, `https://*.example.com` or "
            '`http://localhost:*`, or `"*"` for all'
        )
    )
    credentials: bool = Field(
        default=False, description="whether their requests may have cookies or a password"
    )
    methods: Methods = Field(
        None, description="the methods that they may use beside GET, HEAD and POST; default: all"
    )
    headers: FieldNames = Field(
        (), description="the header fields that they may add to requests; default: all"
    )
    expose_headers: FieldNames = Field(
        (), description="further header fields of responses that they may read"
    )
    max_age_s: Ttl = Field(600.0, description="how long a browser may keep a preflight's result")

    @model_validator(mode="after")
    def _validate(self) -> CorsSection:
        if self.credentials and ANY_ORIGIN in self.origins:
            message = '"*" with credentials would let any site read the data of your users'
            raise refusal_at(("origins",), message, "list the origins, or remove credentials")
        if ANY_ORIGIN in self.origins and len(self.origins) > 1:
            raise refusal_at(("origins",), '"*" includes all other origins', 'remove "*" or them')
        return self

    def rule(self) -> CorsRule | None:
        """Return None for `cors: none`."""
        values: dict[str, Any] = dict(self, methods=self.methods or ())
        return CorsRule(**values) if self.origins else None


Cors = Annotated[
    CorsSection,
    or_keyword("none", CorsSection.model_construct(origins=())),
    WrittenAs(CorsSection, Literal["none"]),
    Hint("mapping, or `none`"),
]
