# The same for every cluster; replace the example addresses with those of your load balancers.
cluster: example

state:
  redis: [{env: REDIS_EU_WEST}]   # add the other regions' Redis, as your clusters reach them
  directory: /var/lib/gslb

secrets:
  cluster: {env: CLUSTER_KEY}

geo:
  database: /opt/gslb/gslb-geo.mmdb

# Other hosts may read /healthz, /version and /metrics. For more, they need a token: docs/admin.md.
admin: {metrics: open}

# The Service maps ports 53 and 80 to these.
edge:
  workers: 1
  dns: {listen: ["0.0.0.0:5300"]}
  frontdoor: {listen: ["0.0.0.0:8080"]}
  admin: {listen: "0.0.0.0:9470"}

edges:
  edge-0: {}
  edge-1: {}

zones:
  example.com:
    nameservers: {ns1: ["192.0.2.53"], ns2: ["198.51.100.53"]}

services:
  www.example.com:
    regions: [eu-west, us-east]
    steering: [nearest]

log: {format: json}
