"""The reloads that take all claims from a name. tests/simulation/test_claims.py has the causes."""

import pytest

from gslb.config.compile.plan import compile_plan
from gslb.control.dns.claims.admission import Admission
from gslb.control.dns.claims.changes import LISTED_MAX, refuse_lost_claims
from gslb.control.dns.claims.codec import summarize
from gslb.control.dns.claims.models import Claim
from gslb.errors import ConfigError
from tests.support.config_files import changed, loaded

CLAIMS = summarize(Claim(f"n{number}.example.com", "shop", ()) for number in range(5000))


def admission(folder, region):
    service = f'services:\n  "*.example.com": {{regions: [{region}], from: kubernetes}}\n'
    folder.mkdir()
    config = loaded(folder, {"gslb.yaml": changed("gslb.yaml", "services:\n", service)})
    plan = compile_plan(config, generation=1, region=None, geo=None)
    return Admission(plan, config.services)


def test_thousands_of_lost_names_make_a_short_error(tmp_path):
    old = admission(tmp_path / "old", "west")
    new = admission(tmp_path / "new", "east")
    with pytest.raises(ConfigError, match="5,000 names would lose all claims") as raised:
        refuse_lost_claims(old, new, {"west": CLAIMS}, tmp_path)
    assert len(raised.value.problems) == LISTED_MAX + 1


def test_names_that_another_region_claims_are_not_lost(tmp_path):
    old = admission(tmp_path / "old", "west")
    new = admission(tmp_path / "new", "east")
    assert refuse_lost_claims(old, new, {"west": CLAIMS, "east": CLAIMS}, tmp_path) is None
