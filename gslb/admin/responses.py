"""The responses of the endpoints that belong to no feature, and the response for all errors."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated, Self

from gslb.errors import ConfigProblem
from gslb.model import Scope
from gslb.model.keys import doc


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigProblemDetail:
    """An error in the configuration."""

    file: str = ""
    line: Annotated[int, doc("starts at 1; 0 if it is unknown")] = 0
    path: Annotated[str, doc("the key, such as `edge.dns.listen[0]`")] = ""
    message: str
    remedy: Annotated[str, doc("how to fix it")] = ""
    text: Annotated[str, doc("all of the above on one line")]

    @classmethod
    def from_problem(cls, problem: ConfigProblem) -> Self:
        return cls(
            file=problem.file,
            line=problem.line,
            path=problem.path,
            message=problem.message,
            remedy=problem.remedy,
            text=str(problem),
        )


@dataclass(frozen=True, slots=True)
class ErrorResponse:
    """The response to a request that has failed."""

    error: Annotated[str, doc("the error message")]
    field: Annotated[str | None, doc("the invalid field or query parameter")] = None
    remedy: Annotated[str | None, doc("with status 401: how to get access without a token")] = None
    problems: Annotated[
        Sequence[ConfigProblemDetail], doc("with status 422: the errors in the configuration")
    ] = ()


@dataclass(frozen=True, slots=True)
class ApiIndex:
    """The response to `GET /` for clients other than browsers."""

    openapi: Annotated[str, doc("the path of the OpenAPI document")]
    routes: Annotated[Sequence[str], doc("the method and path of each endpoint")]


@dataclass(frozen=True, slots=True)
class Readiness:
    """Whether a node is serving."""

    ok: Annotated[bool, doc("whether the node has workers, and all of them are ready")]
    workers: Annotated[int, doc("the number of workers")]
    ready: Annotated[int, doc("the number of workers that are ready")]


@dataclass(frozen=True, slots=True)
class Startup:
    """Whether a node has all that it needs for correct answers."""

    ok: bool
    waiting_for: Annotated[Sequence[str], doc("what it still lacks")]


@dataclass(frozen=True, slots=True)
class AdminSocket:
    """The Unix socket of a node's admin API."""

    path: str
    mark: Annotated[str, doc("distinguishes it from a socket with the same path on another host")]


@dataclass(frozen=True, slots=True)
class NodeVersion:
    """The name and the version of a node."""

    node: str
    version: str
    socket: Annotated[AdminSocket | None, doc("null if the node has no Unix socket")] = None


@dataclass(frozen=True, slots=True)
class SignedIn:
    """The user who is signed in."""

    name: Annotated[str, doc("empty without a personal token")]
    scope: Scope
    may_operate: Annotated[bool, doc("whether the user may make changes")]
