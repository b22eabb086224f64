"""Real servers give no device out twice: after a failover, after a restore, and to a tenant."""

from __future__ import annotations

import json
from contextlib import ExitStack
from typing import TYPE_CHECKING

import pytest
from tests.support.node import QuickEtcd
from tests.support.orchestrator.devices import (
    DRIVER,
    new_claim,
    new_object,
    new_pod,
    new_request,
    new_slice,
    new_template,
)
from tests.support.orchestrator.server import Orchestrator
from tests.support.users import logged_in
from tests.support.waiting import wait_until

from decube.keyring.sources import SECRET_FILE
from decube.kube.devices.claims import ADMIN_ACCESS_LABEL, allocated_devices_of, consumers_of

if TYPE_CHECKING:
    from pathlib import Path

    from decube.kube.metadata import Object

pytestmark = [pytest.mark.requires("kubectl"), pytest.mark.timeout(600)]
WAIT_S = 180


def create(server: Orchestrator, *items: Object) -> None:
    listed = {"apiVersion": "v1", "kind": "List", "items": items}
    server.kubectl("create", "--validate=false", "-f", "-", given=json.dumps(listed))


def add_node(server: Orchestrator, *devices: str) -> None:
    """Add a node without an agent, whose taints `add_pods` tolerates."""
    server.kubectl("wait", "--for=create", "serviceaccount/default")
    status = {"allocatable": {"cpu": "99", "pods": "99"}}
    node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "a"}, "status": status}
    device_class = new_object("DeviceClass", "gpu", {})
    create(server, node, new_slice("a", *devices), device_class, new_template("one"))


def add_pods(server: Orchestrator, *names: str) -> None:
    tolerations = [{"operator": "Exists"}]
    create(server, *(new_pod(name, "template/one", tolerations=tolerations) for name in names))


def holders(server: Orchestrator) -> dict[str, str]:
    """Return the pod of each allocated device, and fail if a device is in two claims."""
    claims = json.loads(server.kubectl("get", "resourceclaims", "-o=json"))["items"]
    pairs = [
        (result["device"], consumer["name"])
        for claim in claims
        for result in allocated_devices_of(claim)
        for consumer in consumers_of(claim)
    ]
    assert len(dict(pairs)) == len(pairs), pairs
    return dict(pairs)


def settled_holders(server: Orchestrator) -> dict[str, str]:
    """Wait until each pod is bound or has found no device, and return `holders`."""

    def is_settled() -> bool:
        pods = json.loads(server.kubectl("get", "pods", "-o=json"))["items"]
        bound = {pod["metadata"]["name"] for pod in pods if "nodeName" in pod["spec"]}
        return bound == set(holders(server).values()) and all(
            "nodeName" in pod["spec"] or "cannot allocate" in str(pod["status"]) for pod in pods
        )

    wait_until(is_settled, "the scheduler has decided on all pods", WAIT_S)
    return holders(server)


@pytest.mark.slow
def test_a_new_leader_continues_the_allocations_of_a_killed_one(tmp_path: Path) -> None:
    with ExitStack() as stack:
        etcd = stack.enter_context(QuickEtcd(tmp_path))
        etcd.ensure_started()
        servers = []
        for directory in (tmp_path / "a", tmp_path / "b"):
            (directory / "data").mkdir(parents=True)
            (secret := directory / "data" / SECRET_FILE).touch(0o600)
            secret.write_text("s" * 40)
            server = Orchestrator(
                directory, DECUBE_STORE_BACKEND="etcd", DECUBE_STORE_ENDPOINTS=etcd.etcd_address
            )
            servers.append(stack.enter_context(server))
            server.ensure_started()
        leader, follower = servers
        add_node(follower, *(f"gpu-{index}" for index in range(30)))
        add_pods(follower, *(f"early-{index}" for index in range(10)))
        early = settled_holders(follower)

        assert leader.get_from_rest_port("/health").json()["is_leader"]
        add_pods(follower, *(f"racing-{index}" for index in range(15)))
        leader.kill()
        add_pods(follower, *(f"late-{index}" for index in range(15)))
        final = settled_holders(follower)
        assert (len(early), len(final)) == (10, 30)
        assert early.items() <= final.items()


def test_a_restored_allocation_counts_again(tmp_path: Path) -> None:
    with Orchestrator(tmp_path) as server:
        server.ensure_started()
        decube = logged_in(server, "admin")
        add_node(server, "x", "y")
        add_pods(server, "old")
        assert settled_holders(server) == {"x": "old"}
        assert decube("snapshots", "create", "before").returncode == 0
        add_pods(server, "lost")
        assert settled_holders(server) == {"x": "old", "y": "lost"}
        server.kubectl("delete", "pod/old", "--force")
        wait_until(lambda: holders(server) == {"y": "lost"}, "the device is free", WAIT_S)

        assert decube("snapshots", "restore", "before", "--yes").returncode == 0
        add_pods(server, "new")
        assert settled_holders(server) == {"x": "old", "y": "new"}


def test_the_role_edit_cannot_get_a_device_that_is_in_use(tmp_path: Path) -> None:
    def denial(*arguments: str, given: Object | None = None) -> str:
        return server.kubectl("--as=ann", *arguments, given=json.dumps(given), is_ok=False)

    with Orchestrator(tmp_path) as server:
        server.ensure_started()
        add_node(server, "x")
        server.kubectl("create", "rolebinding", "ann", "--clusterrole=edit", "--user=ann")
        add_pods(server, "holder")
        assert settled_holders(server) == {"x": "holder"}

        results = [{"request": "gpu", "driver": DRIVER, "pool": "a", "device": "x"}]
        status = {"status": {"allocation": {"devices": {"results": results}}}}
        forged, patch = json.dumps(new_claim("own") | status), ("--type=merge", "-p")
        server.kubectl("--as=ann", "create", "--validate=false", "-f", "-", given=forged)
        server.kubectl("--as=ann", "patch", "resourceclaim/own", *patch, json.dumps(status))
        assert not server.kubectl("get", "resourceclaim/own", "-o=jsonpath={.status.allocation}")
        on_status = ("patch", "resourceclaim/own", "--subresource=status", *patch)
        assert "Forbidden" in denial(*on_status, json.dumps(status))
        assert "Forbidden" in denial("create", "--validate=false", "-f-", given=new_slice("b", "x"))

        admin = new_request(adminAccess=True)
        for item in (new_claim("admin", admin), new_template("admin", admin)):
            for write in (("create",), ("apply", "--server-side")):
                assert "admin access" in denial(*write, "--validate=false", "-f-", given=item)
        spec = json.dumps({"spec": new_claim("own", admin)["spec"]})
        assert "immutable" in denial("patch", "resourceclaim/own", *patch, spec)
        assert "Forbidden" in denial("label", "namespace/default", f"{ADMIN_ACCESS_LABEL}=true")
