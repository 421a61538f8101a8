"""Sentences about a service, a region or a name, which are printed once for all their subjects."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Annotated

from gslb.common.text import some_names
from gslb.model.keys import doc

LISTED_MAX = 5  # names in the text of one remark


@dataclass(frozen=True, slots=True)
class Remark:
    """A note of `gslb check`, or an effect of a change. The text doesn't repeat the subject."""

    subject: Annotated[str, doc("a service, region or name; empty for the whole cluster")]
    text: str

    def __str__(self) -> str:
        return f"{self.subject}: {self.text}" if self.subject else self.text


def about(subjects: Iterable[str], text: str) -> Iterator[Remark]:
    """Yield the same remark about each subject."""
    return (Remark(subject, text) for subject in sorted(subjects))


def as_remarks(items: Iterable[Remark | str]) -> list[Remark]:
    """Return each remark once. A plain text is one without a subject."""
    return list(dict.fromkeys(Remark("", one) if isinstance(one, str) else one for one in items))


def grouped(remarks: Iterable[Remark]) -> list[str]:
    """Return each text once, as in `a, b, c and 997 more: text`."""
    subjects: dict[str, set[str]] = {}
    for remark in remarks:
        subjects.setdefault(remark.text, set()).add(remark.subject)
    return [str(Remark(some_names(names - {""}), text)) for text, names in subjects.items()]


def abbreviate(names: list[str]) -> str:
    """Return the first names of a list, for the text of a remark."""
    return ", ".join(names[:LISTED_MAX]) + (" …" if len(names) > LISTED_MAX else "")
