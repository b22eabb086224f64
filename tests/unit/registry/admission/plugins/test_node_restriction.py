"""NodeRestriction limits what a node writes, whatever RBAC grants it."""

from __future__ import annotations

import base64

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding
from tests.support.orchestrator.api_servers import OwnApi, Request
from tests.support.orchestrator.registries import registry_with_admission
from tests.support.orchestrator.scenarios import MERGE
from tests.support.store.backends import embedded

from decube.access.users import User
from decube.kube.errors import StatusError
from decube.kube.kinds import NODES
from decube.registry.options import DeleteOptions, WriteOptions

AGENT = User(name="system:node:one", groups=("system:nodes",), method="certificate")


async def test_a_node_sets_only_the_kubernetes_labels_of_a_kubelet() -> None:
    """Labels were compared by prefix and suffix, without regard to the dots of their domains."""
    async with registry_with_admission() as registry:

        async def register(label: str) -> None:
            node = {"metadata": {"name": "one", "labels": {label: "a"}}}
            await registry.create(NODES, node, WriteOptions(user=AGENT, is_dry_run=True))

        for label in ("csi.x-k8s.io/zone", "feature.node.kubernetes.io/a", "kubernetes.io/os"):
            await register(label)
        for label in ("kubernetes.io/os-trusted", "node-restriction.kubernetes.io/a", "k8s.io/a"):
            with pytest.raises(StatusError, match="not allowed to modify the label"):
                await register(label)


async def test_an_authorized_node_deletes_itself() -> None:
    """The request failed with a KeyError."""
    async with registry_with_admission() as registry:
        await registry.create(NODES, {"metadata": {"name": "one"}}, WriteOptions())
        _, is_gone = await registry.delete(
            NODES, "", "one", DeleteOptions(), WriteOptions(user=AGENT)
        )
    assert is_gone


def _csr(signer: str, subject: str) -> Request:
    builder = x509.CertificateSigningRequestBuilder(x509.Name.from_rfc4514_string(subject))
    pem = builder.sign(Ed25519PrivateKey.generate(), None).public_bytes(Encoding.PEM)
    spec = {"signerName": signer, "usages": ["any"], "request": base64.b64encode(pem).decode()}
    path = "/apis/certificates.k8s.io/v1/certificatesigningrequests"
    return Request("POST", path, {"metadata": {"generateName": "a"}, "spec": spec})


async def test_a_node_is_denied_what_kubernetes_denies() -> None:
    """Each of the denied writes was accepted. The statuses are those of a kube-apiserver."""
    core, containers = "/api/v1/namespaces/default", [{"name": "a", "image": "a"}]
    pods, named = f"{core}/pods", {"metadata": {"name": "one"}}
    leases = "/apis/coordination.k8s.io/v1/namespaces/default/leases"
    async with embedded() as store:
        api = OwnApi(store, with_admission=True)
        await api.start()
        uid = (await api.send(Request("POST", "/api/v1/nodes", named))).item["metadata"]["uid"]
        owner = {"apiVersion": "v1", "kind": "Node", "name": "one", "uid": uid, "controller": True}

        def mirror(
            *owners: object, name: str = "mirror", node: str = "one", **fields: object
        ) -> Request:
            annotations = {"kubernetes.io/config.mirror": "a"}
            metadata = {"name": name, "annotations": annotations, "ownerReferences": owners}
            spec = {"nodeName": node, "containers": containers, **fields}
            return Request("POST", pods, {"metadata": metadata, "spec": spec})

        def patch(path: str, **fields: object) -> Request:
            return Request("PATCH", path, fields, MERGE)

        for name in ("one", "two"):
            assert (await api.send(mirror(name=name, node=name))).status == 201
        api.guard.user = AGENT
        for request in (
            patch(f"{pods}/one/status", status={"resourceClaimStatuses": [{"name": "a"}]}),
            patch(f"{pods}/one/status", status={"extendedResourceClaimStatus": {}}),
            patch(f"{pods}/one", metadata={"labels": {"a": "b"}}),
            patch("/api/v1/nodes/one", spec={"configSource": {}}),
            Request("POST", f"{pods}/two/eviction", {}),
            Request("POST", f"{pods}/one/binding", {**named, "target": {"name": "one"}}),
            Request("POST", leases, named),
            Request("POST", f"{core}/persistentvolumeclaims", named),
            Request("POST", "/apis/resource.k8s.io/v1/resourceslices", named),
            _csr("kubernetes.io/kubelet-serving", "CN=system:node:two"),
            _csr("kubernetes.io/kubelet-serving", "CN=system:node:two,CN=system:node:one"),
            _csr("kubernetes.io/kube-apiserver-client-kubelet", "O=system:nodes"),
            mirror(),
            mirror(owner, owner),
            mirror(owner | {"uid": "other"}),
            mirror(owner | {"controller": False}),
            mirror(owner | {"blockOwnerDeletion": True}),
            mirror(owner, name="", volumes=[{"name": "a", "ephemeral": {}}]),  # It got a 500.
        ):
            assert (await api.send(request)).status == 403, request
        for request in (
            patch(f"{pods}/one/status", status={"message": "a"}),
            Request("POST", f"{pods}/one/eviction", {}),
            _csr("kubernetes.io/kubelet-serving", "CN=system:node:one"),
            _csr("example.com/a", "CN=system:node:two"),
            mirror(owner),
        ):
            assert (await api.send(request)).status in (200, 201), request
