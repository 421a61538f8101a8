"""The exceptions that gslb raises deliberately.

They carry everything that is needed to respond, so the code that handles them only has to translate
them. This module imports nothing from gslb, and any module may import it.
"""

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
lazy import difflib

# The systemd units have a dynamic user, which owns no file. So they can't read one with mode 0600.
SECRET_PERMISSIONS = "give it the node's group (gslb with systemd) and the mode 0640"  # noqa: S105 - a remedy

# A value in quotes, as `repr` writes it. A long one may have been cut off.
_QUOTED = re.compile(r"""(?<!\w)(['"])((?:\\.|.)*?)(?:\1|…(?= )|$)""", re.MULTILINE)
# The settings in which a secret may be written at the wrong place.
_find_secret_setting = re.compile(
    r"(?:^|\.)(?:receivers|operators|secrets?|redis|webhook|exec|command|headers|authorization)(?![\w-])"
).search
_URL_TAIL = re.compile(r"(:/++[^/\s]*+/|\?(?=\w))[^\s)]++")


def hide_secrets(text: str, *, has_secret_values: bool = True) -> str:
    """Hide the path and the query of each URL in an error, and by default all quoted values."""
    if has_secret_values:
        # An unknown key also occurs without quotes, in the path of the setting.
        for _, value in _QUOTED.findall(text):
            text = text.replace(f".{value}: ", ".…: ")
        text = _QUOTED.sub("'…'", text)
    return _URL_TAIL.sub(r"\1…", text)


class GslbError(Exception):
    """The base class of gslb's exceptions. The message is one line that a user can act on."""


@dataclass(frozen=True, slots=True)
class ConfigProblem:
    """An error in the configuration.

    Attributes:
        file: The file that contains it.
        line: Its line, starting at 1, or 0 if it is unknown.
        path: The dotted key, such as ``edge.dns.listen[0]``.
        message: What is wrong.
        remedy: How to fix it.
        remedy_version: The first version of gslb that accepts the remedy, if that needs a new key.
    """

    file: str
    line: int
    path: str
    message: str
    remedy: str = ""
    remedy_version: str = ""

    def __str__(self) -> str:
        """Format the problem as ``file:line: path: message (remedy)``."""
        where = f"{self.file}:{self.line}" if self.line else self.file
        remedy = f" ({self.remedy})" if self.remedy else ""
        return ": ".join(filter(None, [where, self.path, self.message])) + remedy

    @property
    def public_text(self) -> str:
        """The text without what may be a misplaced secret, for the status, events and alerts."""
        has_secret_values = bool(_find_secret_setting(self.path))
        text = hide_secrets(str(replace(self, remedy="")), has_secret_values=has_secret_values)
        return f"{text} ({self.remedy})" if self.remedy else text


class ConfigError(GslbError):
    """The configuration is invalid.

    Attributes:
        problems: All errors that were found, in file order.
        usable: The configuration without its invalid parts, if that suffices to find the running
            nodes.
    """

    def __init__(self, problems: Sequence[ConfigProblem], usable: object = None) -> None:
        self.problems = tuple(problems)
        self.usable = usable
        super().__init__("\n".join(str(problem) for problem in self.problems))

    @property
    def summary(self) -> str:
        """One line with the first error and the last one, which has the remedy for all of them.

        It is for the status, which any account on a node's host may read.
        """
        first, *others = self.problems
        omitted = [f"{len(others) - 1} more"] if len(others) > 1 else []
        return "; ".join([first.public_text, *omitted, *(last.public_text for last in others[-1:])])

    def summary_in(self, directory: str) -> str:
        """Return the summary with paths relative to a directory, which leaves room for the remedy."""
        problems = []
        for problem in self.problems:
            file = "" if problem.file == directory else problem.file.removeprefix(f"{directory}/")
            problems.append(replace(problem, file=file))
        return ConfigError(problems).summary


class UnknownName(GslbError):
    """A name is not among the known ones.

    The message is like ``unknown policy 'nearst'; did you mean 'nearest'? known: failover, geo``.
    ``aliases`` may be suggested, but are not listed.
    """

    def __init__(
        self, kind: str, name: str, known: Iterable[str], aliases: Iterable[str] = ()
    ) -> None:
        names = sorted(known)
        close = difflib.get_close_matches(name, (*names, *aliases), 1)
        hint = f"did you mean {close[0]!r}? " if close else ""
        self.message = f"unknown {kind} {name!r}"
        self.remedy = f"{hint}known: {', '.join(names)}"
        super().__init__(f"{self.message}; {self.remedy}")


class NoBalancer(UnknownName):
    """A region that another balancer serves has no region node."""

    def __init__(self, region: str) -> None:
        GslbError.__init__(
            self,
            f"the region {region!r} has no `balancer` in its file: another one serves its "
            "`targets`, and edges probe them, so no region node runs there. To run one, write "
            "`addresses` and `balancer` instead of `targets`",
        )


class PluginError(GslbError):
    """A plug-in from another package is missing or broken."""

    def __init__(self, message: str, remedy: str) -> None:
        self.message = message
        self.remedy = remedy
        super().__init__(f"{message}; {remedy}")


class InvalidBundle(GslbError):
    """A bundle isn't signed with a deploy key, is damaged, or is for another cluster."""


class GeoError(GslbError):
    """A GeoIP database is missing, corrupt or of the wrong kind. The message has the remedy."""


class StateError(GslbError):
    """The state directory can't be used."""


class StateLocked(StateError):
    """Another node holds the state directory."""


class RedisUrlError(GslbError):
    """The URL of a Redis is invalid."""

    def __init__(self, problem: str, remedy: str) -> None:
        super().__init__(f"{problem}: {remedy}")
        self.problem = problem
        self.remedy = remedy


class StoreUnavailable(StateError):
    """The shared store doesn't respond. The caller continues with the state that it has."""


class DatabaseUnavailable(StateError):
    """A local database can't be read or written. Traffic continues, but changes must wait.

    ``corrupt`` is whether the file is damaged.
    """

    def __init__(self, message: str, *, corrupt: bool = False) -> None:
        self.corrupt = corrupt
        super().__init__(message)


class ChangeRefused(GslbError):
    """A request to the admin API can't be carried out, for example a change to a server.

    Attributes:
        status: The HTTP status, such as 400 (invalid values), 404 (no such server) or 409 (conflict
            with the current state).
        field: The invalid field, or "".
    """

    def __init__(self, message: str, status: int, field: str = "") -> None:
        self.status = status
        self.field = field
        super().__init__(message)


class WireError(GslbError):
    """A DNS message is malformed.

    ``rcode`` is the response code for it (RFC 1035 §4.1.1, RFC 6891 §6.1.3).
    """

    def __init__(self, message: str, rcode: int = 1) -> None:
        self.rcode = rcode
        super().__init__(message)


class TlsError(GslbError):
    """A certificate, key, passphrase or CA file can't be used.

    Attributes:
        remedy: How to fix it.
        part: The setting at fault: "certificate", "key", "passphrase_file" or "ca".
    """

    def __init__(self, message: str, remedy: str, part: str = "certificate") -> None:
        self.remedy = remedy
        self.part = part
        super().__init__(message)


class HttpError(GslbError):
    """A peer violated the HTTP protocol, or could not be reached.

    Attributes:
        blame: Who is at fault: "client", "server" or "us".
        status: The status of the response to the client.
        reason: The error code in that response, such as "bad_chunk".
    """

    def __init__(
        self, message: str, *, blame: str, status: int, reason: str = "bad_request"
    ) -> None:
        self.blame = blame
        self.status = status
        self.reason = reason
        super().__init__(message)


class SigningError(GslbError):
    """A zone can't be signed, because of its key or because the signer has failed."""


class KubernetesError(GslbError):
    """Objects can't be read from a Kubernetes API server, or can't be used.

    Attributes:
        status: The HTTP status with which the server has refused the request, or 0.
    """

    def __init__(self, message: str, status: int = 0) -> None:
        super().__init__(message)
        self.status = status


class NodeError(GslbError):
    """A node can't start, or one of its processes has failed permanently."""
