# Northern Virginia.
region: us-east
location: {latitude: 38.95, longitude: -77.45, country: US}
addresses: ["198.51.100.10", "2001:db8:2::10"]   # the addresses in DNS answers
url: "http://127.0.0.1:8102"            # where the front door sends clients, and where edges probe
capacity: 20000                        # requests per second that this region can serve

balancer:                              # what differs from `balancer` in gslb.yaml
  listen: ["127.0.0.1:8102"]
  admin: "127.0.0.1:9472"
  routes:                              # for this region's url, and the services without `http`; the first that matches
    - {match: {}, pool: web}
  pools:
    web:
      servers:
        - {id: web-1, host: 127.0.0.1, port: 9011}
        - {id: web-2, host: 127.0.0.1, port: 9012}
        - {id: web-3, host: 127.0.0.1, port: 9013}
      scaling:                         # autoscaling; `gslb servers scaling` shows its decisions
        min: 3
        max: 6
        window: 10s
        up: {requests: 300}            # per second and server
        down: {requests: 50}
        cooldown: {up: 20s, down: 30s}
        drain: 10s
        driver: {exec: [python3, -m, gslb.tools.demo.scaler]}   # local processes, in the demo only
