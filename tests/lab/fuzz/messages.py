"""A fuzzer that looks for inputs that take time, and for errors that nobody expects.

Run it with `make -C tests/lab fuzz MINUTES=10`.

It changes the messages of tests/support/inputs/message_readers.py, and goes on with the slowest for their size.
Exits with 1 if an input takes more than SLOW_MS, or raises something that isn't the parser's answer to bad input.
"""

import argparse
import random
import sys
import time
import traceback
import zlib
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import quote_plus, unquote_plus

from tests.support.inputs.message_readers import READERS, Reader, attempt
from tests.support.measuring.cpu_time import cpu_s

SLOW_MS = 50.0  # of CPU time for one input of the largest size
# dnslib is known to take up to 0.3 s for 64 KiB: see "Libraries" in gslb/ARCHITECTURE.md.
SLOW_MS_OF = {"answer": 500.0, "update": 500.0}
INTERRUPT_S = 1.0  # more than any of these limits
KEPT = 32  # inputs for each reader: the slowest ones
ROUND_S = 1.0  # for one reader, then it is the turn of the next
FINDINGS = Path(".cache/messages")


def measure_s(reader: Reader, data: bytes) -> float:
    return cpu_s(lambda: attempt(reader.read, data), INTERRUPT_S)


def is_slow(name: str, taken_s: float) -> bool:
    return 1000 * taken_s > SLOW_MS_OF.get(name, SLOW_MS)


@dataclass
class Search:
    """What was found for one reader."""

    reader: Reader
    rng: random.Random
    kept: list[tuple[float, bytes]] = field(default_factory=list)  # the slowest first
    tried: int = 0
    errors: dict[str, bytes] = field(default_factory=dict)

    def changed(self) -> bytes:
        """One of the slowest inputs or a valid message, with some changes."""
        rng = self.rng
        size_max = self.reader.largest
        data = (
            rng.choice(self.kept)[1]
            if self.kept and rng.random() < 0.8
            else rng.choice(self.reader.seeds)
        )
        for _ in range(rng.randint(1, 4)):
            at = rng.randint(0, len(data))
            size = rng.choice((1, 2, 4, 16, 256))
            piece = data[at : at + size]
            match rng.randrange(5):
                case 0:  # repeat a part
                    data = data[:at] + piece * rng.choice((2, 16, 256, 4_096)) + data[at:]
                case 1:  # move one
                    to = rng.randint(0, len(data))
                    data = data[:to] + piece + data[to:]
                case 2:
                    data = data[:at] + data[at + size :]
                case 3:
                    data = data[:at] + bytes([rng.randrange(256)]) + data[at + 1 :]
                case _:  # take one of another input
                    other = rng.choice(self.reader.seeds)
                    start = rng.randint(0, len(other))
                    data = data[:at] + other[start : start + size] + data[at:]
            data = data[:size_max]
        return data

    def run(self, seconds: float) -> None:
        """Tries inputs for so long."""
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            data = self.changed()
            self.tried += 1
            try:
                taken_s = measure_s(self.reader, data)
            except Exception as error:  # noqa: BLE001 - what nobody expects is what is looked for
                where = traceback.extract_tb(error.__traceback__)[-1]
                self.errors.setdefault(
                    f"{type(error).__name__} in {where.name}: {error}"[:120], data
                )
                continue
            if len(self.kept) < KEPT or taken_s > self.kept[-1][0]:
                taken_s = min(taken_s, measure_s(self.reader, data))
                self.kept = sorted([*self.kept, (taken_s, data)], key=lambda entry: -entry[0])[
                    :KEPT
                ]


def save(name: str, data: bytes) -> None:
    """Keep the input of a finding. Its seed can't repeat it, because measured times steer the search."""
    path = FINDINGS / quote_plus(name) / f"{zlib.crc32(data):08x}"
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(data)
    print(f'    To replay: make -C tests/lab fuzz FUZZ="--again {path}"')


def replay(path: Path) -> int:
    """Give a saved input to its reader, and return the exit status."""
    name = unquote_plus(path.parent.name)
    data = path.read_bytes()
    taken_s = min(measure_s(READERS[name], data) for _ in range(2))
    print(f"{1000 * taken_s:.1f} ms")
    return int(is_slow(name, taken_s))


def main() -> int:
    """Fuzz the parsers, and return the exit status."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--minutes", type=float, default=10.0)
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1 << 32))
    parser.add_argument("--again", type=Path, help="run only the input of a finding")
    options = parser.parse_args()
    if options.again:
        return replay(options.again)
    print(f"seed {options.seed}, {options.minutes:g} minutes", flush=True)
    searches = {
        name: Search(reader, random.Random(options.seed)) for name, reader in READERS.items()
    }
    end = time.monotonic() + 60 * options.minutes
    while time.monotonic() < end:
        for search in searches.values():
            search.run(ROUND_S)
    failed = False
    print(f"{'parser':16}{'inputs':>10}{'slowest':>10}  its size and its beginning")
    for name, search in searches.items():
        taken_s, data = search.kept[0]
        slow = is_slow(name, taken_s)
        failed = failed or slow or bool(search.errors)
        summary = (
            f"{name:16}{search.tried:10,}{1000 * taken_s:7.1f} ms  "
            f"{len(data):,} bytes {data[:48]!r}"
        )
        print(summary + ("   TOO SLOW" if slow else ""))
        if slow:
            save(name, data)
        for error, cause in search.errors.items():
            print(f"    {error}\n        by {cause[:200]!r}")
            save(name, cause)
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
