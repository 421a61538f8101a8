"""Names as people type them, and the pages of their list."""

import random

import pytest

from gslb.control.domains.models import Domain
from gslb.control.domains.names import domain_name
from gslb.control.domains.pages import SortedDomains
from gslb.errors import ChangeRefused

LONGEST = ".".join(["a" * 63] * 3 + ["b" * 61])


@pytest.mark.parametrize(
    ("typed", "name"),
    [
        ("\N{NO-BREAK SPACE} Shop.Customer.Example.\n", "shop.customer.example"),
        ("Bücher.example", "xn--bcher-kva.example"),
        ("XN--BCHER-KVA.example", "xn--bcher-kva.example"),
        ("straße。example。", "xn--strae-oqa.example"),
        ("1.2.3.example", "1.2.3.example"),
        (f"{LONGEST}.", LONGEST),
    ],
)
def test_each_spelling_of_a_domain_gives_its_ascii_name(typed, name):
    assert domain_name(typed) == name


@pytest.mark.parametrize(
    ("typed", "cause"),
    [
        ("https://shop.example/", "is a URL"),
        (f"https://shop.example/{'a' * 300}", "is a URL"),
        ("ada@shop.example", "is a mail address"),
        ("192.0.2.1", "is an IP address"),
        ("[2001:db8::1]", "is an IP address"),
        ("shop.example:443", "has a port"),
        ("*.shop.example", "is a wildcard"),
        ("\N{FULLWIDTH ASTERISK}.shop.example", "is a wildcard"),
        (" ", "is empty"),
        ("shop..example", "a dot too many"),
        ("my shop.example", "is not a host name"),
        ("_dmarc.shop.example", "is not a host name"),
        ("-a.example", "is not a host name"),
        ("a\n.example", "is not a host name"),
        ("a\ufffd.example", "has a character"),
        ("shop", "is a single label"),
        ("printer.local", "is reserved"),
        (f"{LONGEST}b", "is too long"),
        (f"{'a' * 64}.example", "is too long"),
        ("ü" * 5000, "is too long"),
    ],
    ids=lambda text: ascii(text[:24]),
)
def test_the_refusal_of_a_domain_names_the_cause(typed, cause):
    with pytest.raises(ChangeRefused, match=cause) as refusal:
        domain_name(typed)
    assert len(str(refusal.value)) < 200


@pytest.mark.parametrize("services", [None, ["a"], ["a", "c"]])
def test_pages_list_each_lasting_domain_once_while_others_change(services):
    chance = random.Random(1)
    domains = {f"{n}.example": Domain(f"{n}.example", chance.choice("abc"), 0) for n in range(200)}
    index = SortedDomains(domains)
    listed = []
    while page := index.after(listed[-1] if listed else "", 7, services):
        listed += page
        for name in (page[-1], f"{chance.randrange(400)}.example"):
            domains.pop(name, None)
            index.update(name, chance.choice([None, Domain(name, chance.choice("abc"), 0)]))
    lasting = {name for name, one in domains.items() if one.service in (services or "abc")}
    assert listed == sorted(set(listed))
    assert lasting
    assert lasting <= set(listed)
    assert not (domains.keys() - lasting) & set(listed)
