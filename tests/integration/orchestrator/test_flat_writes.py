"""The flat API writes pods with containers only as the Kubernetes API would."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import grpc
import pytest
from tests.support.cli import Cli
from tests.support.orchestrator.kubernetes_requests import response_of
from tests.support.orchestrator.server import Orchestrator
from tests.support.pb.decube.decube_pb2_grpc import DeCubeServiceStub
from tests.support.waiting import wait_until

from decube.pb.decube import decube_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Iterator

POLICY = """
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: rules}
spec:
  matchConstraints:
    resourceRules:
    - apiGroups: [""]
      apiVersions: [v1]
      operations: [UPDATE, DELETE]
      resources: [pods, pods/status]
  validations:
  - {expression: "object == null || !('tier' in object.metadata.labels)", message: no tiers}
  - {expression: "object == null || object.status.phase != 'Failed'", message: no failures}
  - {expression: "object != null || oldObject.metadata.name != 'kept'", message: it is kept}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: rules}
spec: {policyName: rules, validationActions: [Deny]}
"""
LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"


class Server(Orchestrator):
    """A server without access control. `editor` and `viewer` are tokens, as is `admin`."""

    admin = editor = viewer = ""

    def decube(self, *arguments: str) -> str:
        """Run a command as the owner."""
        environment = {"DECUBE_ADDRESS": self.rest_address, "HOME": str(self.directory)}
        done = Cli(environment, reason="the subject is the owner of a server in guarded mode")(
            *arguments
        )
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def token_with(self, role: str) -> str:
        self.kubectl(
            "create", "clusterrolebinding", f"is-{role}", "--clusterrole", role, "--user", role
        )
        return self.decube("access", "tokens", "create", role)

    def flat(self, method: str, path: str, token: str = "", **fields: object) -> tuple[int, str]:
        """Return the status and first line of a response of the flat API."""
        url = f"http://{self.rest_address}/api/v1/pods{path}"
        with response_of(url, token, method, json.dumps(fields) if fields else None) as response:
            return response.status, response.readline().decode()

    def apply_pod(self, name: str, **spec: object) -> dict[str, Any]:
        container = {"name": "main", "image": "any", "env": [{"name": "A", "value": "planted"}]}
        metadata = {"name": name, "labels": {"app": name}, "annotations": {"note": "public"}}
        spec = {"containers": [container], "schedulerName": "none", **spec}
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
        self.kubectl("apply", "-f", "-", given=json.dumps(pod))
        return self.pod(name)

    def pod(self, name: str) -> dict[str, Any]:
        found: dict[str, Any] = json.loads(self.kubectl("get", "pod", name, "-o", "json"))
        return found


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    with Server(tmp_path_factory.mktemp("flat")) as found:
        found.ensure_started()
        found.kubectl("apply", "-f", "-", given=POLICY)
        found.admin, found.editor, found.viewer = map(
            found.token_with, ("cluster-admin", "edit", "view")
        )
        found.apply_pod("first")
        wait_until(lambda: found.flat("DELETE", "/first", found.editor)[0] == 200, "roles")
        yield found


def test_strangers_neither_change_a_pod_nor_read_its_variables(server: Server) -> None:
    """The annotation of `kubectl apply` showed the variables to every client."""
    before = server.apply_pod("open")
    for token in ("", "wrong", server.viewer):
        assert server.flat("PUT", "/open", token, labels={})[0] == 403
        assert server.flat("DELETE", "/open", token)[0] == 403
    for path in ("/open", "?label_selector=app%3Dopen", "?label_selector=app%3Dopen&watch=true"):
        _, text = server.flat("GET", path)
        assert ("public" in text, "planted" in text) == (True, False)
    assert server.pod("open") == before


def test_the_owner_changes_and_deletes_a_pod(server: Server) -> None:
    server.apply_pod("own")
    server.decube("pods", "update", "own", "--annotation", "a=b", "--node-name", "one")
    pod = server.pod("own")
    assert {"a", LAST_APPLIED} <= pod["metadata"]["annotations"].keys()
    assert (pod["spec"]["nodeName"], pod["status"]["conditions"][0]["type"]) == (
        "one",
        "PodScheduled",
    )
    server.decube("pods", "delete", "own", "--yes")
    assert server.pod("own")["metadata"]["deletionGracePeriodSeconds"] == 30


def test_rejected_changes_change_nothing(server: Server) -> None:
    """They skipped admission and the permissions of subresources, and moved running pods."""
    before = server.apply_pod("kept")
    changes: list[tuple[str, dict[str, Any], int, str]] = [
        (server.editor, {"labels": {"tier": "db"}}, 400, "no tiers"),
        (server.editor, {"labels": {"a b": "c"}}, 400, "metadata.labels"),
        (server.editor, {"labels": {}, "node_name": "one"}, 403, "pods/binding"),
        (server.editor, {"status": "Succeeded"}, 403, "pods/status"),
        (server.admin, {"status": "half done"}, 400, "one of Pending"),
        (server.admin, {"node_name": "One Node"}, 400, "target.name"),
        (
            server.admin,
            {"labels": {"a": "b"}, "node_name": "one", "status": "Failed"},
            400,
            "no failures",
        ),
        (server.admin, {"node_name": "one", "resource_version": "1"}, 409, "read it again"),
    ]
    for token, fields, status, message in changes:
        found = server.flat("PUT", "/kept", token, **fields)
        assert (found[0], message in found[1]) == (status, True), found
    assert "it is kept" in server.flat("DELETE", "/kept", server.editor)[1]
    assert server.pod("kept") == before
    server.apply_pod("bound", nodeName="one")
    assert "is bound to node" in server.flat("PUT", "/bound", server.admin, node_name="two")[1]


def test_a_pod_that_was_read_can_be_sent_back(server: Server) -> None:
    """Fields that keep their values need no further permissions."""
    server.apply_pod("whole", nodeName="one")
    read = json.loads(server.flat("GET", "/whole")[1])["pod"]
    status, text = server.flat("PUT", "/whole", server.editor, **{**read, "labels": {"a": "b"}})
    assert (status, json.loads(text)["pod"]["labels"]) == (200, {"a": "b"})


def test_a_record_does_not_take_the_name_of_a_stateful_pod(server: Server) -> None:
    """The StatefulSet could not create its pod any more."""
    labels = {"app": "db"}
    template = {
        "metadata": {"labels": labels},
        "spec": {"containers": [{"name": "a", "image": "b"}]},
    }
    spec = {"selector": {"matchLabels": labels}, "template": template}
    item = {
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": {"name": "db"},
        "spec": spec,
    }
    server.kubectl("apply", "-f", "-", given=json.dumps(item))
    server.kubectl("wait", "--for=create", "pod/db-0", "--timeout=30s")
    assert "reserved for the StatefulSet db" in server.flat("POST", "", name="db-1")[1]
    assert server.flat("POST", "", name="other-1")[0] == 201


def test_grpc_has_the_same_write_path(server: Server) -> None:
    server.apply_pod("called")
    as_editor = (("authorization", f"Bearer {server.editor}"),)
    with grpc.insecure_channel(server.grpc_address) as channel:
        calls = DeCubeServiceStub(channel)
        request = pb.UpdatePodRequest(pod=pb.Pod(name="called", labels={"tier": "db"}))
        assert "no tiers" in calls.UpdatePod(request, metadata=as_editor).error
        assert "planted" not in str(calls.GetPod(pb.GetPodRequest(name="called")))
        with pytest.raises(grpc.RpcError, match="PERMISSION_DENIED"):
            calls.DeletePod(pb.DeletePodRequest(name="called"))
        assert calls.DeletePod(pb.DeletePodRequest(name="called"), metadata=as_editor).deleted


def test_records_get_no_system_namespace_and_no_reserved_prefix(server: Server) -> None:
    """An anonymous client gave a record in `kube-system` the annotations of a manifest."""
    assert server.flat("POST", "", name="plain", labels={"app.kubernetes.io/name": "a"})[0] == 201
    assert "for the system" in server.flat("POST", "", name="a", namespace="kube-system")[1]
    for field in ("labels", "annotations"):
        for key in ("decube.io/manifest-source", "kubernetes.io/config.mirror", "a.k8s.io/b"):
            entries: dict[str, Any] = {field: {key: "a"}}
            assert "is reserved" in server.flat("POST", "", name="a", **entries)[1]
            assert "is reserved" in server.flat("PUT", "/plain", **entries)[1]
    assert server.flat("PUT", "/plain", annotations={"notdecube.io/a": "b"})[0] == 200
    with grpc.insecure_channel(server.grpc_address) as channel:
        request = pb.CreatePodRequest(pod=pb.Pod(name="a", namespace="kube-public"))
        assert "for the system" in DeCubeServiceStub(channel).CreatePod(request).error


def test_a_record_keeps_a_reserved_key_that_it_has(server: Server) -> None:
    server.flat("POST", "", name="annotated", labels={"a": "b"})
    server.kubectl("annotate", "pod", "annotated", "kubernetes.io/description=mine")
    read = json.loads(server.flat("GET", "/annotated")[1])["pod"]
    assert server.flat("PUT", "/annotated", **{**read, "status": "done"})[0] == 200


def test_records_cannot_keep_a_namespace_from_being_deleted(server: Server) -> None:
    server.kubectl("create", "namespace", "leaving")
    server.kubectl("patch", "namespace", "leaving", "-p", '{"metadata":{"finalizers":["a.b/c"]}}')
    server.kubectl("delete", "namespace", "leaving", "--wait=false")
    server.kubectl("wait", "namespace/leaving", "--for=condition=NamespaceContentRemaining=False")
    assert "being deleted" in server.flat("POST", "", name="a", namespace="leaving")[1]
