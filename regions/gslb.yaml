# Settings for all nodes of the cluster. Each region has its own file in this directory.
# All keys, with their defaults: docs/reference/configuration.md. After a change: gslb check, then gslb reload.

cluster: example                 # the prefix of all keys in Redis

state:
  redis: []                      # [] keeps state in each process; in production two or three URLs
  directory: ../.gslb            # persistent state; paths are relative to this file

geo:
  database: ../data/gslb-geo.mmdb   # or your own GeoLite2-City.mmdb; reloaded when the file changes

# Settings for all edges. Ports are high and on loopback, so that `gslb demo` needs no privileges;
# in production: dns 0.0.0.0:53 and [::]:53, frontdoor 0.0.0.0:80 and [::]:80.
edge:
  workers: 1                     # processes for DNS, and as many for HTTP; `auto` is one per core
  dns: {listen: ["127.0.0.1:5300"]}
  frontdoor: {listen: ["127.0.0.1:8080"], mode: auto, trusted_proxies: []}
  admin: {listen: "127.0.0.1:9470"}

# The edges by name. Each can override the settings in `edge`: {admin: {listen: "127.0.0.1:9480"}}
edges:
  edge-1: {}
  edge-2:                        # on the same host, so it has other ports
    dns: {listen: ["127.0.0.1:5301"]}
    frontdoor: {listen: ["127.0.0.1:8081"]}
    admin: {listen: "127.0.0.1:9480"}

# Settings for the balancers of all regions. Mappings are merged key by key, and a region's own value wins.
balancer:
  workers: auto                  # worker processes: one per core
  pools:
    web:                         # each region's file has its servers
      algorithm: least_connections
      health: {type: http, path: /health, interval: 1s, timeout: 500ms, rise: 2, fall: 3}
      retries: {attempts: 2}     # including the first; a failed connect is retried on another server

# Health checks of regions. 3 failures mark a region down: within 3 s with these values.
probe: {interval: 1s, fall: 3, rise: 10}

zones:
  example.com:
    nameservers: {ns1: ["192.0.2.53"], ns2: ["198.51.100.53"]}
    contact: hostmaster@example.com
    ttl: 1h                      # the default for records without a TTL
    records:                     # ordinary records; more of them in an RFC 1035 master file by `file:`
      - {name: "@", type: MX, data: "10 mail"}
      - {name: "@", type: TXT, data: "v=spf1 mx -all"}
      - {name: "@", type: CAA, data: '0 issue "letsencrypt.org"'}
      - {name: mail, type: A, data: 192.0.2.25}
      - {name: mail, type: AAAA, data: "2001:db8:1::25"}
      - {name: blog, type: CNAME, ttl: 5m, data: www}        # follows the steered name
      - {name: "*.apps", type: CNAME, ttl: 5m, data: www}    # a wildcard (RFC 4592)
      - {name: _imaps._tcp, type: SRV, data: "0 1 993 mail"}

# The steered names: each answer, and each redirect of the front door, names one of the regions.
services:
  www.example.com:
    regions: [eu-west, us-east, ap-south]
    aliases: [blog.example.com, "*.apps.example.com"]   # names with a CNAME to this service
    steering: [nearest]          # a chain of policies; each a name, or a name with options
    spillover: always            # any region can serve any request; the default, outage, moves fewer clients
    ttl: {min: 5s, max: 10s}     # max while nothing is changing
    when_all_down: all           # all | primary | last_good | {fallback: [addresses]}

  # A primary and its backups: all clients go to the first region that is up.
  api.example.com:
    regions: [us-east, eu-west]
    steering: [{failover: {order: [us-east, eu-west]}}]
    failback: immediate          # or manual, if the primary must catch up before its clients return
    when_all_down: primary

  # Two regions share the clients three to one; a client stays where it is.
  static.example.com:
    regions: [eu-west, us-east]
    steering: [{weighted: {weights: {eu-west: 3, us-east: 1}}}]
    # Its routes are written once, for all its regions: docs/howto/site-routes.md.
    frontdoor: {mode: proxy}     # to redirect, it would need `urls`: the regions' own are shared with www and api
    http:
      cors: {origins: [https://www.example.com]}
      routes:                    # the first that matches; the servers are in the regions' files
        - {match: {path: /assets/*}, pool: web, response_headers: {set: {Cache-Control: max-age=86400}, when: success}}
        - {match: {path: /}, pool: web}   # other paths get 404
