"""Collects what an import couldn't translate exactly: notes, and differences to accept."""

from collections.abc import Collection, Iterator

from gslb.common.text import one_line

NAMES_MAX = 5  # names listed in one note


class ImportNotes:
    """The notes and errors of an import.

    Notes are kept in the order in which they were first added, each with the names it applies to.

    Args:
        accepted: The names whose differences are reported as notes instead of errors.
        accept_all: Whether the differences of all names are accepted.
    """

    def __init__(self, accepted: Collection[str] = (), *, accept_all: bool = False) -> None:
        self._accepted = {name.lower().removesuffix(".") for name in accepted}
        self._accept_all = accept_all
        self._names: dict[str, dict[str, None]] = {}
        self._errors: dict[str, None] = {}

    def add(self, text: str, name: str = "") -> None:
        """Add a note, optionally about one name."""
        names = self._names.setdefault(one_line(text), {})
        if name:
            names[one_line(name)] = None

    def add_difference(self, name: str, problem: str, result: str) -> None:
        """Report that the clients of a name would get different answers than before.

        This is an error unless the user has accepted the differences of the name.

        Args:
            name: The name of the record.
            problem: What can't be translated, and what would help.
            result: What the import does instead.
        """
        if self._accept_all or name in self._accepted:
            self.add(f"{problem}. Accepted: {result}", name)
        else:
            self._errors[one_line(f"{name}: {problem}. If you accept this, {result}")] = None

    @property
    def errors(self) -> list[str]:
        """The differences that aren't accepted, one line each."""
        return list(self._errors)

    def __iter__(self) -> Iterator[str]:
        """Iterate over the notes, one line each: `www.example.com: …`."""
        for text, names in self._names.items():
            listed = list(names)[:NAMES_MAX]
            if len(names) > NAMES_MAX:
                listed.append(f"{len(names) - NAMES_MAX} more")
            yield f"{', '.join(listed)}: {text}" if listed else text
