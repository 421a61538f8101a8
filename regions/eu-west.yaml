# Dublin. The most complete of the sample regions.
region: eu-west
location: {latitude: 53.34, longitude: -6.26, country: IE}
addresses: ["192.0.2.10", "2001:db8:1::10"]   # the addresses in DNS answers
url: "http://127.0.0.1:8101"            # where the front door sends clients, and where edges probe
capacity: 20000                        # requests per second that this region can serve

balancer:
  workers: auto                        # worker processes: one per core
  listen: ["127.0.0.1:8101"]
  admin: "127.0.0.1:9471"
  routes:                              # the first that matches; a service's host also matches by this region's url
    - {match: {}, pool: web}
  pools:
    web:
      algorithm: least_connections
      servers:
        - {id: web-1, host: 127.0.0.1, port: 9001, weight: 2, max_connections: 500}
        - {id: web-2, host: 127.0.0.1, port: 9002}
        - {id: web-3, host: 127.0.0.1, port: 9003}
      health: {type: http, path: /health, interval: 1s, timeout: 500ms, rise: 2, fall: 3}
      retries: {attempts: 2}           # including the first; a failed connect is retried on another server
