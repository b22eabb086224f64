"""Kubernetes' sample device plugin and DRA test driver run as pods, on a release's containerd."""

from __future__ import annotations

import json
import os
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.support.tools import require
from tests.support.waiting import wait_until
from tools.conformance.images import add_program_image
from tools.conformance.lab import Lab
from tools.conformance.machines import LabError, Machine

if TYPE_CHECKING:
    from collections.abc import Iterator

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(1800),
    pytest.mark.requires("root", "go", "cc", "e2e.test", "etcd 3.7", "kubectl", "nft", "conntrack"),
    pytest.mark.requires("sample-device-plugin", "test-driver"),
]
IMAGE = "localhost.example/test-driver:1"
WAIT_S_MAX = 300
TIMEOUT = f"--timeout={WAIT_S_MAX}s"


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    add_program_image(IMAGE, {"/driver": require("test-driver")}, {"Entrypoint": ["/driver"]})
    lab = Lab(f"devices-{os.getpid()}")
    with lab.started():
        kubectl(lab, "apply", "-f", Path(__file__).with_name("device_drivers.yaml"))
        yield lab


def kubectl(lab: Lab, *arguments: str | Path) -> str:
    return lab.control.run("kubectl", *arguments)


def run_pod(lab: Lab, name: str, resources: object, **spec: object) -> None:
    container = {"name": "main", "image": IMAGE, "command": ["sleep", "9999"]}
    spec |= {
        "containers": [container | {"resources": resources}],
        "terminationGracePeriodSeconds": 1,
    }
    kubectl(lab, "run", name, f"--image={IMAGE}", f"--overrides={json.dumps({'spec': spec})}")


def output_of(lab: Lab, pod: str, script: str) -> str:
    """Run a script in a pod, as soon as that runs."""
    outputs: list[str] = []

    def has_run() -> bool:
        with suppress(LabError):
            outputs.append(kubectl(lab, "exec", pod, "--", "sh", "-c", script))
        return bool(outputs)

    wait_until(has_run, f"{pod} runs", WAIT_S_MAX)
    return outputs[0].strip()


def kill(machine: Machine, command: bytes) -> None:
    """Kill the processes of one of the lab's machines whose arguments contain `command`."""
    for process in machine.path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if command in (process / "cmdline").read_bytes():
                machine.run("sh", "-c", f"kill -9 {process.name}")


def restart_agent(lab: Lab, *, is_reboot: bool) -> None:
    """Kill and start the agent of node-1. A reboot also ends its containers, and loses `/run`."""
    node = lab.nodes["node-1"]
    kill(node, b"\0agent\0--server=")
    if is_reboot:
        tasks = "ctr --namespace k8s.io tasks"
        script = f"for task in $({tasks} list -q); do {tasks} kill -s 9 $task; done"
        node.run("sh", "-c", f"{script}; rm -f /var/run/cdi/* /tmp/Dev-*")
    node.start(lab.logs / "node-1-agent.log", "decube", "agent", "--server=172.30.0.10:6443")


def restart_server(lab: Lab) -> None:
    kill(lab.control, b"\0up\0--orchestrator")
    lab.start_server()
    is_ready = partial(lab.control.succeeds, "kubectl", "get", "--raw=/readyz")
    wait_until(is_ready, "the server is ready", WAIT_S_MAX)


def decube(lab: Lab, *arguments: str) -> str:
    """Return the output of a command that also reports findings by its exit code."""
    return lab.control.run("sh", "-c", 'decube "$@" 2>&1 || true', "-", *arguments)


def wait_for_diagnosis(lab: Lab, pod: str, text: str) -> None:
    wait_until(lambda: text in decube(lab, "why", f"pod/{pod}"), f"{pod}: {text}", WAIT_S_MAX)


def allocations(lab: Lab) -> list[str]:
    """Return each allocated device with its pod."""
    fields = "{.allocation.devices.results[*].device} {.reservedFor[*].name}"
    template = f'-o=jsonpath={{range .items[*].status}}{fields}{{"\\n"}}{{end}}'
    return list(filter(str.strip, kubectl(lab, "get", "resourceclaims", template).splitlines()))


def test_devices_of_both_kinds_survive_restarts_and_are_given_out_once(lab: Lab) -> None:
    one_device = {"limits": {"example.com/resource": "1"}}
    show = "echo $CDI_DEVICE; stat -c %F /tmp/$CDI_DEVICE"
    claims = [{"name": "card", "resourceClaimTemplateName": "one"}]
    run_pod(lab, "first", one_device)
    assert output_of(lab, "first", show) == "CDI-Dev-1\nblock special file"
    run_pod(lab, "claimer", {"claims": [{"name": "card"}]}, resourceClaims=claims)
    assert output_of(lab, "claimer", "echo $admin_model") == "example"
    assert allocations(lab) == ["device-00 claimer"]

    restart_agent(lab, is_reboot=False)
    restart_server(lab)
    run_pod(lab, "second", one_device)
    assert output_of(lab, "second", show) == "CDI-Dev-2\nblock special file"
    run_pod(lab, "third", one_device)
    run_pod(lab, "waiter", {"claims": [{"name": "card"}]}, resourceClaims=claims)
    wait_for_diagnosis(lab, "third", "Insufficient example.com/resource")
    wait_for_diagnosis(lab, "waiter", "has no devices: it asks for 1 of the class example")
    assert allocations(lab) == ["device-00 claimer"]
    restarts = "-o=jsonpath={.items[*].status.containerStatuses[0].restartCount}"
    assert kubectl(lab, "get", "pods", "first", "claimer", restarts) == "0 0"

    kubectl(lab, "delete", "pod", "third", "first", TIMEOUT)
    restart_agent(lab, is_reboot=True)
    assert output_of(lab, "second", show) == "CDI-Dev-2\nblock special file"
    assert output_of(lab, "claimer", "echo $admin_model") == "example"
    assert allocations(lab) == ["device-00 claimer"]

    kubectl(lab, "delete", "pod", "claimer", TIMEOUT)
    assert output_of(lab, "waiter", "echo $admin_model") == "example"
    assert allocations(lab) == ["device-00 waiter"]
    kubectl(lab, "delete", "pod", "waiter", TIMEOUT)
    assert not list(lab.nodes["node-1"].path("/run/cdi").glob("dra.example.com*"))
    assert kubectl(lab, "get", "resourceslices", "-o=name")
    kubectl(lab, "delete", "pod", "--namespace=kube-system", "--selector=app=drivers", TIMEOUT)
    wait_until(
        lambda: not kubectl(lab, "get", "resourceslices", "-o=name"),
        "the slices of the driver are deleted",
        WAIT_S_MAX,
    )
    allocatable = r"-o=jsonpath={.status.allocatable.example\.com/resource}"
    assert kubectl(lab, "get", "node/node-1", allocatable) == "0"
