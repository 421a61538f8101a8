"""The note of ``gslb check`` about records that hide a name from a wildcard service.

It is no error, because a name may be meant to have no addresses, such as one that only gets mail,
and the configuration has no way to say so.
"""

from collections.abc import Iterator

from gslb.common.remarks import Remark
from gslb.config.files.zone_names import zone_of
from gslb.edge.dns.hidden_names import hidden_names, names_beside
from gslb.edge.dns.wire import A
from gslb.edge.dns.zone_builder import wire_name
from gslb.edge.dns.zone_image import ZoneImage
from gslb.model import Plan


def hidden_name_notes(plan: Plan) -> Iterator[Remark]:
    """Note the names that get no addresses from a wildcard service, and have none of their own."""
    wildcards = [
        wire_name(name)
        for name, service in plan.services.items()
        if name[0] == "*" and not service.home and zone_of(name, plan.zones)
    ]
    if not wildcards:
        return
    images = (ZoneImage(zone.image.data) for zone in plan.zones.values())
    types = {name: kinds for image in images for name, kinds in image.types()}
    beside = names_beside(wildcards, types)
    types |= dict.fromkeys(map(wire_name, plan.services), frozenset({A}))
    for name, wildcard, cause in hidden_names(beside, types):
        # Without the name in the text, the tenants that have the same record share a note.
        below = cause.rpartition(".")[0]
        record = f"the record {below} below it" if below else cause
        yield Remark(
            name,
            f"it has no addresses, because {record} hides the wildcard {wildcard}. If clients use "
            f'it, give it a record with `type: ALIAS, data: "{wildcard}."`',
        )
