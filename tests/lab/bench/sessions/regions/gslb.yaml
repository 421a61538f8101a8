# Two regions, one edge. Events are over in seconds, and nothing times out on a busy machine.
cluster: shop
state: {redis: [], directory: ../state}
geo: {database: ../data/gslb-geo.mmdb}
secrets: {cookie: [{file: cookie.key}]}
edge:
  workers: 1
  dns: {listen: ["127.0.0.1:5300"]}
  frontdoor: {listen: ["127.0.0.1:8080"], trusted_proxies: ["127.0.0.1"]}
  admin: {listen: "127.0.0.1:9470"}
edges: {edge-1: {}}
reload: {canary: 0s}
probe: {interval: 300ms, timeout: 10s, rise: 3}
zones:
  example.com: {nameservers: {ns1: ["192.0.2.53"]}}
services:
  www.example.com: {regions: [eu-west, us-east], ttl: {min: 1s, max: 2s}}
