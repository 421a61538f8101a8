"""Fuzzes the framing of HTTP/1.1: `make -C tests/lab fuzz-framing`.

Pipelined requests and their responses go through the proxy in random pieces. In what it forwards, h11 and llhttp must
find the same messages, with the same bodies, as gslb's parsers find in what it has received. A difference could let a
client smuggle a request, or get the response of another client.
"""

import argparse
import itertools
import logging
import random
import time

from tests.lab.fuzz.framing.conversation import Conversation


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=5, help="0 runs one seed")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="the first")
    options = parser.parse_args()
    print(f"seeds from {options.seed}", flush=True)
    logging.disable(logging.WARNING)  # messages are invalid on purpose
    answered = 0
    end = time.monotonic() + 60 * options.minutes
    for seed in itertools.count(options.seed):
        conversation = Conversation(seed)
        try:
            conversation.run()
        except Exception as error:
            print(conversation.transcript(), flush=True)
            error.add_note(f"To replay: make -C tests/lab fuzz-framing SEED={seed} MINUTES=0")
            raise
        answered += len(conversation.responses)
        if time.monotonic() >= end:
            break
    print(f"{seed + 1 - options.seed:,} connections, {answered:,} responses: no difference")


if __name__ == "__main__":
    main()
