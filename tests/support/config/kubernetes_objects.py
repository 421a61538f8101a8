"""Kubernetes objects as JSON, for unit tests and for real API servers."""

GATEWAY_GROUP = "gateway.networking.k8s.io"
CREATED = "2026-01-01T00:00:00Z"
# An API server accepts these as `fieldsV1`, and returns them as they are. `json.loads` doesn't.
UNREADABLE_FIELDS = {
    "encoding": b'{"f:\xff":{}}',
    "nesting": b'{"f:a":' * 3000 + b"{}" + b"}" * 3000,
    "number": b'{"f:a":' + b"9" * 5000 + b"}",
}


def manifest(api, kind, name, namespace="shop", created=CREATED, **fields):
    metadata = {"name": name, "namespace": namespace, "creationTimestamp": created}
    metadata |= {key: fields.pop(key) for key in ("labels", "annotations") if key in fields}
    return {"apiVersion": api, "kind": kind, "metadata": metadata, **fields}


def host(name):
    return name if "." in name else f"{name}.apps.example.com"


def ingress(name, *services, hostname="", path="/", **fields):
    paths = [
        {
            "path": f"{path}{service}",
            "pathType": "Prefix",
            "backend": {"service": {"name": service, "port": {"number": 80}}},
        }
        for service in services
    ]
    spec = {"rules": [{"host": host(hostname or name), "http": {"paths": paths}}]}
    return manifest("networking.k8s.io/v1", "Ingress", name, spec=spec, **fields)


def route(name, *backends, kind="HTTPRoute", accepted="True", resolved="True"):
    gateway = {"name": "public"}
    rule = {"backendRefs": [{"port": 80, **backend} for backend in backends]}
    spec = {"parentRefs": [gateway], "hostnames": [host(name)], "rules": [rule]}
    details = {"lastTransitionTime": CREATED, "reason": "Test", "message": ""}
    conditions = [
        {"type": "Accepted", "status": accepted, **details},
        {"type": "ResolvedRefs", "status": resolved, **details},
    ]
    parent = {
        "parentRef": {**gateway},
        "controllerName": "example.com/test",
        "conditions": conditions,
    }
    return manifest(f"{GATEWAY_GROUP}/v1", kind, name, spec=spec, status={"parents": [parent]})


def listener(name, hostname, **fields):
    named = {"hostname": hostname} if hostname else {}
    return {"name": name, "port": 80, "protocol": "HTTP", **named, **fields}


def gateway(*listeners, name="public", **fields):
    spec = {"gatewayClassName": "test", "listeners": list(listeners)}
    return manifest(f"{GATEWAY_GROUP}/v1", "Gateway", name, spec=spec, **fields)


def service(name, spec=None, **fields):
    ports = [{"name": "http", "port": 80, "targetPort": 8000}]
    return manifest("v1", "Service", name, spec={"ports": ports, **(spec or {})}, **fields)


def endpoint(address, *, pod="", serving=True, terminating=False):
    ready = serving and not terminating
    return {
        "addresses": [address],
        "conditions": {"ready": ready, "serving": serving, "terminating": terminating},
        "targetRef": {"kind": "Pod", "name": pod or f"web-5d4f8c7b9-{address}"},
        "zone": "zone-a",
    }


def endpoint_slice(name, *endpoints, ports=(("http", 8000),), family="IPv4", **fields):
    return manifest(
        "discovery.k8s.io/v1",
        "EndpointSlice",
        f"{name}-{family.lower()}",
        labels={"kubernetes.io/service-name": name},
        addressType=family,
        ports=[{"name": port_name, "port": port} for port_name, port in ports],
        endpoints=list(endpoints) or None,
        **fields,
    )


def protobuf_field(number, value):
    """Encodes a string or a message."""
    length = len(value)
    encoded = [number << 3 | 2] if number < 16 else [number << 3 & 0x7F | 0x82, number >> 4]
    while length > 0x7F:
        encoded.append(length & 0x7F | 0x80)
        length >>= 7
    return bytes([*encoded, length]) + value


def protobuf_object(api, kind, message):
    type_meta = protobuf_field(1, api.encode()) + protobuf_field(2, kind.encode())
    return b"k8s\0" + protobuf_field(1, type_meta) + protobuf_field(2, message)


def protobuf_event(namespace, kind=b"ADDED"):
    metadata = protobuf_field(1, b"n" * 200) + protobuf_field(3, namespace.encode())
    item = protobuf_object("meta.k8s.io/v1", "PartialObjectMetadata", protobuf_field(1, metadata))
    return protobuf_field(1, kind) + protobuf_field(2, protobuf_field(1, item))
