"""Validates the query strings and bodies of admin API requests.

The OpenAPI document is generated from these models. Most request bodies are defined in
control/balancing/servers/models.py and control/overrides/models.py.
"""

from typing import Annotated, Literal

from annotated_types import Ge, Le, MaxLen, MinLen
from multidict import MultiMapping
from pydantic import ConfigDict, ValidationError

from gslb.errors import ChangeRefused
from gslb.model.keys import StrictModel, doc

NAME_MAX_CHARACTERS = 256
SERVERS_SHOWN = 200
SERVERS_SHOWN_MAX = 5000

YesNo = Literal["yes", "no"]
Name = Annotated[str, MinLen(1), MaxLen(NAME_MAX_CHARACTERS)]


def read[M: StrictModel](model: type[M], body: bytes) -> M:
    """Parse and validate a JSON body.

    Raises:
        ChangeRefused: With status 400 and the first invalid field.
    """
    try:
        return model.model_validate_json(body or b"{}")
    except ValidationError as error:
        field, message = first_problem(error, model)
        raise ChangeRefused(f"{field}: {message}" if field else message, 400, field) from None


def read_query[M: StrictModel](model: type[M], query: MultiMapping[str]) -> M:
    """Validate a query string.

    Unknown and repeated parameters are errors too: `?dryrun=yes` must not apply a change.

    Raises:
        ChangeRefused: With status 400 and the first invalid parameter.
    """
    repeated = next((name for name in query if len(query.getall(name)) > 1), None)
    if repeated is not None:
        raise ChangeRefused(f"{repeated}= appears more than once in the URL", 400, repeated)
    try:
        return model.model_validate(dict(query))
    except ValidationError as error:
        field, message = first_problem(error, model)
        raise ChangeRefused(f"{field}= {message}", 400, field) from None


def first_problem(error: ValidationError, model: type[StrictModel]) -> tuple[str, str]:
    """Return the field ("" for the whole body) and the message of the first validation error."""
    first = error.errors(include_url=False)[0]
    field = str(first["loc"][0]) if first["loc"] else ""
    context = first.get("ctx", {})
    text = (
        str(context.get("text", first["msg"]))
        .replace("Input should", "should")
        .replace("String should", "should")
    )
    remedy = context.get("remedy")
    if first["type"] == "extra_forbidden":
        names = [info.alias or name for name, info in model.model_fields.items()]
        text = f"is unknown; known: {', '.join(names)}"
    elif first["type"] == "missing":
        text = "is missing"
    return field, f"{text} ({remedy})" if remedy else text


# Query parameters


class QueryModel(StrictModel):
    """The base class for query strings. Values are converted to the types of their fields."""

    model_config = ConfigDict(strict=False)


class ChangeQuery(QueryModel):
    """The parameters that every change accepts. handlers.py implements `dry_run`."""

    dry_run: Annotated[YesNo, doc("`yes`: preview the change without applying it")] = "no"


class NodeCommandQuery(ChangeQuery):
    """The parameters of a command for the whole node, such as a restart."""

    author: Annotated[str, doc("the author of the change, if the token doesn't identify one")] = ""


class AcceptQuery(NodeCommandQuery):
    """The parameters of `POST /rollback`."""

    accept: Annotated[str, doc("the names of the findings to accept, separated by commas")] = ""


class RevisionQuery(StrictModel):
    """The parameters of `GET /revision`."""

    which: Annotated[
        Literal["active", "rollback"], doc("the revision in use, or that after a rollback")
    ] = "active"


class ReloadQuery(AcceptQuery):
    """The parameters of `POST /reload`."""

    skip_canary: Annotated[YesNo, doc("`yes`: confirm it without a trial")] = "no"


class ExplainQuery(QueryModel):
    """The parameters of `GET /explain`."""

    name: Annotated[Name, doc("the service, as `www.example.com`")]
    client: Annotated[Name, doc("the client's address, prefix or country")]
    without: Annotated[
        str, MaxLen(NAME_MAX_CHARACTERS), doc("a region that is assumed to be down")
    ] = ""


class ExplainRequestQuery(QueryModel):
    """The parameters of `GET /explain-request`. The headers are in a field: see HEADERS_FIELD."""

    url: Annotated[str, MinLen(1), doc("the URL, as `https://www.example.com/admin`")]
    client: Annotated[Name, doc("the client's address, prefix or country")]
    http_method: Annotated[Name, doc("the method of the request")] = "GET"
    without: Annotated[
        str, MaxLen(NAME_MAX_CHARACTERS), doc("a region that is assumed to be down")
    ] = ""


class DrainCostQuery(QueryModel):
    """The parameters of `GET /drain-cost`."""

    target: Annotated[str, MinLen(1), doc("the target of the drain")]
    move_sessions: Annotated[YesNo, doc("`yes`: the sessions must move, too")] = "no"


class ClientsQuery(QueryModel):
    """The parameters of `GET /clients`."""

    service: Annotated[str, doc("only the clients of this service")] = ""


class ClaimsQuery(QueryModel):
    """The parameters of `GET /claims`."""

    service: Annotated[str, doc("only the names of this service")] = ""
    search: Annotated[str, doc("only the names that contain this text")] = ""
    limit: Annotated[int, Ge(1), Le(10_000), doc("the maximum number of names")] = 100


class ServersQuery(QueryModel):
    """The parameters of `GET /servers`."""

    pool: Annotated[str | None, doc("only the servers of this pool")] = None


class ClusterServersQuery(QueryModel):
    """The parameters for searching the servers of all regions."""

    search: Annotated[
        str,
        MaxLen(NAME_MAX_CHARACTERS),
        doc("only those with this text in `region/pool/server`, address or state"),
    ] = ""
    limit: Annotated[int, Ge(1), Le(SERVERS_SHOWN_MAX), doc("servers to list")] = SERVERS_SHOWN
