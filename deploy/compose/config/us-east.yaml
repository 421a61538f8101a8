region: us-east
location: {latitude: 39.04, longitude: -77.49, country: US}
addresses: ["172.28.0.12"]
url: "http://172.28.0.12"
capacity: 20000

balancer:
  pools:
    web:
      servers:
        - {id: web-1, host: 172.28.0.22, port: 9001}
        - {id: web-2, host: 172.28.0.22, port: 9002}
        - {id: web-3, host: 172.28.0.22, port: 9003}
