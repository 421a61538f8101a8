"""Does the work of a kubelet, which can't run here, for the pods that the real controllers create."""

import base64
import contextlib
import itertools
import os
import re
import shlex
import shutil
import sys
import threading
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from socketserver import TCPServer

from tests.support.kubernetes_objects import manifest, service
from tests.support.network import ip
from tests.support.sandbox import until

ROOT = Path(__file__).resolve().parents[4]
GATEWAY = "198.18.0.1"
_numbers = itertools.count(1)


class ChartPod:
    """Runs a pod's command with its variables, volumes, user, network and a read-only root."""

    def __init__(self, cluster, pod, address):
        self._cluster = cluster
        self._spec = pod["spec"]
        self.name = pod["metadata"]["name"]
        self.address = address
        self._folder = cluster.folder / self.name
        self._written = {}
        link = f"pod{next(_numbers)}"
        self._network = f"gk{os.getpid()}-{link}"
        ip("netns", "add", self._network)
        ip("link", "add", link, "up", "type", "veth", "peer", "eth0", "netns", self._network)
        for command in (
            "link set lo up",
            "link set eth0 up",
            f"address add {address}/32 dev eth0",
            f"route add default via {GATEWAY} dev eth0 onlink",
        ):
            ip("-n", self._network, *command.split())
        ip("route", "add", address, "dev", link, "src", GATEWAY)

    def close(self):
        ip("netns", "delete", self._network)

    @property
    def pid(self):
        return self._cluster.processes[self.name].pid

    def log(self):
        return (self._cluster.folder / f"{self.name}.log").read_text()

    def kill(self):
        self._cluster.kill(self.name)

    def passes(self, probe):
        """Sends an HTTP probe of the pod, such as its readinessProbe."""
        (container,) = self._spec["containers"]
        request = container[probe]["httpGet"]
        ports = {port["name"]: port["containerPort"] for port in container["ports"]}
        connection = HTTPConnection(self.address, ports[request["port"]], timeout=10)
        with contextlib.closing(connection):
            connection.request("GET", request["path"])
            return connection.getresponse().status == 200

    def start(self):
        (container,) = self._spec["containers"]
        env = {item["name"]: self._variable(item["valueFrom"]) for item in container["env"]}
        args = [
            re.sub(r"\$\((\w+)\)", lambda match: env[match[1]], arg) for arg in container["args"]
        ]
        env |= {"KUBERNETES_SERVICE_HOST": self._cluster.address, "KUBERNETES_SERVICE_PORT": "6443"}
        env |= {"PATH": os.environ["PATH"], "PYTHONPATH": str(ROOT)}

        # `ip netns exec` has its own mounts, so none of this affects the machine.
        script = [
            "mount -t tmpfs tmpfs /run",
            "mount -t tmpfs tmpfs /var/lib",
            "mkdir /run/upper /run/work",
            "mount -t overlay overlay -o lowerdir=/etc,upperdir=/run/upper,workdir=/run/work /etc",
        ]
        # The kubelet creates the mount points for volumes inside other volumes.
        for outer, inner in itertools.permutations(container["volumeMounts"], 2):
            if (path := Path(inner["mountPath"])).parent == Path(outer["mountPath"]):
                (self._folder / outer["name"] / path.name).mkdir(exist_ok=True)
        for mount in container["volumeMounts"]:
            options = "bind,ro" if mount.get("readOnly") else "bind"
            script.append(f"mkdir -p {mount['mountPath']}")
            script.append(f"mount -o {options} {self._folder / mount['name']} {mount['mountPath']}")
        user = self._spec["securityContext"]
        command = ["setpriv", f"--reuid={user['runAsUser']}", f"--regid={user['runAsGroup']}"]
        command += ["--clear-groups", "--no-new-privs"]
        command += container.get("command", [sys.executable, "-m", "gslb"])
        script += ["mount -o remount,bind,ro /", "cd /", f"exec {shlex.join([*command, *args])}"]
        shell = ["sh", "-ec", "\n".join(script)]
        self._cluster.spawn(self.name, "ip", "netns", "exec", self._network, *shell, env=env)

    def _variable(self, source):
        if reference := source.get("secretKeyRef"):
            return self._files({"secret": reference})[reference["key"]]
        return self.name if source["fieldRef"]["fieldPath"] == "metadata.name" else ""

    def sync_volumes(self):
        """Writes the current ConfigMaps and Secrets, and a new token."""
        for volume in self._spec["volumes"]:
            folder = self._folder / volume["name"]
            folder.mkdir(parents=True, exist_ok=True)
            os.chown(folder, 0, self._spec["securityContext"]["fsGroup"])
            if "persistentVolumeClaim" in volume:
                folder.chmod(0o2775)
                continue
            folder.chmod(0o3777)
            settings = volume.get("projected") or volume["secret"]
            files = {}
            for source in settings.get("sources") or [{"secret": {"name": settings["secretName"]}}]:
                files |= self._files(source)
            if files != self._written.get(folder):
                self._written[folder] = files
                _write_volume(folder, files, settings["defaultMode"])

    def _files(self, source):
        request = self._cluster.request
        base = "/api/v1/namespaces/gslb"
        if "configMap" in source:
            return request("GET", f"{base}/configmaps/{source['configMap']['name']}")["data"]
        if "secret" in source:
            data = request("GET", f"{base}/secrets/{source['secret']['name']}")["data"]
            return {name: base64.b64decode(value).decode() for name, value in data.items()}
        if "serviceAccountToken" in source:
            path = f"{base}/serviceaccounts/{self._spec['serviceAccountName']}/token"
            return {"token": request("POST", path, {"spec": {}})["status"]["token"]}
        return {}


def _write_volume(folder, files, mode):
    """Replaces all files at once, with the same links as the kubelet."""
    old = (folder / "..data").resolve()
    new = folder / f"..{next(_numbers)}"
    new.mkdir()
    for name, text in files.items():
        (new / name).write_text(text)
        (new / name).chmod(mode)
    (folder / "..data_tmp").symlink_to(new.name)
    (folder / "..data_tmp").rename(folder / "..data")
    for name in files:
        if not (folder / name).is_symlink():
            (folder / name).symlink_to(f"..data/{name}")
    if old.name != "..data":
        shutil.rmtree(old)


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        body = self.server.server_address[0].encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


class WebServer(ThreadingHTTPServer):
    """An application or an ingress controller. It answers with its own address."""

    server_bind = TCPServer.server_bind  # without a DNS lookup

    def __init__(self, address, port):
        super().__init__((address, port), _Handler)
        threading.Thread(target=self.serve_forever, args=[0.1], daemon=True).start()

    def close(self):
        self.shutdown()
        self.server_close()


class Application:
    """A Deployment and its Service in the namespace shop. `servers` are its pods, by name."""

    def __init__(self, cluster, name, replicas=2):
        self._cluster = cluster
        self._name = name
        self.servers = {}
        cluster.apply(service(name, {"selector": {"app": name}}))
        self.deploy("v1", replicas)
        until(lambda: len(self.pods()) == replicas, 60, "the pods exist")
        self.start_new_pods()

    def deploy(self, version, replicas):
        labels = {"app": self._name}
        pod = {"nodeName": "node", "containers": [{"name": "app", "image": f"app:{version}"}]}
        template = {"metadata": {"labels": labels}, "spec": pod}
        spec = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}
        self._cluster.apply(manifest("apps/v1", "Deployment", self._name, spec=spec))

    def pods(self):
        pods = self._cluster.pods("shop", f"app={self._name}")
        return {pod["metadata"]["name"]: pod["metadata"] for pod in pods}

    def terminating(self):
        return [name for name, metadata in self.pods().items() if "deletionTimestamp" in metadata]

    def address(self, pod):
        return self.servers[pod].server_address[0]

    def start_new_pods(self):
        for pod in self.pods().keys() - self.servers.keys():
            self.servers[pod] = WebServer(f"198.18.1.{next(_numbers)}", 8000)
            self.set_ready(pod, is_ready=True)

    def set_ready(self, *pods, is_ready):
        """Changes the readiness of these pods, or else of all."""
        for pod in pods or self.servers:
            status = {"phase": "Running", "podIPs": [{"ip": self.address(pod)}]}
            status["conditions"] = [{"type": "Ready", "status": str(is_ready)}]
            path = f"/api/v1/namespaces/shop/pods/{pod}/status"
            self._cluster.request("PATCH", path, {"status": status}, "merge-patch+json")

    def end(self, pod):
        self.servers.pop(pod).close()
        self._cluster.delete(manifest("v1", "Pod", pod))

    def close(self):
        for server in self.servers.values():
            server.close()
