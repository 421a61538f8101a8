"""The settings of an access log or a query log."""

from dataclasses import dataclass
from typing import Annotated

from pydantic import AfterValidator, ValidationInfo

from gslb.model.keys import Hint, doc
from gslb.model.types import path


def _file(text: str, info: ValidationInfo) -> str:
    return "" if text == "stdout" else path(text, info)


@dataclass(frozen=True, slots=True)
class RequestLogRule:
    """Where and how a log is written. An empty ``file`` means standard output."""

    file: Annotated[
        str,
        AfterValidator(_file),
        Hint("`stdout` or path"),
        doc("the file to append to; it is recreated if it was moved away"),
    ]
    format: str = "json"
    sample: float = 1.0
