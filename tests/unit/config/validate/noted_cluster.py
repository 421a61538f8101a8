"""A valid configuration, and the notes of `gslb check` about a change of it."""

from gslb.config.load import load
from gslb.config.validate.notes import notes
from tests.support.config import config_files
from tests.support.config.config_files import FILES, write

# with an IPv6 address, as west has it
EAST = config_files.EAST.replace('10"]', '10", "2001:db8:2::10"]', 1).replace(
    '80"]', '80", "[::]:80"]', 1
)
# and with the routes of west
ROUTES = "  routes: [{match: {host: www.example.com, path: /api/*}, pool: web}, {match: {}, pool: web}]\n"
EAST += ROUTES
OTHER = """\
region: {name}
location: {{latitude: 50.11, longitude: 8.68, country: DE}}
targets: [192.0.2.{host}]
url: http://192.0.2.{host}
check: {{type: http, path: /}}
"""


def notes_of(folder, *, geo="", **files):
    changed = {**FILES, "east.yaml": EAST, **{f"{name}.yaml": text for name, text in files.items()}}
    write(folder, {**changed, "gslb.yaml": changed["gslb.yaml"] + geo})
    return notes(load(folder, environment={"KEY": "A" * 43 + "="}))
