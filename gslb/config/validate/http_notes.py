"""The notes of ``gslb check`` about the URLs of services, and their checks."""

from collections.abc import Iterator
from urllib.parse import urlsplit

from gslb.common.remarks import Remark, abbreviate
from gslb.config.files.zone_names import zone_of
from gslb.config.schema.config import Config
from gslb.config.validate.urls import (
    has_front_door,
    http_urls,
)
from gslb.edge.dns.wire import HTTPS
from gslb.edge.dns.zone_builder import wire_name
from gslb.edge.dns.zone_image import ZoneImage
from gslb.health.check import CheckRule
from gslb.health.checks.exec import ExecCheck
from gslb.health.checks.http import HttpCheck


def note_wildcard_urls(config: Config) -> Iterator[str]:
    """Note wildcard services whose redirect URLs lose the name that the client requested."""
    if not has_front_door(config):
        return
    for name, service in config.services.items():
        if name[0] != "*":
            continue
        ambiguous = [
            region for region in service.regions if "*" not in service.urls.get(region, "")
        ]
        if ambiguous:
            yield (
                f"{name}: the front door sends its clients to {', '.join(ambiguous)} by a URL that "
                "doesn't identify the requested name. "
                f'Write `urls: {{{ambiguous[0]}: "https://*.{ambiguous[0]}.{name[2:]}"}}`'
            )


def note_https_records(config: Config) -> Iterator[Remark]:
    """Note services with an HTTPS record, which makes browsers use TLS, and a plain region."""
    for name in config.services:
        image = config.zone_images.get(zone_of(name, config.zone_images) or "")
        if image is None or HTTPS not in (ZoneImage(image.data).get(wire_name(name)) or {}):
            continue

        if unencrypted := http_urls(config.services[name], config.regions):
            yield Remark(
                name,
                f"browsers use TLS alone, since it has an HTTPS record. Their url is "
                f"http: {', '.join(unencrypted)}",
            )


def note_unchecked_mirrors(config: Config) -> Iterator[Remark]:
    """Note services with download mirrors that would stay up although they refuse all downloads."""
    for name, service in config.services.items():
        checks = (config.regions[one].written_check for one in service.mirrors(config.regions))
        if not _checks_content(service.check) and not all(map(_checks_content, checks)):
            yield Remark(
                name,
                "a download mirror that responds with 403 keeps its clients. Check a file: "
                "`check: {type: http, path: /FILE}`",
            )


def note_unchecked_ports(config: Config) -> Iterator[Remark]:
    """Note regions with `keep_scheme`, which get clients on two ports, if only one is checked."""
    for name, service in config.services.items():
        checked = {}
        for region in (config.regions[one] for one in service.regions):
            if region.keep_scheme:
                urls = (rule.url or region.url for rule in (region.check, service.check) if rule)
                checked[region.region] = {urlsplit(url).scheme for url in urls}
        for scheme, port, remedy in (
            ("http", 80, 'Give each region `check: {type: http, url: "http://HOST", path: /FILE}`'),
            ("https", 443, "Give the service a `check` without `url`"),
        ):
            if unchecked := [one for one, schemes in checked.items() if scheme not in schemes]:
                yield Remark(
                    name, f"no check uses port {port} of {abbreviate(unchecked)}. {remedy}"
                )


def _checks_content(rule: CheckRule | None) -> bool:
    return rule is not None and isinstance(rule.check, HttpCheck | ExecCheck)
