"""The fuzzer's conversations without the sanitizers, so that they keep up with Http2Codec."""

import random
from collections import Counter

import pytest

from tests.lab.fuzz.codec.conversation import Conversation
from tests.lab.fuzz.codec.frames import Choices


@pytest.mark.parametrize(
    ("is_server", "head"), [(True, "RequestReceived"), (False, "ResponseReceived")]
)
def test_random_conversations_get_beyond_the_first_frames(is_server, head):
    rng = random.Random(1)
    events = Counter()
    for _ in range(200):
        conversation = Conversation(Choices(rng.randbytes(100)), is_server=is_server)
        conversation.run()
        events += conversation.events
    assert {
        head,
        "DataReceived",
        "TrailersReceived",
        "StreamClosed",
        "ConnectionClosed",
    } <= events.keys()
