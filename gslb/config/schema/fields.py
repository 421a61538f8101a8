"""The schema of header fields whose values may have variables."""

from collections.abc import Mapping
from typing import Annotated, Any

from annotated_types import MaxLen
from pydantic import PlainValidator

from gslb.balancer.routing.rewrite import canonical
from gslb.config.schema.match import field_value
from gslb.config.schema.plugins import refusal_at, suggest
from gslb.http.variables import VARIABLES, ForgeableVariable, HeaderTemplate, UnknownVariable
from gslb.model.keys import Hint, WrittenAs, refusal
from gslb.model.types import FieldName

FIELDS_MAX = 32


def _validate_template(value: object) -> str:
    text = field_value(value)
    braces = "write {{ and }} for literal braces"
    try:
        HeaderTemplate(text)
    except UnknownVariable as error:
        raise refusal(str(error), f"{suggest(error.name, VARIABLES)}; {braces}") from None
    except ForgeableVariable as error:
        remedy = "let the server read the headers Client-Cert and Client-Cert-Subject"
        raise refusal(str(error), remedy) from None
    except ValueError:
        raise refusal("a brace in this value has no partner", braces) from None
    return text


FieldValue = Annotated[str, PlainValidator(field_value), WrittenAs(str), Hint("text")]
FieldTemplate = Annotated[
    str,
    PlainValidator(_validate_template),
    WrittenAs(str),
    Hint("text with [variables](routing.md#variables)"),
]
Fields = Annotated[dict[FieldName, FieldTemplate], MaxLen(FIELDS_MAX)]


def check_editable(path: tuple[str, ...], names: Any, untouchable: frozenset[str]) -> None:
    """Refuse the `names`, a mapping or a list at `path`, if one of them is `untouchable`."""
    for index, name in enumerate(names):
        if canonical(name.encode()).decode() in untouchable:
            field_path = (*path, name if isinstance(names, Mapping) else index)
            remedy = "use the key host of the route" if name.lower() == "host" else "leave it out"
            raise refusal_at(field_path, f"only the proxy sets {name}", remedy)
