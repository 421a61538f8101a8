"""Judges the samples of a soak test again, and draws them. This also works while the test runs.

python -m tests.lab.chaos.soak.report build/soak/samples.csv --plot docs/pictures/soak.svg
"""

import argparse
import sys
from collections.abc import Sequence
from pathlib import Path

from tests.lab.chaos.soak.cluster import SPARED
from tests.lab.chaos.soak.growth import KINDS, Sample, Verdict, judge, levels, read, series_of
from tests.lab.chaos.soak.plot import chart


def report(samples: Sequence[Sample]) -> Verdict:
    """Print the levels of each series that is long enough, and the failures."""
    for series in sorted(series_of(samples), key=lambda one: (one[0].kind, one[0].name)):
        if found := levels(series):
            first, last = series[0], series[-1]
            print(
                f"{first.name} ({first.kind}), {(last.at_s - first.at_s) / 60:.0f} min: "
                f"first {first.value:g}, levels {', '.join(f'{one:g}' for one in found)}, "
                f"last {last.value:g} {KINDS[first.kind].unit}"
            )
    verdict = judge(samples)
    for failure in verdict.failures:
        print(f"failure: {failure}")
    return verdict


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("samples", type=Path)
    parser.add_argument("--plot", type=Path, help="write an SVG picture to this file")
    options = parser.parse_args()
    samples = read(options.samples)
    if options.plot:
        options.plot.write_text(chart(samples, SPARED))
    verdict = report(samples)
    print(verdict.summary)
    return int(bool(verdict.failures))


if __name__ == "__main__":
    sys.exit(main())
