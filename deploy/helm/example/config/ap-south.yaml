region: ap-south
location: {latitude: 19.08, longitude: 72.88, country: IN}
targets: ["203.0.113.10"]  # the load balancer of the virtual machines
url: "http://203.0.113.10"
check: {type: http, path: /healthz}
