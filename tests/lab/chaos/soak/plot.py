"""Draws the samples of a soak test as an SVG picture, with one panel for each kind."""

import math
from collections.abc import Iterator, Sequence

from tests.lab.chaos.soak.growth import KINDS, Kind, Sample, series_of

WIDTH, HEADER = 740, 72
PANEL_WIDTH, PANEL_HEIGHT = 358, 160
AXES_WIDTH, AXES_HEIGHT = 290, 96
BLUE, GREY = "#2563eb", "#a8b1bd"


def chart(samples: Sequence[Sample], highlighted: Sequence[str]) -> str:
    """Return the picture. `highlighted` are the nodes whose lines are blue."""
    end_s = max(1.0, *(sample.at_s for sample in samples))
    title = f"Resources during {end_s / 60:.0f} minutes of traffic and faults"
    height = HEADER + PANEL_HEIGHT * math.ceil(len(KINDS) / 2)
    lines = [
        (
            f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" viewBox="0 0 {WIDTH} {height}" '
            'role="img" font-family="sans-serif" font-size="13" fill="#1f2328">'
        ),
        f"<title>{title}</title>",
        '<rect width="100%" height="100%" rx="12" fill="#fff"/>',
        f'<text x="24" y="36" font-size="16" font-weight="bold">{title}</text>',
        (
            f'<text x="24" y="56">Blue: {" and ".join(highlighted)}, which are never restarted. '
            "Grey: the other nodes.</text>"
        ),
    ]
    for number, (name, kind) in enumerate(KINDS.items()):
        row, column = divmod(number, 2)
        left, top = 24 + column * PANEL_WIDTH, HEADER + row * PANEL_HEIGHT
        chosen = [sample for sample in samples if sample.kind == name]
        lines.append(f'<g transform="translate({left} {top})">')
        lines += _panel(kind, chosen, end_s, highlighted)
        lines.append("</g>")
    return "\n".join([*lines, "</svg>", ""])


def _panel(
    kind: Kind, samples: Sequence[Sample], end_s: float, highlighted: Sequence[str]
) -> Iterator[str]:
    left, bottom = 40, 30 + AXES_HEIGHT
    values = [sample.value for sample in samples] or [0]
    lowest = min(values) // 10 * 10  # growth would be hard to see on an axis from 0
    span = _round_up(max(values) - lowest)
    unit = f", in {kind.unit}" if kind.unit.endswith("iB") else ""
    yield f'<text y="16" font-weight="bold">{kind.title}{unit}</text>'
    for share in (0, 0.5, 1):
        y = bottom - share * AXES_HEIGHT
        yield f'<path d="M{left} {y:g}h{AXES_WIDTH}" stroke="#e5e7eb"/>'
        yield _label(left - 6, y + 4, "end", f"{lowest + share * span:g}")
    yield _label(left, bottom + 16, "start", "0")
    yield _label(left + AXES_WIDTH, bottom + 16, "end", f"{end_s / 60:.0f} min")

    def is_highlighted(series: Sequence[Sample]) -> bool:
        return series[0].name.split()[0] in highlighted

    for series in sorted(series_of(samples), key=is_highlighted):
        points = " ".join(
            f"{left + one.at_s / end_s * AXES_WIDTH:.0f},"
            f"{bottom - (one.value - lowest) / span * AXES_HEIGHT:.1f}"
            for one in _corners(series)
        )
        colour = BLUE if is_highlighted(series) else GREY
        yield f'<polyline points="{points}" fill="none" stroke="{colour}"/>'


def _label(x: float, y: float, anchor: str, text: str) -> str:
    return f'<text x="{x:g}" y="{y:g}" text-anchor="{anchor}" font-size="11">{text}</text>'


def _corners(series: Sequence[Sample]) -> Iterator[Sample]:
    """Leave out the samples within a horizontal line, to keep the file small."""
    for at, sample in enumerate(series):
        is_inside = 0 < at < len(series) - 1
        if not (is_inside and series[at - 1].value == sample.value == series[at + 1].value):
            yield sample


def _round_up(value: float) -> float:
    """Return a round number for the length of an axis."""
    value = max(value, 1)
    power = 10 ** math.floor(math.log10(value))
    return next(step * power for step in (1, 1.2, 1.6, 2, 3, 4, 6, 8, 10) if step * power >= value)
