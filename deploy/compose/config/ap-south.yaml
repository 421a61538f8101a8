region: ap-south
location: {latitude: 19.08, longitude: 72.88, country: IN}
addresses: ["172.28.0.13"]
url: "http://172.28.0.13"
capacity: 20000

balancer:
  pools:
    web:
      servers:
        - {id: web-1, host: 172.28.0.23, port: 9001}
        - {id: web-2, host: 172.28.0.23, port: 9002}
        - {id: web-3, host: 172.28.0.23, port: 9003}
