# The cluster of deploy/compose/compose.yaml: every node reads this folder.
cluster: compose

state:
  redis: [{env: REDIS_EU_WEST}, {env: REDIS_US_EAST}, {env: REDIS_AP_SOUTH}]
  directory: /var/lib/gslb

secrets:
  cluster: {env: CLUSTER_KEY}

geo:
  database: /opt/gslb/gslb-geo.mmdb

# Other hosts may read /healthz, /version and /metrics. For more, they need a token: docs/howto/admin.md.
admin: {metrics: open}

edge:
  workers: 1
  dns: {listen: ["0.0.0.0:53"]}
  frontdoor: {listen: ["0.0.0.0:80"], mode: auto}
  admin: {listen: "0.0.0.0:9470"}

edges:
  edge-1: {}

balancer:  # for all regions, whose files have the servers
  workers: 1
  listen: ["0.0.0.0:80"]
  admin: "0.0.0.0:9470"
  pools:
    web:
      algorithm: least_connections
      health: {type: http, path: /health, interval: 1s, timeout: 500ms}

zones:
  example.com:
    nameservers: {ns1: ["172.28.0.53"]}
    records:
      - {name: "@", type: MX, data: "10 mail"}
      - {name: mail, type: A, data: 192.0.2.25}

services:
  www.example.com:
    regions: [eu-west, us-east, ap-south]
    steering: [nearest]

log: {format: json}
