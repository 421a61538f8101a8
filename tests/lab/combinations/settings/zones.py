"""Settings of the edge's DNS server."""

import json
import warnings

import dns.name
import dns.rcode
import dns.rdatatype
import dns.update

from tests.lab.combinations.draft import Draft, Keys
from tests.lab.combinations.resolver import TSIG_KEY, ZONE
from tests.lab.combinations.setting import UNSET, Claims, setting
from tests.lab.combinations.site import ADDRESSES, APPS, REGIONS, WWW
from tests.lab.combinations.trial import Trial

with warnings.catch_warnings(action="ignore"):  # about DSA, which gslb never uses
    import dns.dnssec

INTERNAL = "10.0.0.10"


def _tsig(draft: Draft) -> list[Keys]:
    return [{"key": "tests", "secret": {"file": draft.site.folder / "tsig.key"}}]


def _leads_to_a_region(trial: Trial, *names: str) -> Claims:
    for name in names:
        answer = trial.resolver.addresses(name)
        yield (name, answer), bool(answer) and answer <= {ADDRESSES[one] for one in REGIONS}, True


@setting()
def alias_records(draft: Draft, value: str) -> None:
    records = [{"name": name, "type": "ALIAS", "data": "www"} for name in ("@", "*.alias")]
    draft.zone["records"] += records


@alias_records.promise
def they_have_the_addresses_of_the_service(trial: Trial, value: str) -> Claims:
    return _leads_to_a_region(trial, ZONE, f"a.alias.{ZONE}")


@setting()
def wildcards(draft: Draft, value: str) -> None:
    draft.zone["records"].append({"name": "*.wild", "type": "CNAME", "data": "www"})
    draft.services[APPS] = {}


@wildcards.promise
def any_name_below_is_answered(trial: Trial, value: str) -> Claims:
    return _leads_to_a_region(trial, f"a.wild.{ZONE}", f"a.b.apps.{ZONE}")


@setting()
def internal(draft: Draft, value: str) -> None:
    draft.region["internal"] = {"networks": ["10.0.0.0/8"], "addresses": [INTERNAL]}


@internal.promise
def internal_clients_get_their_address(trial: Trial, value: str) -> Claims:
    yield WWW, trial.resolver.addresses(WWW, subnet="10.1.2.0"), {INTERNAL}
    yield from _leads_to_a_region(trial, WWW)


@setting()
def updates(draft: Draft, value: str) -> None:
    draft.zone["updates"] = _tsig(draft)


@updates.promise
def an_update_is_served(trial: Trial, value: str) -> Claims:
    name = f"_acme-challenge.{WWW}."
    update = dns.update.UpdateMessage(ZONE, keyring=TSIG_KEY)
    update.replace(name, 60, "TXT", "token")
    yield "the update", trial.resolver.exchange(update).rcode(), dns.rcode.NOERROR
    trial.wait(lambda: bool(trial.resolver.query(name, "TXT").answer), "the new record")


@setting()
def transfers(draft: Draft, value: str) -> None:
    draft.zone["secondaries"] = _tsig(draft)


@transfers.promise
def the_zone_is_transferred(trial: Trial, value: str) -> Claims:
    yield WWW, trial.resolver.transfer().get_rdataset("www", "A") is not None, True


@setting(UNSET, "json", "template")
def query_log(draft: Draft, value: str) -> None:
    template = '{{"name":"{name}","more":"{type} {rcode} {region} {subnet} {addresses}"}}'
    draft.dns["query_log"] = {
        "file": draft.site.folder / "row" / "queries",
        "sample": "100%",
        "format": template if value == "template" else value,
    }


@query_log.promise
def each_query_has_a_line(trial: Trial, value: str) -> Claims:
    def names() -> list[str]:
        lines = trial.draft.dns["query_log"]["file"].read_text().split("\n")[:-1]
        return [json.loads(line)["name"] for line in lines]

    asked = [f"logged-{number}.{ZONE}." for number in range(3)]
    for name in asked:
        trial.resolver.query(name, "A")
    trial.wait(lambda: set(asked) <= set(names()), "the lines of the query log")
    yield "the lines", [names().count(name) for name in asked], [1, 1, 1]


@setting(is_fixed=True)
def dnssec(draft: Draft, value: str) -> None:
    draft.zone["dnssec"] = True


@dnssec.promise
def all_answers_so_far_are_signed(trial: Trial, value: str) -> Claims:
    keys = {dns.name.from_text(ZONE): trial.resolver.query(ZONE, "DNSKEY").answer[0]}
    trial.resolver.query(f"none.{ZONE}", "A")
    trial.resolver.query(WWW, "AAAA")
    for response in trial.resolver.responses:
        sets = response.answer + response.authority
        signatures = {(one.name, one.covers): one for one in sets}
        for records in (one for one in sets if one.rdtype != dns.rdatatype.RRSIG):
            signature = signatures.get((records.name, records.rdtype))
            yield records, signature is not None, True
            dns.dnssec.validate(records, signature, keys)
