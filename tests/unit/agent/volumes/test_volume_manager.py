"""The volumes of claims are set up and torn down, with a CSI driver that mounts nothing."""

from __future__ import annotations

import asyncio
import errno
import json
import os
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any
from unittest.mock import AsyncMock, Mock

import pytest
from tests.support.nodes import csi_driver
from tests.support.waiting import WAIT_S_MAX

from decube.agent.csi.mounter import CsiMounter
from decube.agent.csi.paths import CsiDirectoryLayout
from decube.agent.csi.registration import CsiDriverRegistry, CsiNodeWriter
from decube.agent.references import PodReferencedObjectReader
from decube.agent.volumes.devices import block_device_of_local_volume
from decube.agent.volumes.manager import ContainerMountContext, VolumeManager, _nfs_export_of_claim
from decube.agent.volumes.termination_messages import termination_message_from_file
from decube.cri.features import RuntimeFeatures
from decube.kit.clock import ManualClock
from decube.kit.errors import DecubeError, NotFound
from decube.kit.tasks import cancel_and_wait
from decube.kube.unnamed_volumes.protocol import DEVICES
from decube.pb.csi.csi_pb2 import NodeGetInfoResponse

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.kube.kinds import ResourceKind

Object = dict[str, Any]


class Node:
    """A volume manager, and the API server as far as it needs one."""

    def __init__(self, root: Path) -> None:
        self.objects: dict[tuple[str, str], Object] = {
            ("CSIDriver", "disks"): {"spec": {"attachRequired": False}},
            ("Node", "one"): {"metadata": {"name": "one", "uid": "1"}},
        }
        self.patches: list[Object] = []
        self.events: list[str] = []
        self.has_driver = asyncio.Event()
        self.driver = root / "plugins" / "disks"
        api: Any = self
        unused: Any = SimpleNamespace()
        self.clock = clock = ManualClock()
        paths, writer = CsiDirectoryLayout(root), CsiNodeWriter(api, "one")
        paths.create_directories()
        self.registry = CsiDriverRegistry(paths.registry, writer, AsyncMock(), clock)
        references = PodReferencedObjectReader(api, unused, {}, clock)
        csi = CsiMounter(paths, self.registry, writer, references, clock)
        self.volumes = VolumeManager(
            root / "agent",
            references,
            csi,
            api,
            clock,
            api=api,
            images=unused,
            local=unused,
            node_name="one",
            cluster_domain="test",
        )

    async def get(self, kind: ResourceKind[Any], _: str, name: str) -> Object:
        if (kind.kind, name) not in self.objects:
            raise NotFound(name)
        return self.objects[kind.kind, name]

    async def create(self, *_: object) -> None:
        self.has_driver.set()

    async def patch(
        self, _kind: object, _namespace: str, _name: str, patch: Object, *_: str
    ) -> None:
        self.patches.append(patch)
        await asyncio.sleep(0)  # the response

    def record_pod_event(self, _pod: Object, reason: str, _message: str, **_: bool) -> None:
        self.events.append(reason)

    def add_claim(self, name: str, handle: str = "", **source: object) -> Object:
        metadata = {"namespace": "shop", "name": name, "uid": name, "resourceVersion": "1"}
        source = source or {"csi": {"driver": "disks", "volumeHandle": handle or name}}
        spec = {"claimRef": metadata, "capacity": {"storage": "2Gi"}, **source}
        self.objects["PersistentVolume", name] = {"metadata": {"name": name}, "spec": spec}
        claim = {"metadata": metadata, "spec": {"volumeName": name}, "status": {}}
        self.objects["PersistentVolumeClaim", name] = claim
        return claim

    def fault(self, call: str) -> Path:
        return self.driver / "faults" / f"Node{call}Volume"

    def requests(self) -> list[Object]:
        (self.driver / "calls").touch()
        return [json.loads(line) for line in (self.driver / "calls").read_text().splitlines()]

    def calls(self) -> str:
        names = (request["call"] for request in self.requests())
        return " ".join(name.removeprefix("Node").removesuffix("Volume") for name in names)


@pytest.fixture
async def node(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Node]:
    monkeypatch.setattr(csi_driver, "_mount", lambda *_, **__: None)
    with TemporaryDirectory() as root:  # The path of a socket must be short.
        made = Node(Path(root))
        servers = csi_driver.serve(Path(root), "disks")
        registration = asyncio.create_task(made.registry.run())
        await asyncio.wait_for(made.has_driver.wait(), WAIT_S_MAX)
        yield made
        await cancel_and_wait(registration)
        for server in servers:
            server.stop(None).wait()


def pod_with(*claims: str, name: str = "web", **security: int) -> Any:  # noqa: ANN401
    volumes = [
        {"name": f"v{index}", "persistentVolumeClaim": {"claimName": claim}}
        for index, claim in enumerate(claims)
    ]
    mounts = [{"name": volume["name"]} for volume in volumes]
    containers = [{"name": "main", "volumeMounts": mounts}]
    spec = {"nodeName": "one", "volumes": volumes, "containers": containers}
    metadata = {"namespace": "shop", "name": name, "uid": name}
    return {"metadata": metadata, "spec": {**spec, "securityContext": security}}


async def test_fs_group_leaves_the_files_of_a_running_pod_alone(node: Node, tmp_path: Path) -> None:
    """A backup pod made a database's private files writable for its own group."""
    node.add_claim("data", local={"path": str(tmp_path)})
    database, backup = pod_with("data"), pod_with("data", name="backup", fsGroup=os.getgid())
    await node.volumes.set_up(database)
    (key := tmp_path / "key").touch(0o600)
    await node.volumes.set_up(backup)
    assert key.stat().st_mode & 0o777 == 0o600
    await node.volumes.set_up(other := pod_with("data", name="other", fsGroup=os.getgid() + 1))
    assert node.events == ["AlreadyMountedVolume"]
    await node.volumes.tear_down(other)
    await node.volumes.tear_down(database)
    await node.volumes.set_up(backup)
    assert key.stat().st_mode & 0o777 == 0o660


async def test_fs_group_skips_files_that_cannot_be_changed(
    node: Node, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One such file kept the pod from starting."""

    def chown(name: str, *_: int, **__: object) -> None:
        if name != "file":
            raise OSError(errno.EPERM, "Operation not permitted")

    monkeypatch.setattr(os, "chown", chown)
    node.add_claim("data", local={"path": str(tmp_path)})
    (tmp_path / ".snapshot" / "daily").mkdir(parents=True)
    (tmp_path / "file").touch(0o600)
    await node.volumes.set_up(pod_with("data", fsGroup=2000))
    assert (tmp_path / "file").stat().st_mode & 0o777 == 0o660


async def test_volumes_in_use_are_written_again_after_a_cancelled_write(tmp_path: Path) -> None:
    """The volume of a pod that was deleted during that write was never detached."""
    api: Any = Node(tmp_path)
    writer = CsiNodeWriter(api, "one")
    await writer.write_volumes_in_use([])
    write = asyncio.create_task(writer.write_volumes_in_use(["disk"]))
    await asyncio.sleep(0)
    await cancel_and_wait(write)
    await writer.write_volumes_in_use([])
    assert [patch["status"]["volumesInUse"] for patch in api.patches] == [None, ["disk"], None]


@pytest.mark.parametrize(
    ("call", "codes", "expected"),
    [
        ("Stage", ["NOT_FOUND"], "Stage"),
        ("Stage", ["ABORTED", "NOT_FOUND"], "Stage Stage Unstage"),
        ("Publish", ["NOT_FOUND"], "Stage Publish Unstage"),
        ("Publish", ["ABORTED", "NOT_FOUND"], "Stage Publish Stage Publish Unpublish Unstage"),
    ],
)
async def test_only_calls_that_may_have_had_an_effect_are_undone(
    node: Node, call: str, codes: list[str], expected: str
) -> None:
    """A pod whose volume the driver did not know stayed Terminating."""
    node.add_claim("data")
    for code in codes:
        node.fault(call).write_text(code)
        with pytest.raises(DecubeError, match="has a fault"):
            await node.volumes.set_up(pod_with("data"))
    await node.volumes.tear_down(pod_with("data"))
    assert node.calls() == expected
    assert not node.volumes.uids_of_pods_with_volumes()


async def test_a_failed_unmount_does_not_hold_the_other_volumes(node: Node) -> None:
    """The first error ended the teardown."""
    for name in "ab":
        node.add_claim(name)
    await node.volumes.set_up(pod_with("a", "b"))
    node.fault("Unpublish").touch()
    with pytest.raises(DecubeError, match="has a fault"):
        await node.volumes.tear_down(pod_with("a", "b"))
    assert node.calls().endswith("Unpublish Unpublish")


async def test_a_handle_of_two_volumes_is_unstaged_last(node: Node) -> None:
    """It was unstaged while it was still published for the same pod."""
    for name in "ab":
        node.add_claim(name, "share")
    await node.volumes.set_up(pod_with("a", "b"))
    await node.volumes.tear_down(pod_with("a", "b"))
    assert node.calls().endswith("Unpublish Unpublish Unstage")


async def test_a_pod_starts_although_its_volume_cannot_be_expanded(node: Node) -> None:
    """The data was out of reach for as long as the driver rejected the new size."""
    status = node.add_claim("data")["status"]
    status["allocatedResourceStatuses"] = {"storage": "NodeResizePending"}
    node.fault("Expand").write_text("FAILED_PRECONDITION")
    await node.volumes.set_up(pod_with("data"))
    assert node.events == ["VolumeResizeFailed"]
    node.fault("Expand").unlink()
    await node.volumes.set_up(pod_with("data"))
    assert node.patches[-1]["status"]["capacity"] == {"storage": "2Gi"}


async def test_an_ephemeral_volume_needs_the_claim_of_its_own_pod(node: Node) -> None:
    """A pod wrote its scratch files to any claim that had the right name."""
    claim, pod = node.add_claim("web-v0"), pod_with("web-v0")
    pod["spec"]["volumes"] = [{"name": "v0", "ephemeral": {}}]
    with pytest.raises(DecubeError, match="PVC shop/web-v0 was not created for pod shop/web"):
        await node.volumes.set_up(pod)
    claim["metadata"]["ownerReferences"] = [{"uid": "web", "controller": True}]
    await node.volumes.set_up(pod)


async def test_a_claim_is_published_writable_if_any_of_its_volumes_is(node: Node) -> None:
    """Both have one target path, which the first made read-only."""
    node.add_claim("data")
    pod = pod_with("data", "data")
    pod["spec"]["volumes"][0]["persistentVolumeClaim"]["readOnly"] = True
    await node.volumes.set_up(pod)
    assert not any(request.get("readonly") for request in node.requests())


async def test_a_rejected_block_volume_is_not_unstaged_beside_another(node: Node) -> None:
    """The other's staging directory counted as its own, so its pod stayed Terminating."""
    pods = {name: pod_with(name, name=name) for name in "ab"}
    for name, pod in pods.items():
        node.add_claim(name, volumeMode="Block", csi={"driver": "disks", "volumeHandle": name})
        pod["spec"]["containers"] = [{"name": "main", "volumeDevices": [{"name": "v0"}]}]
    await node.volumes.set_up(pods["a"])
    node.fault("Stage").write_text("NOT_FOUND")
    with pytest.raises(DecubeError, match="has a fault"):
        await node.volumes.set_up(pods["b"])
    for name in "ba":
        await node.volumes.tear_down(pods[name])
    assert node.calls() == "Stage Publish Stage Unpublish Unstage"


async def test_a_block_volume_is_unstaged_until_its_driver_succeeds(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Once the driver had removed the staging directory, the volume counted as unstaged."""

    def remove_directory_and_fail(path: Path) -> None:
        if path.parent.name == "staging":
            path.rmdir()
            raise OSError(errno.EBUSY, "cannot log out of the target")

    node.add_claim("a", volumeMode="Block", csi={"driver": "disks", "volumeHandle": "a"})
    pod = pod_with("a")
    pod["spec"]["containers"] = [{"name": "main", "volumeDevices": [{"name": "v0"}]}]
    await node.volumes.set_up(pod)
    with monkeypatch.context() as faulty:
        faulty.setattr(csi_driver, "_unmount", remove_directory_and_fail)
        with pytest.raises(DecubeError, match="cannot log out"):
            await node.volumes.tear_down(pod)
    await node.volumes.tear_down(pod)
    assert node.calls() == "Stage Publish Unpublish Unstage Unpublish Unstage"


@pytest.mark.parametrize("field", ["volumeContext", "secrets"])
async def test_a_volume_cannot_replace_the_tokens_of_its_pod(
    node: Node, field: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The volume's attributes and Secret took precedence."""
    key = "csi.storage.k8s.io/serviceAccount.tokens"
    for name, result in (
        ("get_service_account_token", SimpleNamespace(token="own", expiration_timestamp="")),  # noqa: S106
        ("get_decoded_secret_data", {key: "other"}),
    ):
        monkeypatch.setattr(PodReferencedObjectReader, name, AsyncMock(return_value=result))
    node.objects["CSIDriver", "disks"]["spec"] |= {
        "tokenRequests": [{"audience": "vault"}],
        "serviceAccountTokenInSecrets": field == "secrets",
    }
    source = {"driver": "disks", "volumeHandle": "data", "volumeAttributes": {key: "other"}}
    node.add_claim("data", csi=source)
    await node.volumes.set_up(pod_with("data"))
    assert '"own"' in node.requests()[-1][field][key]


@pytest.mark.parametrize(
    ("mode", "fault", "calls", "events"),
    [
        ("ReadWriteOnce", "", 0, 0),
        ("ReadWriteMany", "", 1, 0),
        ("ReadWriteMany", "UNIMPLEMENTED", 1, 0),
        ("ReadWriteMany", "INTERNAL", 2, 2),
    ],
)
async def test_each_node_expands_a_shared_volume(
    node: Node, mode: str, fault: str, calls: int, events: int
) -> None:
    """The first node marked the claim as resized, and the others kept the old size."""
    claim = node.add_claim("data")
    claim["spec"]["accessModes"] = [mode]
    if fault:
        node.fault("Expand").write_text(fault)
    for size in ("1Gi", "2Gi", "2Gi"):
        claim["status"]["capacity"] = {"storage": size}
        await node.volumes.set_up(pod_with("data"))
    assert (node.calls().count("Expand"), len(node.events)) == (calls, events)


async def test_the_node_has_the_ids_of_its_drivers_in_an_annotation(tmp_path: Path) -> None:
    api: Any = Node(tmp_path)
    writer, key = CsiNodeWriter(api, "one"), "csi.volume.kubernetes.io/nodeid"
    await writer.publish_registered_drivers({"disks": NodeGetInfoResponse(node_id="n1")})
    api.objects["Node", "one"]["metadata"] |= api.patches[0]["metadata"]
    await writer.publish_registered_drivers({})
    assert [patch["metadata"]["annotations"][key] for patch in api.patches] == [
        '{"disks":"n1"}',
        None,
    ]


def test_a_long_termination_message_keeps_its_end(tmp_path: Path) -> None:
    """It kept its beginning, and lost the error."""
    file = tmp_path / "messages/a.0"
    file.parent.mkdir()
    file.write_text("x" * 5000 + "error")
    assert termination_message_from_file(tmp_path, "a", 0) == "x" * 4091 + "error"


async def test_termination_messages_continue_after_an_earlier_release(tmp_path: Path) -> None:
    volumes, directory = Node(tmp_path).volumes, tmp_path / "agent/pods/u/messages"
    directory.mkdir(parents=True)
    (directory / "a").write_text("adopted")
    pod: Any = {"metadata": {"name": "web", "namespace": "shop", "uid": "u"}, "spec": {}}
    for attempt in (1, 2, 3):
        context = ContainerMountContext({}, RuntimeFeatures(), (), attempt)
        await volumes.prepare_container_mounts(pod, {"name": "a"}, context)
    messages = [termination_message_from_file(directory.parent, "a", n) for n in (0, 3)]
    assert messages == ["adopted", ""]
    assert {file.name for file in directory.iterdir()} == {"a", "a.2", "a.3"}


@pytest.mark.parametrize(
    ("annotation", "options"), [(None, ("hard",)), ("soft,nolock", ("soft", "nolock")), ("", ())]
)
def test_the_annotation_replaces_mount_options(
    annotation: str | None, options: tuple[str, ...]
) -> None:
    """It was ignored."""
    key = "volume.beta.kubernetes.io/mount-options"
    volume: Any = {
        "metadata": {"annotations": {} if annotation is None else {key: annotation}},
        "spec": {"mountOptions": ["hard"], "nfs": {"server": "a", "path": "/"}, "local": {}},
    }
    assert _nfs_export_of_claim({"name": "a"}, volume).options == ("retry=0", *options)
    device = block_device_of_local_volume(volume, Mock())
    assert device is not None
    assert device.options == options


async def test_a_host_file_may_precede_the_volume_that_creates_its_directory(
    node: Node, tmp_path: Path
) -> None:
    """The pod never started, because each attempt ended at the first volume."""
    file = tmp_path / "new" / "file"
    pod = pod_with("file", "directory")
    pod["spec"]["volumes"] = [
        {"name": "v0", "hostPath": {"path": str(file), "type": "FileOrCreate"}},
        {"name": "v1", "hostPath": {"path": str(file.parent), "type": "DirectoryOrCreate"}},
    ]
    await node.volumes.set_up(pod)
    assert file.is_file()


async def test_a_relative_mount_path_starts_at_the_root(node: Node, tmp_path: Path) -> None:
    """The runtime orders mounts by their slashes, so `/data` hid a volume at `data/sub`."""
    volume = {"name": "a", "hostPath": {"path": str(tmp_path)}}
    metadata = {"namespace": "default", "name": "a", "uid": "a"}
    container: Any = {"name": "a", "volumeMounts": [{"name": "a", "mountPath": "data/sub"}]}
    pod: Any = {"metadata": metadata, "spec": {"containers": [container], "volumes": [volume]}}
    context = ContainerMountContext({}, RuntimeFeatures(), (), 0)
    mounts = await node.volumes.prepare_container_mounts(pod, container, context)
    assert mounts[0].path == "/data/sub"


@pytest.mark.parametrize(
    "source",
    [
        {"secret": {"secretName": "missing"}},
        {"persistentVolumeClaim": {"claimName": "missing"}},
        {"hostPath": {"path": "/missing", "type": "Socket"}},
    ],
)
async def test_a_volume_that_no_container_uses_is_not_set_up(
    tmp_path: Path, source: Object
) -> None:
    """Its missing source kept the pod from starting."""
    volumes, pod = Node(tmp_path).volumes, pod_with()
    pod["spec"]["volumes"] = [{"name": "v0", **source}]
    await volumes.set_up(pod)
    pod["spec"]["containers"][0]["volumeMounts"] = [{"name": "v0"}]
    with pytest.raises(DecubeError, match="missing"):
        await volumes.set_up(pod)


async def test_an_ephemeral_container_can_mount_unused_volumes(node: Node) -> None:
    node.add_claim("data")
    node.objects["ConfigMap", "tools"] = {"data": {"key": "value"}}
    pod = pod_with("data")
    pod["spec"]["volumes"].append({"name": "v1", "configMap": {"name": "tools"}})
    pod["spec"]["containers"] = [{"name": "main"}]
    await node.volumes.set_up(pod)
    assert not node.calls()
    mounts = [{"name": name, "mountPath": name} for name in ("v0", "v1")]
    debugger: Any = {"name": "debugger", "volumeMounts": mounts}
    pod["spec"]["ephemeralContainers"] = [debugger]
    context = ContainerMountContext({}, RuntimeFeatures(), (), 0)
    _, tools, *_ = await node.volumes.prepare_container_mounts(pod, debugger, context)
    assert node.calls() == "Stage Publish"
    assert await asyncio.to_thread(Path(tools.source, "key").read_text) == "value"


@pytest.mark.parametrize(
    ("stated", "is_read_only", "granted"),
    [("rwm", False, "rwm"), ("r", False, "r"), ("rwm", True, "rm")],
)
async def test_a_read_only_device_cannot_be_written(
    tmp_path: Path, stated: str, granted: str, *, is_read_only: bool
) -> None:
    """The annotation took precedence over `readOnly`."""
    volumes, pod = Node(tmp_path).volumes, pod_with()
    pod["metadata"]["annotations"] = {DEVICES: json.dumps({"/dev/other": stated})}
    pod["spec"]["volumes"] = [{"name": "v0", "hostPath": {"path": "/dev/zero"}}]
    (container,) = pod["spec"]["containers"]
    container["volumeMounts"] = [
        {"name": "v0", "mountPath": "/dev/other", "readOnly": is_read_only}
    ]
    await volumes.set_up(pod)
    context = ContainerMountContext({}, RuntimeFeatures(), (), 0)
    device, *_ = await volumes.prepare_container_mounts(pod, container, context)
    assert (device.is_device, device.device_permissions) == (True, granted)
