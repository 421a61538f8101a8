"""Every response of the admin API has a type, at an edge and at a region node."""

import asyncio
import dataclasses
import threading
from collections import Counter
from typing import get_type_hints

import aiohttp
import pytest

from gslb.admin import openapi
from gslb.admin.api import OPENAPI
from gslb.admin.demo_api import DEMO_SOCKET
from gslb.admin.handlers import JSON
from gslb.admin.operators import V1
from gslb.common.json_documents import from_json
from gslb.config.files.zone_cache import ZoneCache
from gslb.control.plans import prefix_table_builder
from gslb.node.control import Control
from gslb.node.start import open_node
from gslb.runtime.component import Component
from gslb.runtime.context import CommandLineSettings, NodeOptions
from gslb.runtime.handover import Inherited
from tests.support.clusters.sandbox import Sandbox


@pytest.fixture(params=[("edge", "edge-1"), ("region", "eu-west")], ids=["edge", "region"])
async def control(request, tmp_path, monkeypatch):
    """The control plane of a real node, without workers."""
    role, name = request.param
    monkeypatch.setattr(prefix_table_builder, "TIMEOUT_S", 0)  # the tables take a CPU second
    monkeypatch.setenv(DEMO_SOCKET, str(tmp_path / "demo.sock"))  # adds the demo's endpoints
    options = NodeOptions(
        role=role,
        name=name,
        node_id="here",
        config_directory=Sandbox(tmp_path).config,
        command_line=CommandLineSettings(state_directory=tmp_path / "state"),
        environment={},
        zones=ZoneCache(tmp_path / "state"),
    )
    context = open_node(options, Inherited())
    with context.activate():
        control = Control(context, 0)
        await control.start()
    yield control
    control.stop()
    await control.stopped()
    await asyncio.gather(*context.tasks.running, return_exceptions=True)
    context.sockets.close()
    context.directory.close()


async def get(control, path):
    host, port = control.context.sockets.admin[0].getsockname()
    async with aiohttp.request("GET", f"http://{host}:{port}{V1}{path}") as response:
        assert response.status == 200, await response.text()
        return await response.json()


def is_typed(schema):
    """Whether a response consists only of named schemas."""
    alternatives = schema.get("anyOf") or schema.get("allOf")
    return all(map(is_typed, alternatives)) if alternatives else "$ref" in schema


def untyped_operations(document):
    for path, operations in document["paths"].items():
        if path == V1 + OPENAPI:  # the OpenAPI specification describes it
            continue
        for method, operation in operations.items():
            content = operation["responses"]["2XX"]["content"]
            if JSON in content and not is_typed(content[JSON]["schema"]):
                yield f"{method.upper()} {path}"


def is_status_section(section):
    """Whether a type is a dataclass whose fields all have defaults."""
    return dataclasses.is_dataclass(section) and all(
        field.default is not dataclasses.MISSING or field.default_factory is not dataclasses.MISSING
        for field in dataclasses.fields(section)
    )


@pytest.mark.slow
async def test_the_openapi_document_describes_every_json_response(control):
    document = await get(control, OPENAPI)
    assert list(untyped_operations(document)) == []
    # If two classes have the same name, pydantic prefixes each with its module.
    assert [name for name in document["components"]["schemas"] if "__" in name] == []


@pytest.mark.slow
@pytest.mark.parametrize("path", ["/healthz", "/readyz"])
async def test_the_openapi_document_describes_the_503_of_a_node_that_is_not_ready(control, path):
    responses = (await get(control, OPENAPI))["paths"][path]["get"]["responses"]
    usual = responses["2XX"]["content"][JSON]["schema"]
    error = responses["default"]["content"][JSON]["schema"]  # from a node that is overloaded
    assert responses["503"]["content"][JSON]["schema"] == {"anyOf": [usual, error]}


async def test_the_status_consists_of_typed_sections(control):
    untyped = [
        type(component).__name__
        for component in control.components.all
        if type(component).describe is not Component.describe
        and not is_status_section(get_type_hints(component.describe).get("return"))
    ]
    assert untyped == []

    status = await get(control, "/status")
    sections = control.components.view.status_sections()
    names = Counter(field.name for section in sections for field in dataclasses.fields(section))
    assert names == Counter(status.keys()), "each key belongs to exactly one section"
    for section in sections:
        from_json(section, status)


async def test_the_openapi_document_is_generated_once_while_control_goes_on(control, monkeypatch):
    threads = []
    monkeypatch.setattr(openapi, "document", lambda _: threads.append(threading.current_thread()))
    await asyncio.gather(*(get(control, OPENAPI) for _ in range(3)))
    [thread] = threads
    assert thread is not threading.current_thread()
