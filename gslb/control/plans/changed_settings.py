"""Names the settings in which two configurations differ, for the event of a reload."""

from collections.abc import Iterator, Mapping

from pydantic import BaseModel

from gslb.config.schema.config import Config


def changed_settings(old: Config, new: Config) -> list[str]:
    """Return keys such as `services.www.regions`. Values are omitted, since they may be secret."""
    keys = []
    for section, *path in _differences(old.as_written(), new.as_written()):
        if section == "zone_images":
            keys.append(f"zones.{path[0]}.records")
        elif section not in {"zone_notes", "tolerated"}:
            keys.append(".".join((section, *path)))
    return list(dict.fromkeys(keys))


def _differences(old: object, new: object) -> Iterator[tuple[str, ...]]:
    """Yield the path of each value that differs. A list counts as one value."""
    if old == new:
        return
    old_entries = _entries(old)
    new_entries = _entries(new)
    if old_entries is None or new_entries is None:
        yield ()
        return
    for key in {**old_entries, **new_entries}:
        for path in _differences(old_entries.get(key), new_entries.get(key)):
            yield (str(key), *path)


def _entries(value: object) -> Mapping[object, object] | None:
    """Return the values of a section by their keys in the files, or None for any other value."""
    if isinstance(value, BaseModel):
        fields = type(value).model_fields
        return {field.alias or name: getattr(value, name) for name, field in fields.items()}
    return value if isinstance(value, Mapping) else None
