"""Reports rules for locations that no client can have. Such a fence would be open."""

from collections.abc import Collection, Iterable, Iterator

from gslb.common.text import some_names
from gslb.config.files.yaml_reader import Document
from gslb.config.schema.config import Config
from gslb.config.schema.plugins import KeyPath
from gslb.config.schema.services import ServiceSection
from gslb.config.validate.zones import path_of
from gslb.errors import GeoError
from gslb.model import Policy
from gslb.steering.geo.centroids import centroid
from gslb.steering.geo.database import Database
from gslb.steering.geo.subdivisions import search, subdivisions_named
from gslb.steering.policies.geo import Geo

# These country codes are in common use, but aren't those of ISO 3166-1.
COMMON_MISTAKES = {"UK": "GB", "EL": "GR"}


def check_countries(document: Document, config: Config) -> None:
    """Check the rules of `geo` and `by_location`. restrictions.py checks those of fences."""
    for name, service in config.services.items():
        path = path_of(document, "services", name)
        rules: dict[KeyPath, Iterable[str]] = {
            policy_path: policy.countries
            for policy_path, policy in _policies(service, path)
            if isinstance(policy, Geo)
        }
        rules[*path, "by_location"] = service.by_location.countries
        for owner, codes in rules.items():
            for code in codes:
                if error := unknown_country(code, config):
                    document.tolerate((*owner, "countries", code), *error)


def unknown_country(code: str, config: Config) -> tuple[str, str] | None:
    """Return a message and a remedy if no client can be in this country."""
    if centroid(code) or any(one.country == code for one in config.geo.corrections.values()):
        return None
    return (
        f"no country has the code {code}, so this rule matches no client",
        f"write {COMMON_MISTAKES.get(code, 'its ISO 3166-1 code')}, or remove it",
    )


def check_subdivisions(document: Document, config: Config) -> None:
    """Check the rules of all services. The database is opened only if one names a subdivision."""
    rules = [
        rule
        for name, service in config.services.items()
        for rule in _rules(service, path_of(document, "services", name))
    ]
    known = {correction.subdivision or "" for correction in config.geo.corrections.values()}
    wanted = {code for _, code in rules} - known
    if wanted and config.geo.database is not None:
        try:
            database = Database(config.geo.database)
        except GeoError:
            return  # it may be only on the nodes, which report a file that they can't open
        try:
            known |= search(database, wanted)
        except GeoError as error:
            document.tolerate(("geo", "database"), str(error), "")
            return

    for path, code in rules:
        if code not in known:
            message = (
                f"the GeoIP database has no subdivision {code}, so this rule matches no client"
            )
            document.tolerate(path, message, _remedy(code[:2], known))


def _rules(service: ServiceSection, path: KeyPath) -> Iterator[tuple[KeyPath, str]]:
    """Yield the path and the code of each rule for a subdivision."""
    for policy_path, policy in _policies(service, path):
        for code in subdivisions_named(policy):
            yield (*policy_path, "subdivisions", code), code
    for code in service.by_location.subdivisions:
        yield (*path, "by_location", "subdivisions", code), code


def _policies(service: ServiceSection, path: KeyPath) -> Iterator[tuple[KeyPath, Policy]]:
    """Yield each policy of a service, with the path of its options."""
    chains: dict[KeyPath, Iterable[Policy]] = {("steering",): service.steering}
    for kind in type(service.by_location).model_fields:
        for location, chain in getattr(service.by_location, kind).items():
            chains["by_location", kind, location] = chain
    for keys, chain in chains.items():
        for index, policy in enumerate(chain):
            yield (*path, *keys, index, policy.name), policy


def _remedy(country: str, known: Collection[str]) -> str:
    if codes := [code for code in known if code.startswith(f"{country}-")]:
        return f"write an ISO 3166-2 code that it has, such as {some_names(codes)}"
    return (
        f"it has no subdivisions of {country}: write the rule for the whole country, or see "
        "docs/reference/steering.md#subdivisions"
    )
