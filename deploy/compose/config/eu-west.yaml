region: eu-west
location: {latitude: 53.34, longitude: -6.26, country: IE}
addresses: ["172.28.0.11"]
url: "http://172.28.0.11"
capacity: 20000

balancer:
  pools:
    web:
      servers:
        - {id: web-1, host: 172.28.0.21, port: 9001}
        - {id: web-2, host: 172.28.0.21, port: 9002}
        - {id: web-3, host: 172.28.0.21, port: 9003}
