# gslb with the defaults for all that concerns servers. {{…}} is replaced.
region: eu-west
location: {latitude: 53.34, longitude: -6.26}
addresses: [192.0.2.10]
url: "http://127.0.0.1:{{port}}"
balancer:
  workers: {{workers}}
  listen: [{address: "127.0.0.1:{{port}}", http2: {{http2}}}]
  admin: "127.0.0.1:{{admin}}"
  routes: [{match: {}, pool: web}]
  pools:
    web:
      algorithm: {{algorithm}}
      {{options}}
      servers:
        {{servers}}
