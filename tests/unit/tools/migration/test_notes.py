from gslb.tools.migration.notes import ImportNotes


def test_a_note_names_the_first_of_many():
    notes = ImportNotes()
    for number in range(7):
        notes.add("it has no equal", f"n{number}.example.com")
    notes.add("write the addresses")
    first, second = notes
    assert (
        first
        == f"{', '.join(f'n{number}.example.com' for number in range(5))}, 2 more: it has no equal"
    )
    assert second == "write the addresses"


def test_an_export_can_not_write_to_the_terminal():
    notes = ImportNotes()
    notes.add("\x1b]0;title\x07", "\r\n")
    assert all(note.isprintable() for note in notes)


def test_a_difference_is_an_error_unless_its_name_is_accepted():
    notes = ImportNotes(["WWW.example.com."])
    for name in ("www.example.com", "api.example.com", "api.example.com"):
        notes.add_difference(name, "it is odd", "it is left out")
    assert notes.errors == ["api.example.com: it is odd. If you accept this, it is left out"]
    assert list(notes) == ["www.example.com: it is odd. Accepted: it is left out"]
