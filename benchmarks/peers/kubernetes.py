"""Kubernetes: kubeadm's certificates, a control plane of plain processes, and workers with containerd.

The pod network is a bridge on each worker with static routes between them. There is no cluster DNS.
"""

import base64
import dataclasses
import json
import re
import shutil
import ssl
from typing import Any

from benchmarks.peers import nodes
from benchmarks.peers.observer import get, network_of
from benchmarks.peers.programs import install, version
from benchmarks.peers.system import IMAGE, MANAGER, PORT, PUBLISHED_PORT, SCRIPT, UPDATE_BATCH, WORKERS, App
from lab import image
from lab.lab import Lab
from lab.network import REGISTRY
from lab.paths import LabError, newest, tool
from lab.state import Engine

ROOT = "/var/lib/kubernetes"
PKI = f"{ROOT}/pki"
API_PORT = 6443
PODS, SERVICES = "10.244.0.0/16", "10.96.0.0/16"
PAUSE = "localhost/pause:1"
CONTAINERD = """
version = 3
[plugins."io.containerd.cri.v1.images"]
pinned_images.sandbox = "{pause}"
registry.config_path = "{home}/registries"
[plugins."io.containerd.cri.v1.runtime"]
restrict_oom_score_adj = true
cni.bin_dirs = ["{plugins}"]
cni.conf_dir = "{home}/cni"
[plugins."io.containerd.internal.v1.opt"]
path = "{home}/opt"
[plugins."io.containerd.nri.v1.nri"]
plugin_path = "{home}/nri"
"""


def manifest(app: App) -> dict[str, Any]:
    """A Deployment and its Service."""
    labels = {"app": app.name}
    container = {
        "name": "web",
        "image": IMAGE,
        "args": ["sh", "-c", SCRIPT],
        "env": [{"name": "RELEASE", "value": app.release}],
    }
    deployment = {
        "replicas": app.replicas,
        "selector": {"matchLabels": labels},
        "strategy": {"rollingUpdate": {"maxUnavailable": UPDATE_BATCH, "maxSurge": 0}},
        "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}},
    }
    service: dict[str, Any] = {"selector": labels, "ports": [{"port": PORT}]}
    if app.published:
        service |= {"type": "NodePort", "ports": [{"port": PORT, "nodePort": PUBLISHED_PORT}]}
    items = [
        {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": app.name}, "spec": deployment},
        {"apiVersion": "v1", "kind": "Service", "metadata": {"name": app.name}, "spec": service},
    ]
    return {"apiVersion": "v1", "kind": "List", "items": items}


def pause_archive() -> bytes:
    """A replacement for the pause image, which the lab cannot pull: busybox that sleeps."""
    busybox = image.build()
    config = json.loads(busybox.config)
    config["config"]["Cmd"] = ["sleep", "1000d"]
    return image.archive(dataclasses.replace(busybox, config=json.dumps(config).encode()), PAUSE)


def pod_subnet(worker: str) -> str:
    return f"10.244.{WORKERS.index(worker) + 1}.0/24"


class Kubernetes:
    engine: Engine = "dockerd-28"  # never started

    def __init__(self) -> None:
        prefix = install("kubernetes", "kubernetes-server=1.34", "kubernetes-client=1.34", "cni-plugins=1.3")
        self._bin, self._plugins = prefix / "bin", prefix / "lib/cni"
        self._version = version(self._bin / "kube-apiserver")
        self._pause = pause_archive()

    def versions(self) -> dict[str, str]:
        others = (tool("etcd"), newest("containerd"), tool("runc"))
        return {"kubernetes": self._version} | {program.name: version(program) for program in others}

    def start(self, lab: Lab) -> None:
        def ready() -> bool:
            found = self._get(lab, "/api/v1/nodes")["items"]
            return len(found) == len(WORKERS) and not any(node["spec"].get("taints") for node in found)

        def prepare(node: str) -> None:
            if node == MANAGER:
                self._start_control_plane(lab)
            else:
                self._start_containerd(lab, node)

        nodes.on_each((MANAGER, *WORKERS), prepare)
        nodes.on_each(WORKERS, lambda node: self._join(lab, node))
        nodes.wait(ready, "the kubelets")
        nodes.wait(lambda: self._get(lab, "/api/v1/namespaces/default/serviceaccounts/default"), "the controllers")

    def create(self, lab: Lab, app: App) -> None:
        self._kubectl(lab, "apply", "-f", self._write_manifest(lab, app))

    def update(self, lab: Lab, app: App) -> None:
        self._kubectl(lab, "set", "env", f"deployment/{app.name}", f"RELEASE={app.release}")

    def converged(self, lab: Lab, app: App) -> bool:
        status = self._get(lab, f"/apis/apps/v1/namespaces/default/deployments/{app.name}")["status"]
        return all(status.get(key) == app.replicas for key in ("replicas", "updatedReplicas", "availableReplicas"))

    def remove(self, lab: Lab, app: App) -> None:
        self._kubectl(lab, "delete", "--wait=false", "-f", self._write_manifest(lab, app))

    def _start_control_plane(self, lab: Lab) -> None:
        address = lab.host(MANAGER).address
        nodes.start(lab, MANAGER, tool("etcd"), "--data-dir=/var/lib/etcd")
        kubeadm = {"apiVersion": "kubeadm.k8s.io/v1beta4"}
        documents = (
            kubeadm | {"kind": "InitConfiguration", "localAPIEndpoint": {"advertiseAddress": address}},
            kubeadm
            | {
                "kind": "ClusterConfiguration",
                "kubernetesVersion": self._version,  # or kubeadm would look up the latest release
                "certificatesDir": PKI,
                "networking": {"serviceSubnet": SERVICES},
            },
        )
        config = nodes.write(lab, MANAGER, f"{ROOT}/kubeadm.yaml", "\n---\n".join(map(json.dumps, documents)))
        phase = (self._bin / "kubeadm", "init", "phase")
        for name in ("ca", "apiserver"):
            nodes.run(lab, MANAGER, *phase, "certs", name, f"--config={config}")
        nodes.run(lab, MANAGER, *phase, "certs", "sa", f"--cert-dir={PKI}")
        nodes.start(
            lab,
            MANAGER,
            self._bin / "kube-apiserver",
            f"--advertise-address={address}",
            "--etcd-servers=http://127.0.0.1:2379",
            "--authorization-mode=Node,RBAC",
            "--enable-admission-plugins=NodeRestriction",
            f"--client-ca-file={PKI}/ca.crt",
            f"--tls-cert-file={PKI}/apiserver.crt",
            f"--tls-private-key-file={PKI}/apiserver.key",
            "--service-account-issuer=https://kubernetes.default.svc.cluster.local",
            f"--service-account-key-file={PKI}/sa.pub",
            f"--service-account-signing-key-file={PKI}/sa.key",
            f"--service-cluster-ip-range={SERVICES}",
        )
        users = {
            "admin": ("--client-name=admin", "--org=system:masters"),
            "controller-manager": ("--client-name=system:kube-controller-manager",),
            "scheduler": ("--client-name=system:kube-scheduler",),
            "proxy": ("--client-name=system:kube-proxy",),
            **{node: (f"--client-name=system:node:{node}", "--org=system:nodes") for node in WORKERS},
        }
        for name, identity in users.items():
            text = nodes.run(lab, MANAGER, self._bin / "kubeadm", "kubeconfig", "user", f"--config={config}", *identity)
            nodes.write(lab, MANAGER, f"{ROOT}/{name}.conf", text)
        self._tls = self._admin_context(lab)
        nodes.wait(lambda: self._request(lab, "/readyz"), "the API server")
        nodes.start(
            lab,
            MANAGER,
            self._bin / "kube-controller-manager",
            f"--kubeconfig={ROOT}/controller-manager.conf",
            f"--root-ca-file={PKI}/ca.crt",
            f"--service-account-private-key-file={PKI}/sa.key",
            "--use-service-account-credentials",
            f"--flex-volume-plugin-dir={ROOT}/volume-plugins",
        )
        nodes.start(lab, MANAGER, self._bin / "kube-scheduler", f"--kubeconfig={ROOT}/scheduler.conf")

    def _start_containerd(self, lab: Lab, node: str) -> None:
        nodes.run(lab, node, "sysctl", "net.ipv4.ip_forward=1")
        for other in WORKERS:
            if other != node:
                nodes.run(lab, node, "ip", "route", "add", pod_subnet(other), "via", lab.host(other).address)
        ipam = {"type": "host-local", "subnet": pod_subnet(node)}
        bridge = {"type": "bridge", "isDefaultGateway": True, "hairpinMode": True, "ipam": ipam}
        network = {"cniVersion": "1.0.0", "name": "pods", "plugins": [bridge]}
        nodes.write(lab, node, f"{ROOT}/cni/pods.conflist", json.dumps(network))
        nodes.write(lab, node, f"{ROOT}/registries/{REGISTRY}:5000/hosts.toml", f'server = "http://{REGISTRY}:5000"\n')
        config = CONTAINERD.format(pause=PAUSE, home=ROOT, plugins=self._plugins)
        nodes.start(lab, node, newest("containerd"), "-c", nodes.write(lab, node, f"{ROOT}/containerd.toml", config))
        nodes.outside(lab, node, f"{ROOT}/pause.tar").write_bytes(self._pause)
        load = (newest("ctr"), "--namespace=k8s.io", "images", "import", "--local", f"{ROOT}/pause.tar")
        nodes.wait(lambda: nodes.run(lab, node, *load), "containerd")

    def _join(self, lab: Lab, node: str) -> None:
        for name in (f"{node}.conf", "proxy.conf"):
            shutil.copy(nodes.outside(lab, MANAGER, f"{ROOT}/{name}"), nodes.outside(lab, node, ROOT))
        kubelet = {
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "volumePluginDir": f"{ROOT}/volume-plugins",
            "failSwapOn": False,
            "oomScoreAdj": 0,
        }
        config = nodes.write(lab, node, f"{ROOT}/kubelet.json", json.dumps(kubelet))
        nodes.start(lab, node, self._bin / "kubelet", f"--config={config}", f"--kubeconfig={ROOT}/{node}.conf")
        nodes.wait(lambda: self._get(lab, f"/api/v1/nodes/{node}"), f"{node} to register")  # as for a DaemonSet
        nodes.start(
            lab,
            node,
            self._bin / "kube-proxy",
            f"--kubeconfig={ROOT}/proxy.conf",
            f"--cluster-cidr={PODS}",
            "--conntrack-max-per-core=0",
            "--oom-score-adj=0",
        )

    def _write_manifest(self, lab: Lab, app: App) -> str:
        return nodes.write(lab, MANAGER, f"{ROOT}/{app.name}.json", json.dumps(manifest(app)))

    def _kubectl(self, lab: Lab, *arguments: str) -> None:
        nodes.run(lab, MANAGER, self._bin / "kubectl", f"--kubeconfig={ROOT}/admin.conf", *arguments)

    def _admin_context(self, lab: Lab) -> ssl.SSLContext:
        kubeconfig = nodes.outside(lab, MANAGER, f"{ROOT}/admin.conf").read_text()
        parts = re.findall(r"client-(?:certificate|key)-data: (\S+)", kubeconfig)
        identity = nodes.outside(lab, MANAGER, f"{ROOT}/admin.pem")
        identity.write_bytes(b"".join(map(base64.b64decode, parts)))
        context = ssl.create_default_context(cafile=nodes.outside(lab, MANAGER, f"{PKI}/ca.crt"))
        context.load_cert_chain(identity)
        return context

    def _request(self, lab: Lab, path: str) -> str:
        """Polls without kubectl, because each of its starts would take CPU time from the cluster."""
        body = get(network_of(lab, MANAGER), lab.host(MANAGER).address, API_PORT, path, tls=self._tls)
        if body is None:
            raise LabError(f"GET {path} failed")
        return body

    def _get(self, lab: Lab, path: str) -> Any:
        return json.loads(self._request(lab, path))
