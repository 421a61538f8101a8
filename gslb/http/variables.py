"""Variables in the values of headers and in the access log, such as `{client}`.

They have the same names and meanings as the fields of the access log and the variables of
redirects. `{header:NAME}`, `{cookie:NAME}` and `{query:NAME}` are written like the keys of limits.
"""

import re
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from operator import attrgetter
from string import Formatter

from gslb.http.request import Request
from gslb.http.request_head import TOKEN

_is_name = re.compile(TOKEN.decode()).fullmatch
_CONTROL_BYTES = bytes((*range(0x20), 0x7F))
_CONTROL_TO_SPACE = bytes.maketrans(_CONTROL_BYTES, b" " * len(_CONTROL_BYTES))


class RequestVariables(Request):
    """A request, together with the values of variables that are not in its head.

    Attributes:
        scheme: `http` or `https`, as the client has used it.
        request_id: The value of X-Request-Id.
        region: The name of this region; empty at an edge.
        source: The request from which this was made.
    """

    __slots__ = ("region", "request_id", "scheme", "source")

    def __init__(self, request: Request, *, has_tls: bool, request_id: bytes, region: str) -> None:
        # This is on the hot path, and a call of `Request.__init__` would take twice as long.
        self.source = request
        self.method = request.method
        self.host = request.host
        self.target = request.target
        self.head = request.head
        self.address = request.address
        self.listener = ""
        self.scheme = b"https" if has_tls else b"http"
        self.request_id = request_id
        self.region = region

    @property
    def sent_host(self) -> str:  # type: ignore[override]  # few rules need it, so it isn't stored
        return self.source.sent_host


_Lookup = Callable[[RequestVariables], bytes | None]

_PLAIN: dict[str, _Lookup] = {
    "client": attrgetter("address"),
    "scheme": attrgetter("scheme"),
    "method": attrgetter("method"),
    "host": lambda request: request.source.sent_host.encode(),
    "target": attrgetter("target"),
    "path": attrgetter("path"),
    "query": lambda request: request.target.partition(b"?")[2],
    "request_id": attrgetter("request_id"),
    "region": lambda request: request.region.encode(),
    "user": lambda request: request.source.verified_user(),
}
_BY_NAME = {
    "header": Request.header,
    # With single sign-on, this spelling tells `gslb check` that no verified field is meant.
    "client_header": Request.header,
    "cookie": Request.cookie,
    "query": Request.query,
}
VARIABLES = (*_PLAIN, *(f"{kind}:NAME" for kind in _BY_NAME))


class UnknownVariable(ValueError):
    """A template has something in braces that is not a variable."""

    def __init__(self, name: str) -> None:
        super().__init__(f"there is no variable {{{name}}}")
        self.name = name


class ForgeableVariable(ValueError):
    """A template has a variable that looks like the client's certificate."""

    def __init__(self) -> None:
        super().__init__("this variable would have what a client has written, not its certificate")


class HeaderTemplate:
    """The value of a header, which may contain variables. `{{` and `}}` are literal braces.

    Attributes:
        constant: The value, if it has no variable.

    Raises:
        ValueError: A brace has no partner, or see `compile_variable`.
    """

    __slots__ = ("_parts", "constant")

    def __init__(self, text: str) -> None:
        self._parts: list[bytes | _Lookup] = []
        for literal, kind, name, conversion in Formatter().parse(text):
            if literal:
                self._parts.append(literal.encode("latin-1"))
            if conversion:
                raise UnknownVariable(f"{kind}!{conversion}")
            if kind is not None:
                self._parts.append(compile_variable(f"{kind}:{name}" if name else kind))

        if _PLAIN["user"] in self._parts:
            self._parts = [partial(_if_logged_in, self._parts)]

        literals = [part for part in self._parts if isinstance(part, bytes)]
        self.constant = b"".join(literals) if len(literals) == len(self._parts) else None

    def of(self, request: RequestVariables) -> bytes:
        """Return the value for a request. It has no control bytes and no outer spaces."""
        value = b""
        for part in self._parts:
            value += part if isinstance(part, bytes) else part(request) or b""
        return value.translate(_CONTROL_TO_SPACE).strip(b" ")


def _if_logged_in(parts: Iterable[bytes | _Lookup], request: RequestVariables) -> bytes:
    """Join the parts of a value with `{user}`. A server could take `@example.com` alone for a user."""
    if not request.source.verified_user():
        return b""
    return b"".join([part if isinstance(part, bytes) else part(request) or b"" for part in parts])


def variables_in(template: str) -> Iterator[tuple[str, str]]:
    """Yield the kind and the name, which may be "", of each variable in a valid template."""
    for _, kind, name, _ in Formatter().parse(template):
        if kind is not None:
            yield kind, name or ""


def header_variables(template: str) -> Iterator[tuple[str, str]]:
    """Like `variables_in`, but only those that read a header."""
    return (one for one in variables_in(template) if one[0] in ("header", "client_header"))


def names_user(template: str) -> bool:
    """Return whether a valid template has the variable `{user}`."""
    return ("user", "") in variables_in(template)


def compile_variable(variable: str) -> _Lookup:
    """Return the function that finds a variable's value, which may have any bytes.

    Raises:
        ValueError: An UnknownVariable or a ForgeableVariable.
    """
    if variable.lower().replace("_", "-").removeprefix("client-").startswith("header:client-cert"):
        raise ForgeableVariable
    kind, _, name = variable.partition(":")
    if kind in _PLAIN and not name:
        return _PLAIN[kind]
    if kind not in _BY_NAME or not _is_name(name):
        raise UnknownVariable(variable)
    find = _BY_NAME[kind]
    encoded = name.encode()
    return lambda request: find(request, encoded)
