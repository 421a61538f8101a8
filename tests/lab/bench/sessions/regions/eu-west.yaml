region: eu-west
location: {latitude: 53.34, longitude: -6.26, country: IE}
addresses: [127.0.0.2]
url: "http://eu-west.example.com:8100"
balancer:
  workers: 2
  timeouts: {connect: 10s}
  listen: ["127.0.0.2:8100"]
  admin: "127.0.0.1:9471"
  routes:
    - {match: {path: /cookie/*}, pool: cookie}
    - {match: {path: /learned/*}, pool: learned}
    - {match: {path: /header/*}, pool: header}
    - {match: {path: /immediate/*}, pool: immediate}
  pools:
    cookie:
      sticky: {by: cookie, domain: example.com, ttl: 2m}
      health: &health {type: http, path: /health, interval: 1s, timeout: 10s, rise: 2, fall: 2}
      servers: &servers
        - {id: web-1, host: 127.0.0.1, port: 9001}
        - {id: web-2, host: 127.0.0.1, port: 9002}
        - {id: web-3, host: 127.0.0.1, port: 9003}
    learned: {sticky: {by: "learned:SID", domain: example.com, ttl: 2m}, health: *health, servers: *servers}
    header: {sticky: {by: "header:X-Device", ttl: 2m}, health: *health, servers: *servers}
    immediate:
      sticky: {by: cookie, domain: example.com, ttl: 2m, failback: immediate}
      health: *health
      servers: *servers
