"""Formats records for the parent zone: as a zone file, Route 53 JSON, or Terraform."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable, Mapping

from gslb.model import Record


def zone_file(records: Iterable[Record]) -> str:
    """Format records as lines of an RFC 1035 zone file, with absolute names."""
    rows = [
        (f"{record.owner}.", str(record.ttl_s), "IN", record.type, record.data)
        for record in records
    ]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)][:-1]
    return "\n".join(" ".join((*map(str.ljust, row, widths), row[-1])) for row in rows)


def route53(records: Iterable[Record]) -> str:
    """Format records for `aws route53 change-resource-record-sets --change-batch`."""
    changes = [
        {
            "Action": "UPSERT",
            "ResourceRecordSet": {
                "Name": f"{owner}.",
                "Type": kind,
                "TTL": record_set[0].ttl_s,
                "ResourceRecords": [{"Value": record.data} for record in record_set],
            },
        }
        for (owner, kind), record_set in _record_sets(records).items()
    ]
    return json.dumps({"Changes": changes}, indent=2)


def terraform(records: Iterable[Record]) -> str:
    """Format records as AWS provider resources in the hosted zone `var.parent_zone_id`."""
    resources = []
    for (owner, kind), record_set in _record_sets(records).items():
        resource_name = re.sub(r"[^a-z0-9-]+", "_", f"gslb {owner} {kind.lower()}")
        resources.append(
            f'resource "aws_route53_record" "{resource_name}" {{\n'
            f"  zone_id = var.parent_zone_id\n"
            f'  name    = "{owner}"\n'
            f'  type    = "{kind}"\n'
            f"  ttl     = {record_set[0].ttl_s}\n"
            f"  records = {json.dumps([record.data for record in record_set])}\n"
            f"}}"
        )
    return "\n\n".join(resources)


def _record_sets(records: Iterable[Record]) -> Mapping[tuple[str, str], list[Record]]:
    groups: dict[tuple[str, str], list[Record]] = {}
    for record in records:
        groups.setdefault((record.owner, record.type), []).append(record)
    return groups


FORMATS: Mapping[str, Callable[[Iterable[Record]], str]] = {
    "zone": zone_file,
    "route53": route53,
    "terraform": terraform,
}
