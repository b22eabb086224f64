"""An agent reads only what the pods of its node need."""

from __future__ import annotations

from tests.support.cost import calls_on_loop
from tests.support.orchestrator.controllers import cluster
from tests.support.orchestrator.devices import new_slice

from decube.access.users import User
from decube.apiserver.auth.node_authorizer import NodeAuthorizer
from decube.apiserver.http.request_info import ResourceRequest
from decube.images.rest import _IMAGES
from decube.kube.kinds import (
    NODES,
    PERSISTENT_VOLUME_CLAIMS,
    PERSISTENT_VOLUMES,
    PODS,
    RESOURCE_SLICES,
    VOLUME_ATTACHMENTS,
    built_in_kind,
)
from decube.kube.pods import MIRROR_ANNOTATION

SECRETS = built_in_kind("v1", "Secret")
COMMON = {"accessModes": ["ReadWriteOnce"], "storageClassName": ""}


def agent(node: str) -> User:
    return User(name=f"system:node:{node}", groups=("system:nodes",), method="certificate")


async def test_secrets_and_attachments_of_drivers_are_for_the_node_of_the_pod() -> None:
    """A driver gets the Secrets that a volume names, which can be in any namespace."""
    async with cluster() as running:
        source = {
            "driver": "disks.example.com",
            "volumeHandle": "disk-1",
            "nodeStageSecretRef": {"namespace": "storage", "name": "stage"},
            "nodePublishSecretRef": {"namespace": "storage", "name": "publish"},
            "controllerPublishSecretRef": {"namespace": "storage", "name": "controller"},
        }
        size = {"storage": "1Gi"}
        volume = {"spec": {**COMMON, "capacity": size, "csi": source}}
        await running.create(
            PERSISTENT_VOLUMES, {"metadata": {"name": "disk", "namespace": ""}, **volume}
        )
        claim = {**COMMON, "resources": {"requests": size}, "volumeName": "disk"}
        await running.create(
            PERSISTENT_VOLUME_CLAIMS, {"metadata": {"name": "data"}, "spec": claim}
        )
        spec = {
            "nodeName": "a",
            "containers": [{"name": "main", "image": "any"}],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
        }
        await running.create(NODES, {"metadata": {"name": "a", "namespace": ""}})
        await running.create(PODS, {"metadata": {"name": "web"}, "spec": spec})
        await running.until(lambda: running.all(VOLUME_ATTACHMENTS), "the volume is attached")
        attachment = running.all(VOLUME_ATTACHMENTS)[0]["metadata"]["name"]
        access = NodeAuthorizer(running.caches)

        def allowed(node: str) -> list[str]:
            targets = [
                ResourceRequest(SECRETS, "get", "storage", name)
                for name in ("stage", "publish", "controller")
            ]
            targets += [
                ResourceRequest(VOLUME_ATTACHMENTS, verb, name=attachment)
                for verb in ("get", "update")
            ]
            return [
                f"{target.verb} {target.kind.resource} {target.name}"
                for target in targets
                if access.allows(agent(node), target, {})
            ]

        assert allowed("a") == [
            "get secrets stage",
            "get secrets publish",
            f"get volumeattachments {attachment}",
        ]
        assert allowed("b") == []


async def test_other_pods_of_the_node_add_no_work() -> None:
    """A changed role reauthorizes each watch of a Secret, and each check read all pods."""
    async with cluster() as running:
        await running.create(NODES, {"metadata": {"name": "a", "namespace": ""}})
        access = NodeAuthorizer(running.caches)

        async def calls_after(numbers: range) -> int:
            for name in map(str, numbers):
                spec = {
                    "nodeName": "a",
                    "containers": [{"name": "main", "image": "any"}],
                    "imagePullSecrets": [{"name": name}],
                }
                await running.create(PODS, {"metadata": {"name": name}, "spec": spec})
            target = ResourceRequest(SECRETS, "get", "default", name)
            await running.until(lambda: access.allows(agent("a"), target, {}), "it is allowed")

            async def authorize() -> None:
                access.allows(agent("a"), target, {})

            return await calls_on_loop(authorize)

        few = await calls_after(range(2))
        assert await calls_after(range(2, 40)) < 1.1 * few


async def test_only_the_spec_of_a_pod_that_is_no_mirror_grants_an_image() -> None:
    """A node can create a mirror pod in any namespace."""
    async with cluster() as running:
        await running.create(NODES, {"metadata": {"name": "a", "namespace": ""}})
        mirrored, noted, used = digests = [f"sha256:{digit * 64}" for digit in "123"]
        prefix = "decube.internal/default/web@"
        for name, digest, notes in (
            ("mirror", mirrored, {MIRROR_ANNOTATION: "hash"}),
            ("web", used, {"note": prefix + noted}),
        ):
            spec = {"nodeName": "a", "containers": [{"name": "main", "image": prefix + digest}]}
            metadata = {"name": name, "annotations": notes}
            await running.create(PODS, {"metadata": metadata, "spec": spec})
        access = NodeAuthorizer(running.caches)

        def allows(digest: str) -> bool:
            return access.allows(agent("a"), ResourceRequest(_IMAGES, "get", "default", digest), {})

        await running.until(lambda: allows(used), "its pod's image is allowed")
        assert list(filter(allows, digests)) == [used]


async def test_an_agent_manages_only_the_resource_slices_of_its_node() -> None:
    async with cluster() as running:
        for item in (new_slice("a", "one"), new_slice("", "one", name="shared", allNodes=True)):
            item["metadata"]["namespace"] = ""
            await running.create(RESOURCE_SLICES, item)
        await running.until(lambda: len(running.all(RESOURCE_SLICES)) == 2, "the slices")
        access = NodeAuthorizer(running.caches)

        def allows(node: str, verb: str, name: str = "", selector: str = "") -> bool:
            target = ResourceRequest(RESOURCE_SLICES, verb, name=name)
            return access.allows(agent(node), target, {"fieldSelector": selector})

        assert allows("a", "create")
        assert allows("a", "delete", "a")
        assert allows("a", "deletecollection", selector="spec.driver=b,spec.nodeName=a")
        assert not allows("b", "delete", "a")
        assert not allows("a", "get", "shared")
        assert not allows("a", "deletecollection")
