"""Reads and writes hosts.yaml, which has the addresses of the hosts of regions.

The configuration has only the addresses in DNS answers. They don't say which host has which, and a
floating address or that of a load balancer belongs to none. A region needs no entry as long as its
only host has the published address.
"""

from pathlib import Path
from typing import Annotated

from annotated_types import MinLen
from pydantic import TypeAdapter, ValidationError

from gslb.config.files import yaml_reader
from gslb.errors import ConfigError, GslbError
from gslb.model.types import Address
from gslb.tools.yaml_values import flow

HOST_LIST = "hosts.yaml"

# The addresses of each host, by region and by the name of the host's folder.
HostList = dict[str, dict[str, Annotated[tuple[Address, ...], MinLen(1)]]]


def read_host_list(directory: Path) -> HostList:
    """Read the list in a cluster's folder; an empty one if it has none. Raises `GslbError`."""
    try:
        document = yaml_reader.read(HOST_LIST, (directory / HOST_LIST).read_bytes())
    except FileNotFoundError:
        return {}
    if document.problems:
        raise ConfigError(document.problems)
    try:
        return TypeAdapter(HostList).validate_python(document.tree)
    except ValidationError as error:
        path = ".".join(map(str, error.errors()[0]["loc"]))
        raise GslbError(
            f"{HOST_LIST}: {path} is invalid: below each region, write the folder of each host with "
            "its IP addresses, as in `eu-west: [192.0.2.80]`"
        ) from None


def host_list_text(listed: HostList) -> str:
    """Return the text of the file."""
    lines = ["# The hosts of regions: their folders in hosts/, and addresses. ssh uses the first."]
    for region, hosts in listed.items():
        lines.append(f"{flow(region)}:" if hosts else f"{flow(region)}: {{}}")
        lines += [f"  {flow(name)}: {flow(addresses)}" for name, addresses in hosts.items()]
    return "\n".join(lines if listed else [*lines, "{}"]) + "\n"


def listed_folders(listed: HostList, name: str) -> list[str]:
    """Return the folders of the hosts that have this region or this address."""
    return [
        folder
        for region, hosts in listed.items()
        for folder, addresses in hosts.items()
        if name == region or name in addresses
    ]
