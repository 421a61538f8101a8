"""The schema of error pages. Their files are part of the configuration, like zone files."""

import re
from pathlib import Path
from typing import Annotated

from pydantic import PlainValidator, ValidationInfo

from gslb.model.keys import Hint, WrittenAs, fitting, refusal
from gslb.model.routes import ErrorPage
from gslb.model.types import context_of, path

# A page is written at once, also under overload, so a slow client holds all of it in memory.
PAGE_BYTES_MAX = 64 << 10

_CONTENT_TYPES = {
    ".html": b"text/html; charset=utf-8",
    ".json": b"application/json",
    ".txt": b"text/plain; charset=utf-8",
}
_is_error_status = re.compile(r"[45][0-9][0-9]").fullmatch


def _read_page(value: object, info: ValidationInfo) -> ErrorPage:
    if not isinstance(value, str) or Path(value).suffix not in _CONTENT_TYPES:
        remedy = f"write the path of a file that ends in one of {', '.join(_CONTENT_TYPES)}"
        raise refusal(f"{value!r} is not an error page", remedy)

    file = Path(path(value, info))
    try:
        body = context_of(info).read_file(file, PAGE_BYTES_MAX)
    except OSError as error:
        remedy = "copy it to every host, together with the YAML files"
        raise refusal(f"can't read {file}: {error.strerror}", remedy) from None
    if len(body) > PAGE_BYTES_MAX:
        remedy = "load its pictures and styles from another host"
        raise refusal(f"{file} is larger than {PAGE_BYTES_MAX >> 10} KiB", remedy)
    return ErrorPage(_CONTENT_TYPES[file.suffix], body)


ErrorStatus = Annotated[
    str,
    Hint("status"),
    fitting(_is_error_status, "is not the status of an error", "write one from 400 to 599"),
]
ErrorPages = dict[
    ErrorStatus, Annotated[ErrorPage, PlainValidator(_read_page), WrittenAs(str), Hint("path")]
]
