"""Every mistake is told with its file, its line and what would be right, and none invents another."""

import re

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from tests.support.config.config_files import FILES, changed, problems
from tests.support.config.remedies import followed

G, W, E = "gslb.yaml", "west.yaml", "east.yaml"
MARK = "§"  # in the changed text: the line that must be named

E_BALANCER = FILES[E][FILES[E].index("balancer:") :]

# (file, text, what takes its place with the line marked, words of the message, words of the remedy)
MISTAKES = [
    # Words that don't exist, and values of the wrong kind
    (
        G,
        "cluster: test",
        "§clutser: x\ncluster: test",
        "unknown key 'clutser'",
        "did you mean 'cluster'? known: acme, admin, alerts, balancer, cluster",
    ),
    (G, "cluster: test\n", "", "'cluster' is missing", "the cluster's name", 1),
    (G, "cluster: test", "§cluster: 2024", "2024 is not text", "put it in quotes"),
    (G, "cluster: test", '§cluster: "a b"', "'a b' can't be a name", "letters, digits"),
    (
        G,
        "workers: 2",
        "§workers: 1000",
        "1000 is not a number of workers",
        "auto, or a number from 0 to 64",
    ),
    (G, "workers: 2", "§workers: yes", "'yes' is not a number of workers", "auto, or a number"),
    (G, "workers: 2", "§wrokers: 2", "unknown key 'wrokers'", "did you mean 'workers'?"),
    (G, "rise: 10}", "rise: 0}§", "0 is out of range", "at least 1"),
    (G, "rise: 10}", "rise: 101}§", "101 is out of range", "at most 100"),
    (G, "rise: 10}", 'rise: "10"}§', "'10' is not a whole number", "without quotes"),
    (G, "rise: 10}", "rise: 1.5}§", "1.5 is not a whole number", "write a number, such as 50"),
    (
        G,
        "interval: 1s,",
        "interval: 1,§",
        "1 is not a duration",
        "a number with its unit, such as 500ms",
    ),
    (G, "interval: 1s,", "interval: 2.5,§", "2.5 is not a duration", "a number with its unit"),
    (G, "interval: 1s,", "interval: 2h,§", "is out of range", "from 10ms to 1h"),
    (G, "interval: 1s,", "interval: 1 second,§", "'1 second' is not a duration", "2s, 1m30s or 1h"),
    (
        G,
        "rise: 10}",
        "rise: 10}\n§alerts: {rules: {flapping: {enabled: 1}}}",
        "1 is neither true",
        "without quotes",
    ),
    (
        G,
        "rise: 10}",
        "rise: 10}\n§alerts: {rules: {flapping: {fro: 1s}}}",
        "unknown key 'fro'",
        "did you mean 'for'?",
    ),
    (G, "format: text", "§format: xml", "'xml' is not a valid value", "known: json, text"),
    (G, "level: info", "§level: warn", "'warn' is not a valid value", "did you mean 'warning'?"),
    (
        G,
        "  redis: []",
        '  redis:\n    - redis://127.0.0.1\n§    - "http://u:hunter2@h"',
        "not the URL of a Redis",
        "redis://host:6379",
    ),
    (
        G,
        "edge:\n  workers: 2",
        "edges_: 1§\nedge:\n  workers: 2",
        "unknown key 'edges_'",
        "did you mean 'edges'?",
    ),
    (G, "  edge-1: {}", "§  edge-1:", "this is not a mapping", "known keys: admin, dns"),
    (G, "  edge-1: {}", "§  west: {}", "'west' is the name of a region", "its own name"),
    (
        G,
        "probe: {",
        "geo: {database: nowhere.mmdb}§\nprobe: {",
        "nowhere.mmdb: No such file",
        "leave the key out",
    ),
    (
        G,
        "    ttl: 1h\n",
        "    ttl: 1h\n§    secondaries: [{notify: [192.0.2.9]}]\n",
        "allows no zone transfers",
        "`addresses`",
    ),
    (
        G,
        "    ttl: 1h\n",
        "    ttl: 1h\n§    secondaries: [{key: k}]\n",
        "a name and a secret",
        "write both",
    ),
    # Listen lines
    (
        G,
        '"127.0.0.1:5300"',
        '§"127.0.0.1"',
        "not an address to listen on",
        "127.0.0.1:53 or [::1]:53",
    ),
    (G, '"127.0.0.1:5300"', '§":53"', "not an address to listen on", "0.0.0.0:53 and [::]:53"),
    (
        G,
        '"127.0.0.1:5300"',
        "§localhost:5300",
        "not an address to listen on",
        "write the address: 127.0.0.1:5300",
    ),
    (G, '"127.0.0.1:5300"', '§"127.0.0.1:70000"', "has no valid port", "1 to 65535"),
    (G, '"127.0.0.1:5300"', '§"127.0.0.1:0"', "has no valid port", "1 to 65535"),
    (G, '"[::1]:5300"', '§"::1:5300"', "not an address to listen on", "[::1]:53"),
    (
        G,
        '["127.0.0.1:8080"]',
        '["127.0.0.1:5300"]§',
        "127.0.0.1:5300 overlaps with 127.0.0.1:5300 on line 7",
        "its own port",
    ),
    (
        G,
        '["127.0.0.1:8080"]',
        '["0.0.0.0:9470"]',
        "127.0.0.1:9470 overlaps with 0.0.0.0:9470",
        "its own port",
        9,
    ),
    (
        G,
        '"127.0.0.1:9480"',
        '"127.0.0.1:8080"§',
        "127.0.0.1:8080 overlaps with 127.0.0.1:8080 on line 8",
        "its own port",
    ),
    (
        G,
        "[10.0.0.0/8]",
        "[10.0.0.1/8]§",
        "'10.0.0.1/8' is not a network",
        "the network is 10.0.0.0/8",
    ),
    (G, "[10.0.0.0/8]", "[proxy]§", "'proxy' is not a network", "10.0.0.0/8"),
    # Zones
    (
        G,
        "  example.com:\n",
        "  example.com:\n§    nameserver: 1\n",
        "unknown key 'nameserver'",
        "did you mean 'nameservers'?",
    ),
    (
        G,
        "  example.com:\n    name",
        "  exämple.com: {nameservers: {ns1.x.: []}}§\n  example.com:\n    name",
        "letters that DNS does not allow",
        "xn--exmple-cua.com",
    ),
    (
        G,
        "  example.com:\n    name",
        "  example.com.: {nameservers: {ns: [192.0.2.1]}}§\n  example.com:\n    name",
        "example.com is example.com. on line 15",
        "remove one",
        16,
    ),
    (
        G,
        '"2001:db8::53"]',
        '"2001:db8:::53"]§',
        "'2001:db8:::53' is not an IP address",
        "192.0.2.10 or 2001:db8::10",
    ),
    (
        G,
        'ns2: ["198.51.100.53"]',
        "ns2: []§",
        "ns2.example.com has no address",
        "ns2: [192.0.2.53]",
    ),
    (
        G,
        'ns2: ["198.51.100.53"]',
        "ns.example.net.: [192.0.2.1]§",
        "ns.example.net is outside the zone",
        "ns.example.net.: []",
    ),
    (
        G,
        'ns2: ["198.51.100.53"]',
        '"*": [192.0.2.1]§',
        "can't be a wildcard",
        "write its name, such as ns1",
    ),
    (
        G,
        'ns2: ["198.51.100.53"]',
        f"{'.'.join(['n' * 60] * 3)}.{'n' * 59}: [192.0.2.1]§",
        "this name has 254 characters",
        "at most 253",
    ),
    (G, "[nearest]", f"[{', '.join(['nearest'] * 17)}]§", "is too long", "at most 16"),
    (
        G,
        'ns2: ["198.51.100.53"]',
        "api: [192.0.2.1]§",
        "api.example.com is a service",
        "a name of its own",
    ),
    (G, "    ttl: 1h\n", "    ttl: 3600§\n", "3600 is not a duration", "1m30s or 1h"),
    (G, "    ttl: 1h\n", "    ttl: 1500ms§\n", "not a whole number of seconds", "1s or more"),
    (
        G,
        "    ttl: 1h\n",
        "    contact: a b§\n",
        "'a b' is not a mail address",
        "hostmaster@example.com",
    ),
    (
        G,
        "    ttl: 1h\n",
        "    file: nowhere.zone§\n",
        "can't read",
        "relative to this file's directory",
    ),
    (
        E,
        "location: {",
        "§loction: {}\nlocation: {",
        "unknown key 'loction'",
        "did you mean 'location'?",
    ),
    (G, "type: MX", "type: MXX§", "unknown record type 'MXX'", "did you mean 'MX'?"),
    (
        G,
        "type: MX",
        "type: SOA§",
        "the SOA record is generated from the zone's settings",
        "contact, ttl",
    ),
    (G, '"10 mail"', '"mail"§', "MX needs 2 fields, not 1", "10 mail"),
    (G, '"10 mail"', '"ten mail"§', "'ten' is not a number", "10 mail"),
    (G, "192.0.2.25", '"192.0.2.256"§', "192.0.2.256", "192.0.2.10"),
    (
        G,
        "192.0.2.25}",
        "192.0.2.25, prio: 1}§",
        "unknown key 'prio'",
        "known: data, name, ttl, type",
    ),
    (
        G,
        "{name: mail, type: A, ttl: 5m, data: 192.0.2.25}",
        "{name: mail, type: A, ttl: 5m}§",
        "'data' is missing",
        "as in a zone file",
    ),
    (
        G,
        "name: mail,",
        "name: mail.example.net.,§",
        "mail.example.net is outside the zone example.com",
        "without their last dot",
    ),
    (
        G,
        "name: mail,",
        'name: "ma il",§',
        "'ma il' is not a record's name",
        "@ for the zone itself",
    ),
    (
        G,
        "name: mail,",
        "name: www,§",
        "www.example.com is a service",
        "remove this record, or the service",
    ),
    (
        G,
        "name: blog,",
        "name: api,§",
        "api.example.com is a service",
        "remove this record, or the service",
    ),
    (
        G,
        "name: blog,",
        "name: mail,§",
        "mail.example.com has A beside its CNAME",
        "CNAME can't be combined",
    ),
    (
        G,
        "name: blog,",
        'name: "@",§',
        "example.com has NS, SOA beside its CNAME",
        "CNAME can't be combined",
    ),
    (
        G,
        "name: mail,",
        "name: ns1,§",
        "the addresses of ns1.example.com come from",
        "write them there",
    ),
    (
        G,
        "name: mail, type: A, ttl: 5m, data: 192.0.2.25",
        'name: "@", type: NS, data: ns9§',
        "own NS records come from",
        "write the server there",
    ),
    (
        G,
        "name: mail, type: A, ttl: 5m, data: 192.0.2.25",
        "name: www, type: NS, data: ns.example.net.",
        "below a delegation",
        "change or remove",
        15,
    ),
    (
        G,
        "      - {name: blog",
        "§      - {name: mail, type: A, ttl: 5m, data: 192.0.2.25}\n      - {name: blog",
        "duplicate A record of mail.example.com",
        "remove one",
    ),
    (
        G,
        "      - {name: blog",
        "§      - {name: mail, type: A, data: 192.0.2.26}\n      - {name: blog",
        "differ in TTL",
        "300s for all",
    ),
    (G, "    ttl: 1h\n", "    recrods: []§\n", "unknown key 'recrods'", "did you mean 'records'?"),
    # Services
    (G, "  www.example.com:", "§  www_.exa mple.com:", "is not a DNS name", "www.example.com"),
    (
        G,
        "regions: [east]",
        "regions: [east]\n    §check: {type: http, url: http://127.0.0.1:8101}",
        "this is the url of west, but the check is made in each region",
        "write the service's own URL",
    ),
    (
        G,
        "regions: [east]",
        "regions: [east]\n    §check: {type: htpt}",
        "htpt",
        "did you mean 'http'?",
    ),
    (
        G,
        "regions: [west, east]",
        "§regions: [west, eats]",
        "there is no region 'eats'",
        "did you mean 'east'? known: east, west",
    ),
    (
        G,
        "regions: [west, east]",
        "regions:\n      - west\n      - east\n§      - west",
        "the region 'west' is defined twice",
        "line 25",
    ),
    (G, "regions: [west, east]", "regions: []§", "is empty", "at least one"),
    (G, "regions: [west, east]", "regions: null§", "this is not a list", "in brackets"),
    (G, "    regions: [west, east]\n", "", "'regions' is missing", "the regions that serve it", 23),
    (
        G,
        "steering: [nearest]",
        "§steering: [nearst]",
        "unknown policy 'nearst'",
        "did you mean 'nearest'? known: ",
    ),
    (
        G,
        "steering: [nearest]",
        "steering:\n      - nearest\n§      - {weighted: {by: coin}}",
        "'coin' is not a valid value",
        "known: answer, client",
    ),
    (
        G,
        "steering: [nearest]",
        "steering:\n      - weighted:\n§          wieghts: {west: 1}",
        "unknown key 'wieghts'",
        "did you mean 'weights'? known: by, weights",
    ),
    (
        G,
        "steering: [nearest]",
        "steering:\n      - weighted:\n          weights:\n§            west: 50%",
        "'50%' is not a whole number",
        "write a number, such as 50",
    ),
    (
        W,
        "latitude: 53.34",
        "latitude: 53.34°§",
        "'53.34°' is not a number",
        "write a number, such as 1.5",
    ),
    (
        G,
        "steering: [nearest]",
        "steering:\n      - weighted:\n          weights:\n            west: 1\n§            eest: 2",
        "this service has no region 'eest'",
        "known: east, west",
    ),
    (
        G,
        "steering: [nearest]",
        "steering:\n      - failover:\n          order:\n            - east\n§            - north",
        "no region 'north'",
        "known: east, west",
    ),
    (
        G,
        "steering: [nearest]",
        "steering:\n      - nearest:\n          bias:\n§            west: 120",
        "120 is out of range",
        "at most 99",
    ),
    (
        G,
        "steering: [nearest]",
        "steering:\n      - geo:\n§          countries: {UK-: [west]}",
        "'UK-' is not a country",
        "two-letter",
        26,
    ),
    (
        G,
        "steering: [nearest]",
        "steering:\n      - cidr:\n§          networks: {10.1.0.0/8: [west]}",
        "'10.1.0.0/8' is not a network",
        "write 10.0.0.0/8",
        26,
    ),
    (
        G,
        "steering: [nearest]",
        "steering:\n      - cidr:\n          networks:\n§            2002:c000::/24: [west]",
        "embed an IPv4 address",
        "write the IPv4 network",
    ),
    (
        G,
        "steering: [nearest]",
        "steering: [nearest]\n    by_location:\n§      countries: {UK-: [nearest]}",
        "'UK-' is not a country",
        "two-letter",
        26,
    ),
    (
        G,
        "steering: [nearest]",
        "steering: [nearest]\n    by_location:\n      continents:\n§        EU: [{failover: {order: [north]}}]",
        "no region 'north'",
        "known: east, west",
    ),
    (
        G,
        "steering: [nearest]",
        "steering: [nearest]\n    overflow:\n§      west: [north]",
        "no region 'north'",
        "known: east, west",
    ),
    (
        G,
        "steering: [nearest]",
        "steering: [nearest]\n    overflow:\n§      west: [west]",
        "west can't take clients while it is full",
        "other regions",
    ),
    (
        G,
        "probe: {",
        "geo:\n  corrections:\n§    10.0.0.0/8: {country: DE, latitude: 1.5}\nprobe: {",
        "only one of latitude and longitude",
        "write both",
    ),
    (
        G,
        "probe: {",
        "geo:\n  corrections:\n§    10.0.0.0/8: {region: north}\nprobe: {",
        "no region 'north'",
        "known: east, west",
    ),
    (
        G,
        "probe: {",
        "geo:\n  corrections:\n§    10.0.0.0/8: {region: east, country: DE}\nprobe: {",
        "either at a region or in a country",
        "write {region: NAME}",
    ),
    (
        G,
        "probe: {",
        "geo: {corrections: {10.0.0.0/8: {country: DE, subdivision: US-CA}}}§\nprobe: {",
        "'US-CA' is not a subdivision of DE",
        "write DE-",
    ),
    (
        G,
        "    steering: [nearest]",
        "    aliases:\n§      - Api.example.com.\n    steering: [nearest]",
        "api.example.com is a service itself, on line",
        "remove it here or there",
    ),
    (
        G,
        "regions: [east]",
        "regions: [east]\n    aliases: [shop.test, shop.test]§",
        "shop.test is an alias of api.example.com already, on line",
        "remove it here or there",
    ),
    (
        G,
        "regions: [east]",
        "regions: [east]\n    aliases: [east.example.net]§",
        "east.example.net is the host of a region's URL, http://east.example.net",
        "remove it here or there",
    ),
    (
        G,
        "regions: [east]",
        "regions: [east]\n    aliases: [http://shop.test]§",
        "is not a DNS name",
        "www.example.com",
    ),
    (
        G,
        "steering: [nearest]",
        "steering: [{limit: {regions: true}}]§",
        "true is not a whole number",
        "write a number",
    ),
    (
        G,
        "steering: [nearest]",
        "steering: [{limit: 2}]§",
        "these are not options",
        "{limit: {option: value}}; known: regions, addresses",
    ),
    (
        G,
        "steering: [nearest]",
        "steering: [{limit: {}, nearest: {}}]§",
        "this names no policy",
        "known: asn, cidr",
    ),
    (
        G,
        "{min: 5s, max: 10s}",
        "{min: 5m, max: 60s}§",
        "min is greater than max",
        "the smaller one as min",
    ),
    (
        G,
        "when_all_down: all",
        "§when_all_down: al",
        "not a valid value for when_all_down",
        "did you mean 'all'? known: all, last_good, primary",
    ),
    (
        G,
        "when_all_down: all",
        "§when_all_down: fallback",
        "fallback has no address",
        "{fallback: [192.0.2.80]}",
    ),
    (G, "when_all_down: all", "§when_all_down: {fallback: []}", "is empty", "at least one"),
    (
        G,
        "when_all_down: all",
        "when_all_down:\n      fallback:\n        - 192.0.2.1\n§        - host",
        "'host' is not an IP address",
        "192.0.2.10",
    ),
    # Secrets
    (
        G,
        "log: {",
        "secrets: {cookie: hunter2}§\nlog: {",
        "specify the source of the secret",
        "{file: path} or {env: NAME}",
    ),
    (G, "log: {", "secrets: {cookie: {file: nowhere}}§\nlog: {", "can't read", "name another one"),
    (
        G,
        "log: {",
        "secrets: {dns_cookie: {env: UNSET}}§\nlog: {",
        "the variable UNSET is not set",
        "its own secret",
    ),
    # Regions
    (W, "region: west", "§region: east", "the region 'east' is defined twice", "rename one"),
    (W, "region: west\n", "", "'region' is missing", "the region's name", 1),
    # A region with another balancer
    (
        W,
        "capacity: 20000",
        "§targets: [192.0.2.10]",
        "has a `balancer` of gslb, and `targets`",
        "remove one of them",
    ),
    (
        W,
        "capacity: 20000",
        "§check: {type: tcp}",
        "'check' can't be combined with 'balancer'",
        "remove it",
    ),
    (
        W,
        'addresses: ["192.0.2.10", "2001:db8:1::10"]\n',
        "",
        "'addresses' is missing",
        "in DNS answers",
        1,
    ),
    (
        E,
        E_BALANCER,
        "",
        "'balancer' is missing",
        "if another balancer serves the region, targets: [",
        1,
    ),
    (
        W,
        "  workers: auto",
        "§  upgrades: [h2c]\n  workers: auto",
        "h2c can't be forwarded",
        "use HTTP/1.1",
    ),
    (
        W,
        "  workers: auto",
        "§  upgrades: [Web Socket]\n  workers: auto",
        "is not a protocol name",
        "websocket",
    ),
    (W, "latitude: 53.34", "latitude: 153.34§", "153.34 is out of range", "at most 90"),
    (W, "latitude: 53.34", 'latitude: "53.34"§', "'53.34' is not a number", "without quotes"),
    (W, "country: IE", "country: ie§", "'ie' is not a country", "in capitals, such as IE"),
    (W, "country: IE", "contry: IE§", "unknown key 'contry'", "did you mean 'country'?"),
    (
        W,
        '"192.0.2.10", ',
        '"192.0.2.10", "192.0.2.10", §',
        "the address '192.0.2.10' is defined twice",
        "line 3",
    ),
    (W, '"192.0.2.10", ', '"224.0.0.1", §', "is not an address of one host", "clients connect to"),
    (W, '"192.0.2.10", ', '"::ffff:192.0.2.10", §', "an IPv4-mapped address", "plain IPv4"),
    (
        W,
        '"http://127.0.0.1:8101"',
        '"ftp://127.0.0.1"§',
        "not an http or https URL",
        "http:// or https://",
    ),
    (
        W,
        '"http://127.0.0.1:8101"',
        '"http://127.0.0.1/x"§',
        "a `balancer` can't have a path",
        "remove the path",
    ),
    (
        W,
        '"http://127.0.0.1:8101"',
        "http://EAST.example.net:80/§",
        "has this url, too",
        "redirects and probes",
    ),
    (W, "capacity: 20000", "§capacity: -1", "-1 is out of range", "at least 0"),
    (W, '  listen: ["127.0.0.1:8101"]\n', "", "'listen' is missing", "where HTTP is served", 6),
    (W, '"127.0.0.1:9471"', '"127.0.0.1:8101"§', "127.0.0.1:8101 overlaps", "its own port"),
    (W, "connect: 1s", "conect: 1s§", "unknown key 'conect'", "did you mean 'connect'?"),
    (
        W,
        "pool: web}",
        "pool: wbe}§",
        "there is no pool 'wbe'",
        "did you mean 'web'? known: api, web",
    ),
    (
        W,
        "{match: {}, pool: web}",
        "{match: {}, pool: web}\n§    - {match: {path: /img/*}, pool: web}",
        "this route is unreachable: the one on line 13",
        "put it before",
    ),
    (
        W,
        "{match: {}, pool: web}",
        "{match: {host: WWW.example.com, path: /api/v1}, pool: web}§",
        "the one on line 12 takes them all",
        "put it before",
    ),
    (W, "path: /api/*", "path: api§", "'api' is not a valid path pattern", "start it with /"),
    (W, "path: /api/*", "path: /a***b§", "'/a***b' is not a valid path pattern", "** for anything"),
    (
        W,
        "algorithm: least_connections",
        "§panic: http",
        "'http' is not a valid value",
        "known: all",
    ),
    (
        W,
        "algorithm: least_connections",
        "§algorithm: least_conections",
        "unknown algorithm 'least_conections'",
        "did you mean 'least_connections'?",
    ),
    (
        W,
        "algorithm: least_connections",
        "§algorithm: {least_connections: {slow: 1}}",
        "unknown key 'slow'",
        "there are none",
    ),
    (
        W,
        "algorithm: least_connections",
        "§algorithm: {consistent_hash: {key: colour}}",
        "'colour' is not a key",
        "client_ip, host, path",
    ),
    (
        W,
        "algorithm: least_connections",
        "§algorithm: {maglev: {balance_factor: 0.5}}",
        "leaves no room",
        "",
    ),
    (
        W,
        "algorithm: least_connections",
        "§algorithm: {maglev: {table_size: 2}}",
        "2 is out of range",
        "at least 3",
    ),
    (W, "id: web-2", "id: web-1§", "the server id 'web-1' is defined twice", "line 20"),
    (W, "port: 9001", "port: 8101§", "web-1 is this balancer itself", "a server behind it"),
    (W, "port: 9001", "port: 9471§", "web-1 is this balancer itself", "a server behind it"),
    (
        W,
        'host: "::1", port: 9002',
        'host: "::ffff:7f00:1", port: 9471§',
        "web-2 is this balancer itself",
        "behind it",
    ),
    (
        W,
        'host: "::1", port: 9002',
        "host: localhost, port: 9471§",
        "web-2 is this balancer itself",
        "behind it",
    ),
    (
        W,
        "port: 9001",
        "port: 9480§",
        "a node has its admin API at 127.0.0.1:9480",
        "or move one to another port",
    ),
    (W, 'host: "::1"', 'host: "0x7f000001"§', "'0x7f000001' is not a host", "write an IP address"),
    (W, "port: 9001", "port: 90010§", "90010 is out of range", "at most 65535"),
    (W, 'host: "::1"', 'host: "[::1]"§', "'[::1]' is not a host", "without brackets or port"),
    (
        W,
        'host: "::1"',
        "host: 127.0.0.1:80§",
        "'127.0.0.1:80' is not a host",
        "without brackets or port",
    ),
    (W, 'host: "::1"', "host: 127.0.0.256§", "'127.0.0.256' is not a host", "an IP address"),
    (W, "weight: 2,", "wieght: 2,§", "unknown key 'wieght'", "did you mean 'weight'?"),
    (
        W,
        "type: http,",
        "type: htpp,§",
        "unknown check 'htpp'",
        "did you mean 'http'? known: dns, exec, grpc, http, ",
    ),
    (W, "type: http, ", "§", "this names no check", "known: dns, exec, grpc, http, tcp, tls"),
    (W, "path: /health", "path: health§", "'health' is not a path", "/health"),
    (W, "path: /health", "expect: [200]§", "is not text", "write text"),
    (W, "path: /health", "intervall: 1s§", "unknown key 'intervall'", "did you mean 'interval'?"),
    (W, "timeout: 1s,", "timeout: 1,§", "1 is not a duration", "500ms"),
    (W, "health: {type", "healt: {type", "unknown key 'healt'", "did you mean 'health'?", 22),
    (
        E,
        "    web:\n",
        "    web:\n§      health: tcp\n",
        "this is not a check",
        "{type: http, path: /health}; types: dns, exec, grpc, http, tcp, tls; or none",
    ),
    (
        W,
        "retries:",
        "sticky: {by: sid}§\n      retries:",
        "'sid' can't identify a session",
        "cookie, client_ip",
    ),
    (
        W,
        "retries:",
        'sticky: {by: "learned:"}§\n      retries:',
        "can't identify a session",
        "learned:NAME",
    ),
    (
        W,
        "retries:",
        "sticky: {name: a b}§\n      retries:",
        "'a b' can't be a cookie's name",
        "letters, digits",
    ),
    (
        W,
        "retries:",
        "sticky: {failback: soon}§\n      retries:",
        "'soon' is not a valid failback mode",
        "never, immediate, or",
    ),
    (
        W,
        "retries:",
        "sticky: {same_site: lax}§\n      retries:",
        "'lax' is not a valid value",
        "did you mean 'Lax'",
    ),
    (
        W,
        "retries:",
        "sticky: {domain: com}§\n      retries:",
        "'com' is not a domain",
        "at least two labels",
    ),
    (
        W,
        "retries:",
        "sticky: {domain: example.com}§\n      retries:",
        "the nodes share no secret",
        "secrets: {cookie: {file: …}}",
    ),
    (W, "attempts: 3", "attempts: 0§", "0 is out of range", "at least 1"),
    (
        W,
        "attempts: 3",
        "on: [conect]§",
        "'conect' is not a reason for a retry",
        "connect, reset, timeout",
    ),
    (W, "attempts: 3", "on: [404]§", "404 is not a reason for a retry", "statuses from 500 to 599"),
    (W, "attempts: 3", "non_idempotent: true§", "only after 429 or 503", "write on: "),
    (W, "attempts: 3", "on: null§", "this is not a list", "[connect, reset, 502, 503]"),
    (W, "attempts: 3", "budget: 0.2§", "0.2 is not a percentage", "20%"),
    (W, "attempts: 3", "budget: 120%§", "is out of range", "from 0% to 100%"),
    (
        E,
        "      servers: [{host: backend.example.net, port: 80}]",
        "      servers: []§",
        "is empty",
        "at least one",
    ),
    (
        E,
        "{host: backend.example.net, port: 80}",
        "{host: backend.example.net}§",
        "'port' is missing",
        "its port",
    ),
    (
        E,
        "    web:\n",
        "    two: {servers: [{host: h, port: 1}]}\n    web:\n",
        "2 pools, but no routes",
        "routes: [{match: {}, pool: two}]",
        5,
    ),
    # YAML
    (G, "cluster: test", "§cluster: a: b", "not YAML: mapping values are not allowed", "in quotes"),
    (G, "  workers: 2", "§\tworkers: 2", "not YAML: found character '\\t'", "spaces, not tabs"),
    (
        G,
        "cluster: test",
        "cluster: test\n§cluster: two",
        "the key 'cluster' is defined twice",
        "on line 1, too",
    ),
    (G, "cluster: test", "§cluster: !!python/name:os.system test", "the tag", "remove it"),
    (G, "probe: {", "§<<: {}\nprobe: {", "merge keys (<<) are not YAML 1.2", "by *alias"),
    (
        W,
        "region: west",
        "§region: *west",
        "*west is not defined",
        "quote text that starts with *",
    ),
    (W, "capacity: 20000", f"§capacity: {'9' * 30}", "this number is too long", "quote it"),
    (
        W,
        "capacity: 20000",
        "capacity: 20000\n§---\nx: 1",
        "a second document begins",
        "remove the ---",
    ),
]


def case_id(case):
    return f"{case[0]} {case[3]}"


@pytest.mark.parametrize("case", MISTAKES, ids=case_id)
def test_a_mistake_is_told_with_file_line_and_remedy(case, tmp_path):
    file, old, new, message, remedy, *lines = case
    text = changed(file, old, new)
    line = lines[0] if lines else text[: text.find(MARK)].count("\n") + 1
    found = problems(tmp_path, {file: text.replace(MARK, "")})
    assert [(problem.file, problem.line) for problem in found] == [(str(tmp_path / file), line)], (
        found
    )
    assert message in found[0].message
    assert remedy in found[0].remedy


# These remedies need a value that only the reader knows, or these mistakes hide a second one. By the
# start of the message: a text in the file, and what a reader makes of it.
FOLLOWED_BY_HAND = {
    "unknown key 'edges_'": ("edges_: 1\n", ""),
    "unknown key 'nameserver'": ("nameserver: 1", ""),
    "unknown key 'loction'": ("loction: {}", ""),
    "the name of a name server can't": ('"*":', "ns3:"),
    "the A records of mail.example.com differ": ("192.0.2.26", "192.0.2.26, ttl: 300s"),
    "this is not a list": ("regions: null", "regions: [west, east]"),
    "a network is either": ("region: east, country: DE", "country: DE"),
    "'http://shop.test' is not": ("http://shop.test", "shop.test"),
    "true is not a whole number": ("regions: true", "regions: 1"),
    "these are not options": ("limit: 2", "limit: {regions: 2}"),
    "this doesn't specify the source": ("hunter2", "{env: KEY}"),
    "balance_factor 0.5": ("balance_factor: 0.5", "balance_factor: 1"),
    "this names no check": ("health: {", "health: {type: http, "),
    "path 'health' is not": ("path: health", "path: /health"),
    "'com' is not a domain": ("domain: com", ""),
    "every node must read the session cookie": ("domain: example.com", ""),
}


@pytest.mark.slow
def test_each_remedy_that_offers_a_change_leads_to_a_valid_configuration(tmp_path):
    results = {}
    for file, old, new, *_ in MISTAKES:
        text = changed(file, old, new).replace(MARK, "")
        [problem] = problems(tmp_path, {file: text})
        texts = [
            text.replace(*edit)
            for start, edit in FOLLOWED_BY_HAND.items()
            if problem.message.startswith(start)
        ]
        if texts := [*texts, *followed(text, problem)]:
            results[str(problem)] = any(
                not problems(tmp_path, {file: one}, KEY="k" * 32) for one in texts
            )
    assert [problem for problem, is_solved in results.items() if not is_solved] == []
    assert len(results) > len(MISTAKES) / 2


@pytest.mark.parametrize("chain", ["steering: [%s]", "by_location: {countries: {DE: [%s]}}"])
def test_a_share_too_small_for_a_rotation_is_refused(tmp_path, chain):
    def check(options):
        policies = chain % f"{{weighted: {{{options}}}}}"
        service = f"services:\n  a.example.com: {{regions: [east, west], {policies}}}\n"
        return problems(tmp_path, {G: changed(G, "services:\n", service)})

    (found,) = check("by: answer, weights: {east: 499}")
    assert found.message.startswith("west has 0.2 % of the service's total weight")
    assert "by: client" in found.remedy
    assert check("by: client, weights: {east: 499}") == []
    for weights in ("east: 986, west: 14", "east: 984, west: 16"):  # rounded down, and up
        assert "whole percent" in check(f"by: answer, weights: {{{weights}}}")[0].message
    assert check("by: answer, weights: {east: 989, west: 11}") == []
    assert check("by: answer, weights: {east: 70}") == []  # 1.4 %, but exact
    assert check("by: answer, weights: {east: 99}") == []
    assert check("by: answer, weights: {east: 499, west: 0}") == []


@pytest.mark.slow
def test_an_edge_must_be_able_to_run_all_service_checks(tmp_path):
    checked = "".join(
        f"  s{n}.example.com: {{regions: [east], check: {{type: tcp}}}}\n" for n in range(2000)
    )
    files = {G: changed(G, "services:\n", f"services:\n{checked}")}
    assert problems(tmp_path, files) == []
    for n in range(1, 25):
        files[f"r{n}.yaml"] = (
            f"region: r{n}\nlocation: {{latitude: 0, longitude: 0}}\ntargets: [203.0.113.{n}]\n"
            f"url: http://r{n}.test\ncheck: {{type: tcp}}\n"
        )
    (found,) = problems(tmp_path, files)
    assert found.message.startswith(
        "2000 services have a check: in 26 regions, that is more than 50000"
    )
    assert "s1999.example.com" in found.path


# while a region's own name is in doubt, nobody can say that another one doesn't exist
SHARED = st.sampled_from([case for case in MISTAKES if case[0] == G and "region" not in case[3]])
# … nor, while gslb.yaml can't be read, whether it has the secret that a region wants, or where an edge listens
NEED_BOTH = re.compile("share no secret|a node has its admin API at")
REGIONAL = st.sampled_from(
    [case for case in MISTAKES if case[0] == W and not NEED_BOTH.search(case[3])]
)


@settings(suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow])
@given(SHARED, REGIONAL)
def test_a_mistake_in_one_file_hides_none_in_another(tmp_path, shared, region):
    texts = {
        file: changed(file, old, new).replace(MARK, "") for file, old, new, *_ in (shared, region)
    }
    found = problems(tmp_path, texts)
    for file, _, _, message, *_ in (shared, region):
        assert any(
            problem.file == str(tmp_path / file) and message in problem.message for problem in found
        ), found


def test_mistake_cases_are_unique_and_more_than_100():
    assert len({(file, old, new) for file, old, new, *_ in MISTAKES}) == len(MISTAKES) > 100


def test_the_files_without_mistakes_have_none(tmp_path):
    assert problems(tmp_path, dict(FILES)) == []


def test_a_route_takes_the_aliases_of_its_service(tmp_path):
    """So a later route for such a name, or for one below a wildcard, is never reached."""
    cluster = changed(
        G, "regions: [west, east]", 'regions: [west, east]\n    aliases: [shop.test, "*.shop.test"]'
    )
    for host, line in {"shop.test": 13, "a.shop.test": 13, "other.test": 0}.items():
        route = f"pool: api}}\n    - {{match: {{host: {host}, path: /api/x}}, pool: web}}"
        found = problems(tmp_path, {G: cluster, W: changed(W, "pool: api}", route)})
        assert [problem.line for problem in found] == [line] * bool(line), host


@pytest.mark.parametrize(
    ("server", "remedy"),
    [
        ('"http://10.0.0.1:8001"', 'write {host: "10.0.0.1", port: 8001}'),
        ('"http://[2001:db8::1]/"', 'write {host: "2001:db8::1", port: PORT}'),
        ('"https://app.test/shop"', "port: PORT}, and give the pool `tls: {}`"),
        ('"tcp://10.0.0.1:5432"', "port: 5432}"),
        ('"10.0.0.1:8001/"', "without scheme, port or path"),
        ('"http://[:x"', "without scheme, port or path"),
    ],
)
def test_a_server_that_is_written_as_a_url(tmp_path, server, remedy):
    east = changed(E, "{host: backend.example.net, port: 80}", server)
    [problem] = problems(tmp_path, {E: east})
    assert remedy in problem.remedy


@pytest.mark.parametrize("setting", ["protocol: tcp", "type: tcp", "protocol: HTTPS"])
@pytest.mark.parametrize(
    ("old", "new"),
    [('"0.0.0.0:80"', '{address: "0.0.0.0:80", %s}'), ("    web:\n", "    web:\n      %s\n")],
)
def test_a_protocol_gets_the_keys_that_choose_one(tmp_path, old, new, setting):
    [problem] = problems(tmp_path, {E: changed(E, old, new % setting)})
    assert "`tcp: POOL`" in problem.remedy
    assert "did you mean" not in problem.remedy


def test_a_version_of_the_proxy_protocol_still_leads_to_its_key(tmp_path):
    [problem] = problems(tmp_path, {E: changed(E, "    web:\n", "    web:\n      protocol: v2\n")})
    assert "did you mean 'proxy_protocol'" in problem.remedy
