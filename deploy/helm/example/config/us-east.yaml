region: us-east
location: {latitude: 39.04, longitude: -77.49, country: US}
targets: ["198.51.100.10"]  # the public address of the cluster's ingress controller
url: "http://198.51.100.10"
check: {type: http, path: /healthz}
