"""Tells which configured header fields may have secrets. Only their names show that."""

import re

is_secret_field = re.compile(
    r"auth(?!enticate)|cookie|(?<!allow-)credential|jwt|key|passw|secret|signature|token|verif",
    re.IGNORECASE,
).search
