"""Kubernetes' sample-apiserver runs as a pod, on a node to whose pods the server has no route."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.waiting import wait_until
from tools.conformance.lab import Lab
from tools.conformance.machines import LabError

if TYPE_CHECKING:
    from collections.abc import Iterator

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(1800),
    pytest.mark.requires("root", "go", "cc", "etcd 3.7", "kubectl", "nft", "conntrack"),
    # The lab ends its machines through their cgroups, without keeping the `Popen` objects.
    pytest.mark.filterwarnings("ignore:subprocess .* is still running:ResourceWarning"),
]
API_VERSION = "wardle.example.com/v1alpha1"
FLUNDERS = f"/apis/{API_VERSION}/namespaces/default/flunders"
WAIT_S = 300
SERVER = """
apiVersion: v1
kind: Pod
metadata: {name: api, labels: {app: api}}
spec:
  containers:
    - name: api
      image: registry.k8s.io/e2e-test-images/sample-apiserver:1.29.2
      args: [--etcd-servers=http://127.0.0.1:2379, --cert-dir=/tmp]
      readinessProbe: {httpGet: {scheme: HTTPS, port: 443, path: /readyz}, periodSeconds: 2}
    - {name: etcd, image: "registry.k8s.io/etcd:3.7.0-0"}
---
apiVersion: v1
kind: Service
metadata: {name: api}
spec: {selector: {app: api}, ports: [{port: 443}]}
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1alpha1.wardle.example.com}
spec:
  group: wardle.example.com
  version: v1alpha1
  groupPriorityMinimum: 2000
  versionPriority: 200
  service: {namespace: default, name: api}
  insecureSkipTLSVerify: true
"""
READ = "namespaces,flowschemas,prioritylevelconfigurations,*.admissionregistration.k8s.io"
ACCOUNT = "--serviceaccount=default:default"
PERMISSIONS = (
    f"clusterrole api --verb=get,list,watch --resource={READ}",
    f"clusterrolebinding api --clusterrole=api {ACCOUNT}",
    f"clusterrolebinding auth --clusterrole=system:auth-delegator {ACCOUNT}",
    f"rolebinding api -n kube-system --role=extension-apiserver-authentication-reader {ACCOUNT}",
)
WEBSOCKET = """
import socket, ssl, sys
context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
connection = context.wrap_socket(socket.create_connection(("172.30.0.10", 6443), 60))
connection.sendall(sys.argv[1].encode())
received = b""
while b'"Flunder"' not in received and b'"Status"' not in received:
    received += connection.recv(65536) or b'"Status"'
print(received.decode("ascii", "ignore"))
"""


def kubectl(lab: Lab, arguments: str, given: str = "") -> str:
    command = lab.control.command("kubectl", *arguments.split())
    done = subprocess.run(command, input=given, capture_output=True, text=True, check=False)
    if done.returncode:
        raise LabError(done.stderr)
    return done.stdout


def create(lab: Lab, kind: str, name: str, **metadata: object) -> dict[str, Any]:
    """Create an object, and return a reference to it as an owner."""
    names = {"apiVersion": API_VERSION if kind == "Flunder" else "v1", "kind": kind}
    item = json.dumps({**names, "metadata": {"name": name, **metadata}})
    return {
        **names,
        "name": name,
        "uid": kubectl(lab, "create -f- -o jsonpath={..uid}", item)[-36:],
    }


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    started = Lab(f"aggregation-{os.getpid()}")
    with started.started():
        for permission in PERMISSIONS:
            kubectl(started, f"create {permission}")
        kubectl(started, "apply -f-", SERVER)
        name = "apiservice/v1alpha1.wardle.example.com"
        kubectl(started, f"wait --for=condition=Available --timeout={WAIT_S}s {name}")
        yield started


def test_kubectl_discovers_explains_and_watches_its_objects(lab: Lab) -> None:
    create(lab, "Flunder", "first")
    assert "first" in kubectl(lab, "get flunders")
    for output in ("plaintext", "plaintext-openapiv2"):
        assert "referenceType" in kubectl(lab, f"explain flunder.spec --output={output}")
    watch = lab.control.command("kubectl", "get", "flunders", "--watch", "-o", "name")
    with subprocess.Popen([*watch, "--request-timeout=60s"], stdout=subprocess.PIPE) as watching:
        assert watching.stdout is not None
        assert watching.stdout.readline().endswith(b"/first\n")
        create(lab, "Flunder", "second")
        assert watching.stdout.readline().endswith(b"/second\n")
        watching.terminate()


def test_it_sees_the_real_user_also_over_websocket(lab: Lab) -> None:
    """The reader may watch, and the user that its headers name may not."""
    create(lab, "Flunder", "watched")
    kubectl(lab, "create serviceaccount reader")
    with pytest.raises(LabError, match="Forbidden"):
        kubectl(lab, "get flunders --as=system:serviceaccount:default:reader")
    kubectl(lab, "create role reader --verb=watch --resource=flunders")
    kubectl(lab, "create rolebinding reader --role=reader --serviceaccount=default:reader")
    lines = (
        f"GET {FLUNDERS}?watch=true HTTP/1.1",
        "Host: 172.30.0.10:6443",
        f"Authorization: Bearer {kubectl(lab, 'create token reader').strip()}",
        "X-Remote-User: nobody",
        "Origin: https://172.30.0.10:6443",
        "Connection: Upgrade",
        "Upgrade: websocket",
        "Sec-WebSocket-Version: 13",
        "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==",
    )
    response = lab.control.run(sys.executable, "-c", WEBSOCKET, "\r\n".join((*lines, "", "")))
    assert response.startswith("HTTP/1.1 101"), response
    assert '"type":"ADDED"' in response


def test_controllers_know_its_objects(lab: Lab) -> None:
    create(lab, "Namespace", "team")
    create(lab, "ConfigMap", "owned", ownerReferences=[create(lab, "Flunder", "owner")])
    for policy in ("foreground", "orphan"):
        create(lab, "Flunder", policy, ownerReferences=[create(lab, "ConfigMap", policy)])
    create(lab, "Flunder", "a", namespace="team")
    kubectl(lab, "create quota a -n team --hard=count/flunders.wardle.example.com=9")
    wait_until(lambda: ": 1/9" in kubectl(lab, "get quota -n team"), "the quota counts", WAIT_S)

    kubectl(lab, "delete flunder owner")
    kubectl(lab, f"wait --for=delete --timeout={WAIT_S}s configmap/owned")
    for policy in ("foreground", "orphan"):
        kubectl(lab, f"delete configmap {policy} --cascade={policy} --timeout={WAIT_S}s")
    kubectl(lab, f"wait --for=delete --timeout={WAIT_S}s flunder/foreground")
    assert "ownerReferences" not in kubectl(lab, "get flunder orphan -o json")
    kubectl(lab, f"delete namespace team --timeout={WAIT_S}s")
    assert not kubectl(lab, "get flunders -n team -o name")
