# One edge, three regions with three sample backends and a Redis each, on one Linux host.
#   (umask 077; for name in REDIS_PASSWORD CLUSTER_KEY; do echo "$name=$(openssl rand -hex 32)"; done \
#     > deploy/compose/.env)
#   docker compose -f deploy/compose/compose.yaml up --build
#   dig @127.0.0.1 -p 5300 www.example.com +subnet=141.20.0.0/16     # a client in Germany
#   curl -sL --resolve www.example.com:8080:127.0.0.1 http://www.example.com:8080/hello
#   docker compose -f deploy/compose/compose.yaml stop eu-west       # … and query again after a few seconds
# The nodes have fixed addresses, since DNS returns them and the front door redirects to them.
# Their host names are fixed, too: with Docker's random ones, each new container would be a new node.
name: gslb

x-node: &node
  build: {context: ../.., dockerfile: deploy/Dockerfile}
  image: ${GSLB_IMAGE:-gslb}
  restart: unless-stopped
  stop_grace_period: 20s          # a node drains for 10 s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  sysctls: {net.ipv4.ip_unprivileged_port_start: "0"}   # port 80 without privileges
  ulimits: {nofile: 65536}
  tmpfs: [/tmp]
  environment:                    # referenced in config/gslb.yaml
    CLUSTER_KEY: "${CLUSTER_KEY:?make deploy/compose/.env first, as compose.yaml says}"
    REDIS_EU_WEST: "redis://:${REDIS_PASSWORD}@172.28.0.31:6379/0"
    REDIS_US_EAST: "redis://:${REDIS_PASSWORD}@172.28.0.32:6379/0"
    REDIS_AP_SOUTH: "redis://:${REDIS_PASSWORD}@172.28.0.33:6379/0"

x-redis: &redis
  image: redis:7.4.8-alpine
  restart: unless-stopped
  command: [redis-server, --save, "", --appendonly, "no", --maxmemory, 64mb, --requirepass, "${REDIS_PASSWORD:?}"]
  environment: {REDISCLI_AUTH: "${REDIS_PASSWORD}"}
  read_only: true
  cap_drop: [ALL]
  user: "999:1000"
  security_opt: ["no-new-privileges:true"]
  healthcheck: {test: [CMD, redis-cli, ping], interval: 5s, timeout: 2s, retries: 3}

x-backends: &backends
  build: {context: ../.., dockerfile: deploy/Dockerfile}
  image: ${GSLB_IMAGE:-gslb}
  init: true
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  entrypoint: [python, -m, gslb.tools.demo.backends]
  environment: {GSLB_HEALTH: "http://127.0.0.1:9001/health"}

services:
  edge-1:
    <<: *node
    hostname: edge-1
    command: [edge, --name, edge-1, --config, /etc/gslb]
    volumes: ["./config:/etc/gslb:ro", "edge-1:/var/lib/gslb"]
    networks: {gslb: {ipv4_address: 172.28.0.53}}
    ports: ["127.0.0.1:5300:53/udp", "127.0.0.1:5300:53/tcp", "127.0.0.1:8080:80/tcp"]

  eu-west:
    <<: *node
    hostname: eu-west-1
    command: [region, --name, eu-west, --config, /etc/gslb]
    volumes: ["./config:/etc/gslb:ro", "eu-west:/var/lib/gslb"]
    networks: {gslb: {ipv4_address: 172.28.0.11}}
  us-east:
    <<: *node
    hostname: us-east-1
    command: [region, --name, us-east, --config, /etc/gslb]
    volumes: ["./config:/etc/gslb:ro", "us-east:/var/lib/gslb"]
    networks: {gslb: {ipv4_address: 172.28.0.12}}
  ap-south:
    <<: *node
    hostname: ap-south-1
    command: [region, --name, ap-south, --config, /etc/gslb]
    volumes: ["./config:/etc/gslb:ro", "ap-south:/var/lib/gslb"]
    networks: {gslb: {ipv4_address: 172.28.0.13}}

  eu-west-backends:
    <<: *backends
    command: [eu-west, "0.0.0.0:9001", "0.0.0.0:9002", "0.0.0.0:9003"]
    networks: {gslb: {ipv4_address: 172.28.0.21}}
  us-east-backends:
    <<: *backends
    command: [us-east, "0.0.0.0:9001", "0.0.0.0:9002", "0.0.0.0:9003"]
    networks: {gslb: {ipv4_address: 172.28.0.22}}
  ap-south-backends:
    <<: *backends
    command: [ap-south, "0.0.0.0:9001", "0.0.0.0:9002", "0.0.0.0:9003"]
    networks: {gslb: {ipv4_address: 172.28.0.23}}

  # Nodes don't depend on Redis: they start and serve without it.
  redis-eu-west:
    <<: *redis
    networks: {gslb: {ipv4_address: 172.28.0.31}}
  redis-us-east:
    <<: *redis
    networks: {gslb: {ipv4_address: 172.28.0.32}}
  redis-ap-south:
    <<: *redis
    networks: {gslb: {ipv4_address: 172.28.0.33}}

networks:
  gslb:
    ipam: {config: [{subnet: 172.28.0.0/24}]}

volumes:
  edge-1: {}
  eu-west: {}
  us-east: {}
  ap-south: {}
