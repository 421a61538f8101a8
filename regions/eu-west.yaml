# Dublin. The most complete of the sample regions; docs/reference/features.md lists all features.
region: eu-west
location: {latitude: 53.34, longitude: -6.26, country: IE}
addresses: ["192.0.2.10", "2001:db8:1::10"]   # the addresses in DNS answers
url: "http://127.0.0.1:8101"            # where the front door sends clients, and where edges probe
capacity: 20000                        # requests per second that this region can serve

balancer:                              # what differs from `balancer` in gslb.yaml
  listen: ["127.0.0.1:8101"]
  # With a domain of your own, add HTTPS to `listen` (docs/reference/tls.md):
  #   {address: "0.0.0.0:443", tls: {certificates: auto}, http2: true}
  # access_log: {file: stdout}         # a line of JSON for each request
  admin: "127.0.0.1:9471"
  response_headers: {set: {X-Content-Type-Options: nosniff}}
  limits: {logins: {rate: 10/m, burst: 5, key: client_ip}}   # further requests get 429
  routes:                              # for this region's url, and the services without `http`; the first that matches
    - {match: {path: /login}, pool: web, limits: [logins]}
    - {match: {}, pool: web}
  pools:
    web:
      servers:
        - {id: web-1, host: 127.0.0.1, port: 9001, weight: 2, max_connections: 500}
        - {id: web-2, host: 127.0.0.1, port: 9002}
        - {id: web-3, host: 127.0.0.1, port: 9003}
      breaker: {error_rate: 20%}       # also opens after 5 failures in a row; its server's sessions then move
      sticky: {by: cookie, ttl: 1h}    # for sessions across regions, see docs/howto/sessions.md
