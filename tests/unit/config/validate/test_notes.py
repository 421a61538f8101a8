"""The notes that `gslb check` prints for a valid configuration."""

from tests.unit.config.validate.noted_cluster import OTHER, notes_of


def test_one_note_for_all_regions_with_other_balancers(tmp_path):
    [note] = notes_of(
        tmp_path,
        north=OTHER.format(name="north", host=80),
        south=OTHER.format(name="south", host=81),
    )
    assert note.startswith("north, south: the balancer there isn't gslb's")
