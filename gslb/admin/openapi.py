"""Generates the OpenAPI 3.1 document from the types that the admin API's handlers use."""

import asyncio
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import is_dataclass
from types import UnionType
from typing import Any, get_args

from aiohttp import web
from pydantic import TypeAdapter
from pydantic.json_schema import GenerateJsonSchema, JsonSchemaMode

from gslb import __version__
from gslb.admin.handlers import JSON, Operation
from gslb.admin.responses import ErrorResponse
from gslb.common.json_documents import JsonObject, dumps

DESCRIPTION = """\
Every node of a cluster serves this API. Every change can be previewed with `dry_run=yes`.
On a node's own host, reading needs no token, and changes need none over the node's Unix socket."""
SCHEMA_REF_TEMPLATE = "#/components/schemas/{model}"

# Identifies a schema by its operation and its role: "body", "response", "preview", "error", or the
# name of a section of the response.
Key = tuple[Operation, str]


class _SchemaGenerator(GenerateJsonSchema):
    """Omits the titles that pydantic derives from field names."""

    def field_title_should_be_set(self, schema: object) -> bool:
        return False


class DocumentEndpoint:
    """Serves the document of some operations, which must all be there by the first request.

    Generating it takes a third of a second. That happens once, and outside the event loop, which
    also decides failovers.
    """

    def __init__(self, operations: Iterable[Operation]) -> None:
        self._operations = operations
        self._text: str | None = None
        self._lock = asyncio.Lock()

    async def serve(self) -> web.Response:
        async with self._lock:
            if self._text is None:
                self._text = dumps(await asyncio.to_thread(document, self._operations)) + "\n"
        return web.json_response(text=self._text)


def document(operations: Iterable[Operation]) -> JsonObject:
    """Return the OpenAPI document for these operations."""
    operations = sorted(operations, key=lambda operation: (operation.path, operation.method))
    adapters = [
        (key, mode, TypeAdapter(payload_type))
        for key, mode, payload_type in _typed_payloads(operations)
    ]
    generated, definitions = TypeAdapter.json_schemas(
        adapters, ref_template=SCHEMA_REF_TEMPLATE, schema_generator=_SchemaGenerator
    )
    schemas = {key: schema for (key, _), schema in generated.items()}
    paths: dict[str, JsonObject] = {}
    for operation in operations:
        paths.setdefault(operation.path, {})[operation.method.lower()] = _operation(
            operation, schemas
        )
    return {
        "openapi": "3.1.0",
        "info": {"title": "gslb", "version": __version__, "description": DESCRIPTION},
        "servers": [{"url": "/"}],
        "security": [{"token": []}, {}],
        "paths": paths,
        "components": {
            "schemas": definitions.get("$defs", {}),
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
        },
    }


def _typed_payloads(operations: Iterable[Operation]) -> Iterator[tuple[Key, JsonSchemaMode, Any]]:
    """Yield the key, schema mode and type of each request body and typed response."""
    for operation in operations:
        yield (operation, "error"), "serialization", ErrorResponse
        if operation.body is not None:
            yield (operation, "body"), "validation", operation.body
        for name, call in (("response", operation.handler), ("preview", operation.preview)):
            if call is not None and _is_typed(call.returns):
                yield (operation, name), "serialization", call.returns
        for section in operation.sections:
            yield (operation, section.__name__), "serialization", section


def _is_typed(response_type: object) -> bool:
    """Return whether a handler's return type is a dataclass, or a union of them."""
    if isinstance(response_type, UnionType):
        return all(map(is_dataclass, get_args(response_type)))
    return is_dataclass(response_type)


def _operation(operation: Operation, schemas: Mapping[Key, JsonObject]) -> JsonObject:
    """Return the Operation Object for one method on one path."""
    if operation.preview:
        description = "The result of the change, or its preview with `dry_run=yes`"
    else:
        description = "Success"
    segments = re.findall(r"\w+", operation.path.removeprefix("/v1"))
    entry: JsonObject = {
        "operationId": "_".join([operation.method.lower(), *segments]),
        "summary": operation.summary,
        "parameters": [*_parameters(operation)],
        "responses": {
            "2XX": {
                "description": description,
                "content": {operation.media: {"schema": _response_schema(operation, schemas)}},
            },
            "default": {
                "description": "Error",
                "content": {JSON: {"schema": schemas[operation, "error"]}},
            },
        },
    }
    if operation.is_probe:
        bodies = [schemas[operation, "response"], schemas[operation, "error"]]
        entry["responses"]["503"] = {
            "description": "The node isn't ready, or can't take the request",
            "content": {JSON: {"schema": {"anyOf": bodies}}},
        }
    if operation.body is not None:
        entry["requestBody"] = {
            "required": True,
            "content": {JSON: {"schema": schemas[operation, "body"]}},
        }
    return entry


def _response_schema(operation: Operation, schemas: Mapping[Key, JsonObject]) -> JsonObject:
    """Return the schema of a successful response, including that of a dry run."""
    if operation.media != JSON:
        return {"type": "string"}
    if operation.sections:
        return {"allOf": [schemas[operation, section.__name__] for section in operation.sections]}
    response = schemas.get((operation, "response"), {"type": "object"})
    if not operation.preview:
        return response
    preview = schemas.get((operation, "preview"), {"type": "object"})
    return response if response == preview else {"anyOf": [response, preview]}


def _parameters(operation: Operation) -> Iterator[JsonObject]:
    """Yield a Parameter Object for each path parameter and each query parameter."""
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
