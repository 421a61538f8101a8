"""A confirmation covers the findings that it names, and no others."""

from pathlib import Path

import pytest

from gslb.errors import ConfigError
from gslb.model.findings import (
    LISTED_MAX,
    ConfigFinding,
    accept_option,
    parse_names,
    refuse_unaccepted,
    unaccepted,
)

WEB = ConfigFinding.of("no-servers", "eu", "web", text="web has no server")
MAIL = ConfigFinding.of("no-answer", "mail.example.com", text="mail is gone")


@pytest.mark.parametrize("accepted", ["no-servers/eu/web", "no-servers/eu", "x, no-servers"])
def test_a_name_or_its_first_parts_accept_a_finding(accepted):
    assert unaccepted([WEB, MAIL], parse_names(accepted)) == [MAIL]


@pytest.mark.parametrize("accepted", ["", ",", "yes", "no", "no-servers/e", "no-servers/us/web"])
def test_nothing_else_accepts_it(accepted):
    assert unaccepted([WEB], parse_names(accepted)) == [WEB]


def test_a_refusal_has_the_whole_option_that_is_needed():
    with pytest.raises(ConfigError, match=f"--accept {MAIL.name},{WEB.name}`") as refusal:
        refuse_unaccepted([WEB, MAIL], {MAIL.name}, Path())
    assert MAIL.text not in str(refusal.value)
    refuse_unaccepted([WEB, MAIL], {MAIL.name, WEB.name}, Path())


def test_a_long_list_is_cut_and_hides_no_other_kind():
    pools = [ConfigFinding.of("no-servers", "eu", f"p{number}", text="") for number in range(5000)]
    *listed, rest, other = unaccepted([*pools, MAIL], ())
    assert len(listed) == LISTED_MAX
    assert (rest.text, other) == ("and 4,990 more like these", MAIL)
    assert accept_option([*listed, rest]) == "--accept no-servers/eu"


def test_any_subject_is_one_part_of_one_name_and_safe_in_a_shell():
    finding = ConfigFinding.of("no-answer", "*.a/b,c $(d)", text="")
    assert accept_option([finding]) == "--accept 'no-answer/*.a%2Fb%2Cc%20%24%28d%29'"
