"""Generates the OpenAPI 3.1 document from the types that the admin API's handlers use."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import is_dataclass
from typing import Any

from pydantic import TypeAdapter
from pydantic.json_schema import GenerateJsonSchema, JsonSchemaMode

from gslb import __version__
from gslb.admin.handlers import JSON, Operation

ABOUT = """\
Every node of a cluster answers. Every change takes `dry_run=yes`.
On a node's own host, reading needs no token, and changes need none over the node's Unix socket."""
SHARED = "#/components/schemas/{model}"
ERROR = {
    "type": "object",
    "required": ["error"],
    "properties": {
        "error": {"type": "string", "description": "what is wrong, and what would be right"}
    },
}

Key = tuple[Operation, str]


class _SchemaGenerator(GenerateJsonSchema):
    """Omits the titles that pydantic derives from field names."""

    def field_title_should_be_set(self, schema: object) -> bool:
        return False


def document(operations: Iterable[Operation]) -> dict[str, Any]:
    """Returns the OpenAPI document for these operations."""
    operations = sorted(operations, key=lambda operation: (operation.path, operation.method))
    typed = [
        (key, mode, TypeAdapter(payload_type))
        for key, mode, payload_type in _typed_payloads(operations)
    ]
    generated, shared = TypeAdapter.json_schemas(
        typed, ref_template=SHARED, schema_generator=_SchemaGenerator
    )
    schemas = {key: schema for (key, _), schema in generated.items()}
    paths: dict[str, dict[str, Any]] = {}
    for operation in operations:
        paths.setdefault(operation.path, {})[operation.method.lower()] = _operation(
            operation, schemas
        )
    return {
        "openapi": "3.1.0",
        "info": {"title": "gslb", "version": __version__, "description": ABOUT},
        "servers": [{"url": "/"}],
        "security": [{"token": []}, {}],
        "paths": paths,
        "components": {
            "schemas": {**shared.get("$defs", {}), "Error": ERROR},
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
        },
    }


def _typed_payloads(operations: Iterable[Operation]) -> Iterator[tuple[Key, JsonSchemaMode, Any]]:
    """Yields the key, schema mode and type of each request body and dataclass response."""
    for operation in operations:
        if operation.body is not None:
            yield (operation, "body"), "validation", operation.body
        for name, call in (("answer", operation.answer), ("preview", operation.preview)):
            if call is not None and is_dataclass(call.returns):
                yield (operation, name), "serialization", call.returns
        for section in operation.sections:
            yield (operation, section.__name__), "serialization", section


def _operation(operation: Operation, schemas: Mapping[Key, Any]) -> dict[str, Any]:
    """Returns the Operation Object for one method on one path."""
    if operation.preview:
        description = "What has changed; with `dry_run`, what would"
    else:
        description = "The answer"
    segments = re.findall(r"\w+", operation.path.removeprefix("/v1"))
    entry: dict[str, Any] = {
        "operationId": "_".join([operation.method.lower(), *segments]),
        "summary": operation.about,
        "parameters": [*_parameters(operation)],
        "responses": {
            "2XX": {
                "description": description,
                "content": {operation.media: {"schema": _response_schema(operation, schemas)}},
            },
            "default": {
                "description": "Refused",
                "content": {JSON: {"schema": {"$ref": SHARED.format(model="Error")}}},
            },
        },
    }
    if operation.body is not None:
        entry["requestBody"] = {
            "required": True,
            "content": {JSON: {"schema": schemas[operation, "body"]}},
        }
    return entry


def _response_schema(operation: Operation, schemas: Mapping[Key, Any]) -> Any:
    """Returns the schema of a successful response, including that of a dry run."""
    if operation.media != JSON:
        return {"type": "string"}
    if operation.sections:
        return {"allOf": [schemas[operation, section.__name__] for section in operation.sections]}
    answer = schemas.get((operation, "answer"), {"type": "object"})
    if not operation.preview:
        return answer
    preview = schemas.get((operation, "preview"), {"type": "object"})
    return answer if answer == preview else {"anyOf": [answer, preview]}


def _parameters(operation: Operation) -> Iterator[dict[str, Any]]:
    """Yields a Parameter Object for each path parameter and each query parameter."""
    for name in re.findall(r"{(\w+)}", operation.path):
        yield {
            "name": name,
            "in": "path",
            "required": True,
            "schema": {"type": "string", "minLength": 1},
        }
    if operation.query is None:
        return
    schema = operation.query.model_json_schema(schema_generator=_SchemaGenerator)
    for name, field in schema.get("properties", {}).items():
        parameter = {"name": name, "in": "query", "required": name in schema.get("required", ())}
        if "description" in field:
            parameter["description"] = field.pop("description")
        parameter["schema"] = field
        yield parameter
