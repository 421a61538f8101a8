"""The query parameters and responses of the endpoints for domains."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated

from annotated_types import Ge, Le, MaxLen

from gslb.admin.request_schema import NAME_MAX_CHARACTERS, ChangeQuery, QueryModel
from gslb.model.keys import doc

PAGE_DEFAULT = 100
PAGE_MAX = 1_000
CONFLICT = "conflict"  # a state beside those of DomainState


class DomainChangeQuery(ChangeQuery):
    """The parameters of adding and removing."""

    author: Annotated[
        str, MaxLen(NAME_MAX_CHARACTERS), doc("the author, if the token doesn't name one")
    ] = ""


class DomainPageQuery(QueryModel):
    """The parameters of a list."""

    after: Annotated[str, MaxLen(NAME_MAX_CHARACTERS), doc("`next` of the previous page")] = ""
    limit: Annotated[int, Ge(1), Le(PAGE_MAX), doc("the size of a page")] = PAGE_DEFAULT


@dataclass(frozen=True, slots=True)
class DomainRecord:
    """The DNS record that the owner of a domain adds."""

    name: str
    type: str
    value: str


@dataclass(frozen=True, slots=True, kw_only=True)
class DomainDetails:
    """A customer's domain."""

    name: Annotated[str, doc("in lower-case ASCII, without a final dot")]
    service: str
    state: Annotated[str, doc("`waiting`, `ordering`, `failed`, `active` or `conflict`")]
    reason: Annotated[str, doc("why it has this state, as plain text for its owner")]
    record: Annotated[DomainRecord, doc("the record that leads the name to the service")]
    challenge_record: Annotated[
        DomainRecord | None, doc("an optional one, which gets a certificate before the name moves")
    ] = None
    added_unix_s: float
    expires_unix_s: Annotated[float | None, doc("that of its certificate; null without one")] = None


@dataclass(frozen=True, slots=True, kw_only=True)
class DomainPage:
    """Some domains, in the order of their names."""

    domains: Sequence[DomainDetails]
    next: Annotated[str | None, doc("`after` for the next page; null on the last one")] = None
    is_current: Annotated[bool, doc("false while this edge may lack changes made at others")] = True


@dataclass(frozen=True, slots=True)
class RemovedDomain:
    """A name that is no domain of a service now."""

    name: str
    service: str
    removed: Annotated[bool, doc("whether it was one before this request")]
