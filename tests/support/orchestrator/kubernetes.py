"""A real Kubernetes cluster with one node, in the network of a private containerd."""

from __future__ import annotations

import json
import re
import ssl
import subprocess
import sys
import urllib.request
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import yaml
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from tests.support.tools import require
from tests.support.waiting import WAIT_S_MAX, wait_until
from tools.signals import restore_signals

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.nodes.containerd import Containerd

_ADDRESS: Final = "10.99.9.1"
_SERVER: Final = "https://127.0.0.1:6443"
_TOKEN: Final = "of-the-administrator"  # noqa: S105 - of a cluster that ends with the test
_EXECUTOR: Final = "of-the-executor"
_ACCOUNT: Final = "decube-executor"
_CONTROLLERS: Final = "job-controller,garbage-collector-controller,ttl-after-finished-controller"
_KUBELET: Final = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
    "cgroupDriver": "cgroupfs",
    "cgroupsPerQOS": False,
    "enforceNodeAllocatable": [],
    "evictionHard": {"memory.available": "1Mi"},
    "failCgroupV1": False,
    "failSwapOn": False,
    "localStorageCapacityIsolation": False,
    "makeIPTablesUtilChains": False,
    "resolvConf": "",
}
# The kubelet sets these for the whole machine, which would then reboot after a kernel oops. It gets
# files instead. Its directory is a shared mount, so that containerd sees the volumes in it.
_WITH_PRIVATE_SYSCTLS: Final = """
mkdir kubelet sysctls
mount --bind --make-shared kubelet kubelet
exec unshare --mount --propagation unchanged sh -ec '
  mount --make-rprivate /proc
  for name in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops \
      kernel/keys/root_maxkeys kernel/keys/root_maxbytes; do
    echo 0 >sysctls/${name##*/}
    mount --bind sysctls/${name##*/} /proc/sys/$name
  done
  exec "$@"' sh "$@"
"""


class Kubernetes:
    """The cluster. `kubeconfig` has the credentials of an executor."""

    def __init__(self, containerd: Containerd) -> None:
        self.containerd = containerd
        self._directory = containerd.directory / "kubernetes"
        self._directory.mkdir()
        self.kubeconfig = self._directory / "kubeconfig"
        self._processes: list[subprocess.Popen[bytes]] = []

    def start(self) -> None:
        """Start all programs, and wait until the node can run pods."""
        own = self._directory
        link = f"ip link add node0 type bridge && ip address add {_ADDRESS}/24 dev node0"
        default = f"ip link set node0 up && ip route add default via {_ADDRESS}"
        subprocess.run(f"{link} && {default}", shell=True, check=True)  # noqa: S602 - fixed text
        self._write_credentials()
        settings = _KUBELET | {
            "containerRuntimeEndpoint": f"unix://{self.containerd.socket}",
            "podLogsDir": f"{own}/logs",
        }
        (own / "kubelet.yaml").write_text(json.dumps(settings))
        self._run("etcd", f"--data-dir={own}/etcd")
        self._run(
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            f"--advertise-address={_ADDRESS}",
            f"--cert-dir={own}/certificates",
            f"--token-auth-file={own}/tokens",
            "--authorization-mode=RBAC",
            "--kubelet-preferred-address-types=InternalIP",
            "--service-cluster-ip-range=10.96.0.0/24",
            "--service-account-issuer=https://kubernetes.default",
            f"--service-account-signing-key-file={own}/accounts.key",
            f"--service-account-key-file={own}/accounts.key",
            # Their controllers do not run.
            "--disable-admission-plugins=ServiceAccount,TaintNodesByCondition",
        )
        wait_until(lambda: self.get("/readyz") == b"ok", "the API server is ready")
        self._grant()
        access = f"--kubeconfig={own}/admin"
        controllers = f"--controllers={_CONTROLLERS}"
        self._run("kube-controller-manager", access, "--leader-elect=false", controllers)
        self._run("kube-scheduler", access, "--leader-elect=false")
        self._run(
            "kubelet",
            access,
            f"--config={own}/kubelet.yaml",
            f"--root-dir={own}/kubelet",
            f"--cert-dir={own}/kubelet-certificates",
            "--hostname-override=one",
            f"--node-ip={_ADDRESS}",
        )
        wait_until(lambda: b'"KubeletReady"' in self.get("/api/v1/nodes/one"), "the node is ready")
        assert (own / "sysctls/panic").read_text() == "10", "the kubelet changed this machine"

    def _write_credentials(self) -> None:
        key = rsa.generate_private_key(public_exponent=65537, key_size=2048)
        encoding, form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8
        pem = key.private_bytes(encoding, form, serialization.NoEncryption())
        (self._directory / "accounts.key").write_bytes(pem)
        users = f"{_TOKEN},admin,admin,system:masters\n{_EXECUTOR},{_ACCOUNT},executor\n"
        (self._directory / "tokens").write_text(users)
        self.kubeconfig.write_text(json.dumps(_kubeconfig(_EXECUTOR)))
        (self._directory / "admin").write_text(json.dumps(_kubeconfig(_TOKEN)))

    def _grant(self) -> None:
        """Give the executor the rights that the manual names."""
        page = (Path(__file__).parents[3] / "docs/operate/executors.md").read_text()
        blocks = re.findall(r"```yaml\n(.*?)```", page, re.DOTALL)
        role = next(found for found in map(yaml.safe_load, blocks) if found.get("kind") == "Role")
        name, group = role["metadata"]["name"], "rbac.authorization.k8s.io"
        binding = {
            "metadata": {"name": name},
            "roleRef": {"apiGroup": group, "kind": "Role", "name": name},
            "subjects": [{"apiGroup": group, "kind": "User", "name": _ACCOUNT}],
        }
        for kind, content in (("roles", role), ("rolebindings", binding)):
            path = f"/apis/{group}/v1/namespaces/default/{kind}"
            wait_until(partial(self.get, path, content), f"the {kind} are created")

    def _run(self, name: str, *options: str) -> None:
        program = Path(sys.executable).with_name(name) if name == "etcd" else require(name)
        wrapper = ("sh", "-ec", _WITH_PRIVATE_SYSCTLS, "sh") if name == "kubelet" else ()
        with (self._directory / f"{name}.log").open("wb") as log:
            self._processes.append(
                subprocess.Popen(
                    [*wrapper, program, *options],
                    stdout=log,
                    stderr=log,
                    cwd=self._directory,
                    preexec_fn=restore_signals,  # noqa: PLW1509 - it only calls the system
                )
            )

    def get(self, path: str, created: object = None) -> bytes:
        """Return a response of the API server to its administrator, b"" if there is none."""
        data = None if created is None else json.dumps(created).encode()
        headers = {"Authorization": f"Bearer {_TOKEN}", "Content-Type": "application/json"}
        request = urllib.request.Request(  # noqa: S310 - a fixed address
            f"{_SERVER}{path}", data, headers
        )
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        try:
            with (
                self.containerd.network.entered(),
                urllib.request.urlopen(request, context=context, timeout=5) as response,  # noqa: S310
            ):
                return bytes(response.read())
        except OSError:
            return b""

    def items(self, path: str) -> list[dict[str, Any]]:
        """Return all objects of a kind in the default namespace."""
        group = "apis/batch/v1" if path == "jobs" else "api/v1"
        found: list[dict[str, Any]] = json.loads(
            self.get(f"/{group}/namespaces/default/{path}") or b'{"items": [{}]}'
        )["items"]
        return found

    def stop(self) -> None:
        """End all programs."""
        for process in reversed(self._processes):
            process.kill()
            process.wait(WAIT_S_MAX)
        subprocess.run(["umount", "--recursive", self._directory / "kubelet"], check=False)


def _kubeconfig(token: str) -> dict[str, Any]:
    cluster = {"server": _SERVER, "insecure-skip-tls-verify": True}
    return {
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "one",
        "contexts": [{"name": "one", "context": {"cluster": "one", "user": "one"}}],
        "clusters": [{"name": "one", "cluster": cluster}],
        "users": [{"name": "one", "user": {"token": token}}],
    }


@contextmanager
def kubernetes_on(containerd: Containerd) -> Iterator[Kubernetes]:
    """Run a cluster, or skip the test."""
    require("kubelet")
    require("kube-apiserver")
    cluster = Kubernetes(containerd)
    try:
        with containerd.network.entered():
            cluster.start()
        yield cluster
    finally:
        cluster.stop()
