"""What operators write for a name server without health checks: the zone gets the first region that is up.

health_script.py ADDRESS,ADDRESS TEMPLATE ZONE_FILE [COMMAND ...]: the command makes the server read the file.
"""

import subprocess
import sys
import time
import urllib.request
from pathlib import Path

# as gslb's defaults
INTERVAL_S = 1.0
TIMEOUT_S = 0.8
FALL = 3


def is_well(address: str) -> bool:
    try:
        with urllib.request.urlopen(f"http://{address}/health", timeout=TIMEOUT_S):
            return True
    except OSError:
        return False


def main(addresses: list[str], template: str, file: Path, reload: list[str]) -> None:
    failures = dict.fromkeys(addresses, 0)
    answered = addresses[0]
    while True:
        for address in addresses:
            failures[address] = 0 if is_well(address) else failures[address] + 1
        best = next((address for address in addresses if failures[address] < FALL), answered)
        if best != answered:
            answered = best
            new = file.with_suffix(".new")
            new.write_text(
                template.replace("ADDRESS", best).replace("SERIAL", str(int(time.time())))
            )
            new.replace(file)
            if reload:
                subprocess.run(reload, check=True)
        time.sleep(INTERVAL_S - time.time() % INTERVAL_S)


if __name__ == "__main__":
    main(sys.argv[1].split(","), Path(sys.argv[2]).read_text(), Path(sys.argv[3]), sys.argv[4:])
