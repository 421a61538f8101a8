# Mumbai.
region: ap-south
location: {latitude: 19.08, longitude: 72.88, country: IN}
addresses: ["203.0.113.10", "2001:db8:3::10"]   # the addresses in DNS answers
url: "http://127.0.0.1:8103"            # where the front door sends clients, and where edges probe
capacity: 20000                        # requests per second that this region can serve

balancer:                              # what differs from `balancer` in gslb.yaml
  listen: ["127.0.0.1:8103"]
  admin: "127.0.0.1:9473"
  routes:                              # for this region's url, and the services without `http`; the first that matches
    - {match: {}, pool: web}
  pools:
    web:
      servers:
        - {id: web-1, host: 127.0.0.1, port: 9021}
        - {id: web-2, host: 127.0.0.1, port: 9022}
        - {id: web-3, host: 127.0.0.1, port: 9023}
