"""An installed node stops its pods before systemd shuts its machine down."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.installation import workloads
from tests.support.installation.cluster import IMAGE, import_image, install, wait_for
from tests.support.installation.machines import Lab, Machine
from tests.support.waiting import wait_until

from decube.kube.conditions import find_condition, is_condition_true

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.installation.release import Release

pytestmark = [pytest.mark.slow, pytest.mark.requires("root"), pytest.mark.timeout(1800)]

START_LOGIND = "systemctl unmask systemd-logind; systemctl start systemd-logind"
# logind sees a shutdown whose target is reached without one as cancelled.
HARMLESS_HALT = r"printf '[Unit]\nAllowIsolate=yes\n' > /run/systemd/system/halt.target"
STOPPING = (
    "touch /log/{0}-stopping; until [ -e /log/go ]; do sleep 0.2; done; echo {0} >> /log/order"
)


def pod_spec(name: str, **fields: object) -> dict[str, Any]:
    script = f"trap '{STOPPING.format(name)}; exit' TERM; sleep 9999 & wait"
    mounts = [{"name": "log", "mountPath": "/log"}]
    container = {
        "name": name,
        "image": IMAGE,
        "command": ["sh", "-c", script],
        "volumeMounts": mounts,
    }
    volume = {"name": "log", "hostPath": {"path": "/srv/log"}}
    return {"containers": [container], "volumes": [volume], **fields}


def create_pods(machine: Machine) -> None:
    critical = pod_spec("critical", priorityClassName="system-node-critical")
    for name, spec in (("bare", pod_spec("bare")), ("critical", critical)):
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}
        workloads.apply(machine, json.dumps(pod))
    labels = {"app": "web"}
    template = {"metadata": {"labels": labels}, "spec": pod_spec("web")}
    spec = {"selector": {"matchLabels": labels}, "template": template}
    web = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec}
    workloads.apply(machine, json.dumps(web))


def pod_statuses(machine: Machine) -> dict[str, dict[str, Any]]:
    pods = json.loads(wait_for(machine, "decube get pods -o json"))["items"]
    return {pod["metadata"]["name"]: pod["status"] for pod in pods}


def wait_until_pods_are_ready(machine: Machine, restarts: int) -> None:
    def are_ready() -> bool:
        statuses = pod_statuses(machine)
        ready = [
            name
            for name in statuses
            if is_condition_true(statuses[name].get("conditions"), "Ready")
        ]
        return (
            len(ready) == 3 and statuses["bare"]["containerStatuses"][0]["restartCount"] == restarts
        )

    wait_until(are_ready, "three pods are ready", 300)


def test_pods_stop_in_order_and_return(tmp_path: Path, release: Release) -> None:
    with Lab(tmp_path) as lab:
        source, machine = release.share(lab), lab.add()
        machine.run(f"{HARMLESS_HALT}; {START_LOGIND}")
        install(machine, source)
        import_image(lab, machine)
        create_pods(machine)
        wait_until_pods_are_ready(machine, restarts=0)
        wait_for(machine, "systemd-inhibit --list", "DeCube")
        assert "51000000" in machine.run(
            "busctl get-property org.freedesktop.login1 /org/freedesktop/login1 "
            "org.freedesktop.login1.Manager InhibitDelayMaxUSec"
        )

        machine.run("systemctl halt")
        wait_for(machine, "ls /srv/log/bare-stopping /srv/log/web-stopping")
        node = json.loads(wait_for(machine, "decube get node m1 -o json", "node is shutting down"))
        assert find_condition(node["status"]["conditions"], "Ready")["status"] == "False"
        machine.run("test ! -e /srv/log/critical-stopping; touch /srv/log/go")
        wait_until_pods_are_ready(machine, restarts=1)
        (failed,) = (status for status in pod_statuses(machine).values() if "reason" in status)
        assert (failed["phase"], failed["reason"]) == ("Failed", "Terminated")
        assert is_condition_true(failed["conditions"], "DisruptionTarget")

        wait_for(machine, "systemd-inhibit --list", "DeCube")
        machine.power_off()
        machine.boot()
        wait_until_pods_are_ready(machine, restarts=2)
        order = machine.run("cat /srv/log/order").split()
        assert [sorted(order[:2]), sorted(order[3:5])] == [["bare", "web"]] * 2
        assert order[2::3] == ["critical"] * 2
