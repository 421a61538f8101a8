"""A rule for a country that doesn't exist is an error, with which nodes still load the files."""

import pytest

from gslb.config.files.source import KeyChecks
from gslb.config.load import load
from tests.support.config.config_files import FILES, changed, write

GEO = "[{geo: {countries: {%s: [west]}}}, nearest]"


@pytest.mark.parametrize(
    ("rules", "more", "expected"),
    [
        (f"steering: {GEO % 'GB'}", "", {}),
        (f"steering: {GEO % 'XK'}", "", {}),
        (f"steering: {GEO % 'UK'}", "", {"steering[0].geo.countries.UK": "GB"}),
        (
            f"steering: {GEO % 'QQ'}",
            "geo: {corrections: {10.0.0.0/8: {country: QQ, latitude: 1, longitude: 1}}}",
            {},
        ),
        ("by_location: {countries: {EL: [nearest]}}", "", {"by_location.countries.EL": "GR"}),
        (
            f"by_location: {{continents: {{EU: {GEO % 'QQ'}}}}}",
            "",
            {"by_location.continents.EU[0].geo.countries.QQ": "its ISO 3166-1 code"},
        ),
    ],
)
def test_rules_for_countries_that_do_not_exist(tmp_path, rules, more, expected):
    write(
        tmp_path, FILES | {"gslb.yaml": changed("gslb.yaml", "steering: [nearest]", rules) + more}
    )
    errors = load(tmp_path, environment={}, keys=KeyChecks()).tolerated
    assert {error.path: error.remedy for error in errors} == {
        f"services.www.example.com.{path}": f"write {code}, or remove it"
        for path, code in expected.items()
    }
