region: eu-west
location: {latitude: 53.34, longitude: -6.26, country: IE}
targets: ["192.0.2.10"]  # the public address of the cluster's ingress controller
url: "http://192.0.2.10"
check: {type: http, path: /healthz}
