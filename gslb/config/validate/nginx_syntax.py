"""Reports values in the syntax of nginx or a shell, which gslb would take literally.

Examples are `$1` in a redirect, and `syslog:…` as the file of a log. Other dollar signs are text, as
in `/odata/$metadata`, so only names like those of nginx's variables count.
"""

import re
from collections.abc import Callable, Mapping, Sequence

from gslb.common.patterns import compile_pattern, count_groups
from gslb.config.files.source import Source, all_route_lists
from gslb.config.files.yaml_reader import Document
from gslb.config.requests.paths import Paths, common_path
from gslb.config.schema.cluster import ClusterFile, FrontDoorSection
from gslb.config.schema.match import Regex
from gslb.config.schema.plugins import KeyPath
from gslb.config.schema.region import BalancerSection, RegionFile
from gslb.config.schema.routes import HeadersSection, RouteSection, RouteSettings
from gslb.model import RequestLogRule

# nginx.org/en/docs/varindex.html. Before `=`, it is the name of a parameter, such as `?$request_id=`.
_NAMED = (
    r"\$\{?(?P<name>args|host|hostname|https|msec|request|scheme|status|uri"
    r"|(?:arg|binary|body|bytes|connection|content|cookie|document|geoip|http|is|proxy|query|realip"
    r"|remote|request|sent|server|ssl|time|upstream)_\w+)(?![\w=])\}?"
    r"|^\$[a-z]+(?:_[a-z]+)+$"  # one that `map` or `set` has defined
)
_find_named = re.compile(_NAMED).search
_find_variables = re.compile(_NAMED + r"|\$\{?(?P<group>[1-9])(?!\d)\}?").finditer
# In a path, these are text, as in FHIR's `/Patient/$status`.
_WORDS = frozenset({"host", "hostname", "request", "scheme", "status"})
_ends_in_path = re.compile(r"(?:[^/?]*+//[^/?]*+)?+(?:/|\{path\})[^?]*+").fullmatch

_OURS = {
    "remote_addr": "{client}",
    "remote_user": "{user}",
    "scheme": "{scheme}",
    "request_method": "{method}",
    "request_uri": "{target}",
    "request_id": "{request_id}",
    **dict.fromkeys(("host", "http_host", "server_name"), "{host}"),
    **dict.fromkeys(("uri", "document_uri"), "{path}"),
    **dict.fromkeys(("args", "query_string"), "{query}"),
}
_LITERAL = "; a literal $ is %24"
_FOR_GROUPS = (
    "in `to`, write {path}, or {1} for a group of the path's `regex`; or let `prefix` replace the "
    "beginning of the path, as in `match: {path: /old/*}, redirect: {prefix: /new}`"
)
_find_reference = re.compile(r"\\[1-9]").search
_has_start_anchor = re.compile(r"(?:\(\?i\))?\^").match
# In a plain path: what RFC 3986 §3.3 excludes from paths, and the endings of a regex.
_find_regex_syntax = re.compile(r"[\\^|\[\]{}]|\.[*+]\)|\.\+$|\$$").search
_find_dot_names = re.compile(r"/\.\*(?!\*)").search

_is_off = re.compile(r"off|none|no|false|disabled", re.IGNORECASE).fullmatch
_is_other_target = re.compile(
    r"-|std(?:out|err)|syslog|journald?|(?:syslog:|memory:|unix:|\w+://|\|).*|[\w.-]+:\d+",
    re.IGNORECASE,
).fullmatch
_find_log_option = re.compile(
    r" (?:combined|common|main|json|gzip|(?:buffer|flush|if)=\S+)$"
).search

_is_for_a_shell = re.compile(r"~/|\$(?!CREDENTIALS_DIRECTORY/)\{?[A-Z]").match
_UNEXPANDED = "write the whole path: `~` and variables aren't expanded"

_Remedy = Callable[[re.Match[str]], str]


def check_nginx_syntax(main: Source[ClusterFile], regions: Sequence[Source[RegionFile]]) -> None:
    """Report such values in all routes, header edits and logs."""
    if main.model is not None:
        directory = main.document.at("state", "directory")
        if isinstance(directory, str) and _is_for_a_shell(directory):
            message = f"{directory!r} is taken as the name of a directory"
            main.document.tolerate(("state", "directory"), message, _UNEXPANDED)
        named = {("edges", name): edge for name, edge in main.model.edges.items()}
        for path, edge in (*named.items(), (("edge",), main.model.edge)):
            _check_proxy(main.document, (*path, "frontdoor"), edge.frontdoor)
            _check_log(main.document, (*path, "dns", "query_log"), edge.dns.query_log)
    for source in regions:
        if source.balancer is not None:
            _check_proxy(source.document, ("balancer",), source.balancer)
    for written in all_route_lists(main, regions):
        for where, part in written.as_written():
            if isinstance(part, RouteSection):
                _check_route(written.document, where, part)
            else:
                _check_headers(written.document, where, part, groups=0)


def _check_proxy(
    document: Document, path: KeyPath, proxy: BalancerSection | FrontDoorSection
) -> None:
    _check_edits(document, (*path, "response_headers"), proxy.response_headers, groups=0)
    _check_log(document, (*path, "access_log"), proxy.access_log)


def _check_route(document: Document, path: KeyPath, route: RouteSection) -> None:
    if "_" in route.match.hosts:
        message = "_ is nginx's name for the default server, but matches no request here"
        document.tolerate((*path, "match", "host"), message, "leave `host` out to match all hosts")
    if route.is_restricted:
        _check_guarded_paths(document, (*path, "match", "path"), route)

    # `$5` may be a price, unless there is a group to which it could refer.
    paths = route.match.path_patterns
    groups = max(route.match.groups)
    in_url = max(groups, any(isinstance(one, str) and "*" in one for one in paths))
    if route.redirect is not None:
        for key in ("to", "prefix"):
            text = getattr(route.redirect, key)
            _check_text(document, (*path, "redirect", key), text, _in_redirect, groups=in_url)
        if found := _find_reference(route.redirect.to):
            message = f"{found[0]} is a group in a rewrite, but text in a redirect"
            document.tolerate((*path, "redirect", "to"), message, _FOR_GROUPS)
    if route.rewrite is not None:
        in_url = max(in_url, count_groups(route.rewrite.regex or "/"))
        for key in ("prefix", "path", "substitute"):
            text = getattr(route.rewrite, key)
            _check_text(document, (*path, "rewrite", key), text, _in_rewrite, groups=in_url)

    _check_headers(document, path, route, groups=groups)
    if route.respond is not None:
        fields = route.respond.headers
        _check_fields(document, (*path, "respond", "headers"), fields, groups=groups)


def _check_guarded_paths(document: Document, path: KeyPath, route: RouteSection) -> None:
    """Report the paths with which a guard covers less than it seems to."""
    if missed := _missed_path(route.match.path_patterns):
        message = f"unlike in nginx, a regex must match the whole path, so this guard doesn't cover {missed}"
        remedy = (
            "write .* for the rest of the path, as in ^/admin.* or .*\\.php, or $ where it ends"
        )
        document.tolerate(path, message, remedy)

    written = document.at(*path)  # in the model, percent-encoded characters are decoded
    for index, text in enumerate(written if isinstance(written, list) else [written]):
        if not isinstance(text, str):
            continue
        if found := _find_regex_syntax(text):
            effect = f"takes {found[0]} literally"
            literal = found[0][-1]
        elif _find_dot_names(text) and not route.refuses_all:  # a 4xx for /.* hides dotfiles
            effect = "covers only names that begin with a dot"
            literal = "."
        else:
            continue
        document.tolerate(
            (*path, index) if isinstance(written, list) else path,
            f"{text} is a plain path and no regex, so this guard {effect}",
            "write * for a part of the path, as in /admin/*, or use {regex: …}; "
            f"a literal {literal} is %{ord(literal):02X}",
        )


def _missed_path(paths: Sequence[str | Regex]) -> str | None:
    r"""Return a path that only nginx would match, by a regex that was written for a search.

    Such a regex matches no whole path, as `\.php$`, or is anchored only at its start, as `^/admin`.
    Or it matches a single path, as `/\.git`, and leaves open what a plain path would cover below it.
    """
    sets = [Paths.matching(o.text) if isinstance(o, Regex) else Paths.written(o) for o in paths]
    for pattern in (one.text for one in paths if isinstance(one, Regex)):
        if (whole := common_path([Paths.matching(pattern)])) is None:
            path = common_path([Paths.matching(f".*(?:{pattern}).*")])
            find = compile_pattern(pattern).search
        elif _has_start_anchor(pattern) or Paths.written(whole).includes(Paths.matching(pattern)):
            path, find = f"{whole.rstrip('/')}/x", compile_pattern(pattern).match
        else:
            continue
        is_found = path and find(path.encode())
        if path and is_found and not any(one.includes(Paths.written(path)) for one in sets):
            return path
    return None


def _check_headers(document: Document, path: KeyPath, part: RouteSettings, *, groups: int) -> None:
    for key in ("request_headers", "response_headers"):
        _check_edits(document, (*path, key), getattr(part, key), groups=groups)
    if (sign_on := part.sign_on) is not None:
        path = *path, "auth", "forward"
        _check_fields(document, (*path, "subrequest_headers"), sign_on.subrequest_headers, groups=0)
        _check_text(document, (*path, "sign_in"), sign_on.sign_in, _in_sign_in, groups=0)


def _check_edits(
    document: Document, path: KeyPath, edits: HeadersSection | None, *, groups: int
) -> None:
    if edits is not None:
        _check_fields(document, (*path, "set"), edits.set, groups=groups)
        _check_fields(document, (*path, "add"), edits.add, groups=groups)


def _check_fields(
    document: Document, path: KeyPath, fields: Mapping[str, str], *, groups: int
) -> None:
    for name, text in fields.items():
        _check_text(document, (*path, name), text, _in_header, groups=groups)
        if "request_headers" not in path and text.endswith((" always", " always;")):
            message = "always is an option in nginx, but a part of the value here"
            document.tolerate(
                (*path, name), message, "remove it: the field is set for every status"
            )


def _check_text(
    document: Document, path: KeyPath, text: str | None, remedy: _Remedy, *, groups: int
) -> None:
    for found in _find_variables(text or ""):
        is_word = found["name"] in _WORDS and _ends_in_path(found.string, 0, found.start())
        if not is_word and int(found["group"] or 0) <= groups:
            message = f"{found[0]} is a variable in nginx, but not here"
            is_new = found["name"] == "remote_user" or path[-1] == "sign_in"
            document.tolerate(path, message, remedy(found), remedy_version="0.5.0" * is_new)
            return


def _our_variable(found: re.Match[str]) -> str:
    """Return how gslb writes a variable of nginx; "" if it has no such variable."""
    name = found["name"] or ""
    prefix, _, rest = name.partition("_")
    by_prefix = {
        "http": f"{{header:{rest.replace('_', '-')}}}",
        "cookie": f"{{cookie:{rest}}}",
        "arg": f"{{query:{rest}}}",
    }
    return _OURS.get(name) or by_prefix.get(prefix, "")


def _in_header(found: re.Match[str]) -> str:
    ours = _our_variable(found)
    return f"write {ours}" if ours else "gslb has others: see docs/reference/routing.md#variables"


def _in_sign_in(_: re.Match[str]) -> str:
    return "write the original URL as {scheme}://{host}{target}" + _LITERAL


def _in_redirect(found: re.Match[str]) -> str:
    ours = _our_variable(found)
    if ours == "{target}":
        return "write {path}?{query}" + _LITERAL
    if ours in {"{path}", "{query}"}:
        return f"write {ours} in `to`{_LITERAL}"
    return _FOR_GROUPS + _LITERAL


def _in_rewrite(found: re.Match[str]) -> str:
    number = found["group"] or 1
    return f"write \\{number} in `substitute` for a group of `regex`{_LITERAL}"


def _in_log(found: re.Match[str]) -> str:
    return f"write {_our_variable(found) or 'a field in braces'}: see docs/reference/logs.md"


def _check_log(document: Document, path: KeyPath, log: RequestLogRule | None) -> None:
    if log is None:
        return
    if log.format not in {"json", "json_extended"} and "{" not in log.format:
        remedy = "write json, or a template with fields in braces: see docs/reference/logs.md"
        document.tolerate((*path, "format"), "each line would be just this text", remedy)
    else:
        _check_text(document, (*path, "format"), log.format, _in_log, groups=0)

    written = str(document.at(*path, "file"))  # the model has the absolute path
    if _is_off(written):
        remedy = f"for no log, remove `{path[-1]}`"
    elif written != "stdout" and _is_other_target(written):
        remedy = "write a path, or stdout, which systemd passes on to the journal and to syslog"
    elif _is_for_a_shell(written):
        remedy = _UNEXPANDED
    elif _find_named(written):
        remedy = "a log has one file, and its name has no variables"
    elif _find_log_option(written):
        remedy = "write only the path here, and the format in `format`"
    else:
        return
    document.tolerate((*path, "file"), f"{written!r} is taken as the name of a file", remedy)
