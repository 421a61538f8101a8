# The same in every cluster. Replace the names and addresses with your own: see docs/howto/kubernetes.md.
cluster: example

state:
  redis: [{file: redis-eu-west.url}, {file: redis-us-east.url}]

secrets:
  cluster: {file: cluster.key}

# Other hosts may read /healthz, /version and /metrics. For more, they need a token: docs/howto/admin.md.
admin: {metrics: open}

edge:
  workers: 1
  dns: {listen: ["0.0.0.0:5300"]}  # the Service maps port 53 to this one
  admin: {listen: "0.0.0.0:9470"}

edges:
  eu-west-edge-0: {}
  us-east-edge-0: {}

# For the region nodes of `balancer.enabled`, with the chart's ports. Regions with `targets` don't use it.
balancer:
  workers: 1
  listen: ["0.0.0.0:8080"]  # the Service maps port 80 to this one
  admin: "0.0.0.0:9470"

zones:
  apps.example.com:
    nameservers: {ns1: ["192.0.2.53"], ns2: ["198.51.100.53"]}  # the Services of the edges

services:
  "*.apps.example.com":
    regions: [eu-west, us-east, ap-south]
    steering: [nearest]
    from: kubernetes
    namespaces: [shop, team-*]
    static_claims: {ap-south: [shop.apps.example.com]}

log: {format: json}
