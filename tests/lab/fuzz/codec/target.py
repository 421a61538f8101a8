"""What libFuzzer runs: `python -m tests.lab.fuzz.codec.target server|client [options of libFuzzer]`.

`make -C tests/lab fuzz-codec` does.
"""

import os
import sys

import atheris
import ngh2

from tests.lab.fuzz.codec.conversation import Conversation
from tests.lab.fuzz.codec.frames import Choices

if __name__ == "__main__":
    assert ngh2.__file__.startswith(os.environ["PYTHONPATH"].partition(":")[0]), (
        "this ngh2 has no sanitizer"
    )
    is_server = sys.argv.pop(1) == "server"
    atheris.Setup(sys.argv, lambda data: Conversation(Choices(data), is_server=is_server).run())
    atheris.Fuzz()
