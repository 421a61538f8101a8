"""Query parameters of the admin API: which are accepted, and which are refused by name."""

import pytest
from yarl import URL

from gslb.admin.request_schema import ReloadQuery, read_query
from gslb.control.status.history.models import EventsQuery
from gslb.errors import ChangeRefused


def test_query_parameters_are_converted_to_field_types():
    query = read_query(EventsQuery, URL("?from=2h&limit=30&grouped=yes").query)
    assert (query.begin, query.end, query.limit, query.grouped) == ("2h", None, 30, "yes")


@pytest.mark.parametrize(
    ("model", "query", "message"),
    [
        (
            ReloadQuery,
            "dryrun=yes",
            "dryrun= is unknown; known: dry_run, author, accept, skip_canary",
        ),
        (ReloadQuery, "dry_run=true", "dry_run= should be 'yes' or 'no'"),
        (ReloadQuery, "dry_run=yes&dry_run=yes", "dry_run= appears more than once in the URL"),
        (EventsQuery, "begin=2h", "begin= is unknown; known: from, to, subject, limit, grouped"),
        (EventsQuery, "limit=0", "limit= should be greater than or equal to 1"),
        (EventsQuery, "limit=9999", "limit= should be less than or equal to 5000"),
    ],
)
def test_unknown_or_invalid_query_parameter_gets_400(model, query, message):
    with pytest.raises(ChangeRefused) as refused:
        read_query(model, URL(f"?{query}").query)
    assert (refused.value.status, str(refused.value)) == (400, message)
