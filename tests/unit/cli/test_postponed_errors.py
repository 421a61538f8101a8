import pytest

from gslb.cli.older_nodes import postponed_errors
from gslb.config.files.yaml_reader import PROBLEMS_MAX, read
from gslb.errors import ConfigError, ConfigProblem

NEEDS_KEY = ConfigProblem("gslb.yaml", 3, "", "this is open", "write a new key", "0.5.0")


def test_an_error_is_a_warning_while_a_node_would_refuse_its_remedy():
    [warning] = postponed_errors([NEEDS_KEY], {"edge-1": "0.4.0"})
    assert warning.startswith("warning: gslb.yaml:3: this is open (write a new key)")


@pytest.mark.parametrize("older", [{}, {"edge-1": "0.5.0"}])
def test_an_error_counts_once_all_nodes_know_its_remedy(older):
    with pytest.raises(ConfigError, match="this is open"):
        postponed_errors([NEEDS_KEY], older)


def test_an_error_beyond_the_listed_ones_is_not_postponed_with_them():
    document = read("gslb.yaml", b"cluster: a")
    for _ in range(PROBLEMS_MAX + 1):
        document.tolerate((), "this is open", "write a new key", remedy_version="0.5.0")
    assert postponed_errors(document.tolerated, {"edge-1": "0.4.0"})

    document.tolerate((), "this is empty", "remove it")
    with pytest.raises(ConfigError, match="more than 100 errors"):
        postponed_errors(document.tolerated, {"edge-1": "0.4.0"})
