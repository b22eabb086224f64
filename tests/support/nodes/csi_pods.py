"""The pods of the test's CSI driver, like those of storage systems."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any, Final

from tests.support.nodes.containerd import IMAGE
from tests.support.peers import PEERS

_ROOT: Final = Path(__file__).parents[3]


def daemon_set(kubelet: Path, *names: str) -> dict[str, Any]:
    """Return the spec of a DaemonSet that runs a driver for each name."""
    command = [sys.executable, "-m", "tests.support.nodes.csi_driver", str(kubelet), *names]
    script = f"cd {_ROOT} && PYTHONPATH=src exec {' '.join(command)}"
    mounts = [
        {"name": "machine", "mountPath": "/machine"},
        {
            "name": "kubelet",
            "mountPath": f"/machine{kubelet}",
            "mountPropagation": "Bidirectional",
        },
    ]
    container = {
        "name": "driver",
        "image": IMAGE,
        "command": ["chroot", "/machine", "/bin/sh", "-c", script],
        "securityContext": {"privileged": True},
        "volumeMounts": mounts,
    }
    pod = {
        "containers": [container],
        "volumes": _directories(machine=Path("/"), kubelet=kubelet),
        "hostNetwork": True,
    }
    return _of_pods("csi", pod)


def sidecar(plugin: Path, program: str) -> dict[str, Any]:
    """Return the spec of a Deployment that runs a program of Kubernetes for a driver."""
    container = {
        "name": program,
        "image": IMAGE,
        "command": [f"/programs/{program}", "--csi-address=/csi/csi.sock", "--leader-election"],
        "volumeMounts": [
            {"name": "csi", "mountPath": "/csi"},
            {"name": "programs", "mountPath": "/programs"},
        ],
    }
    pod = {
        "containers": [container],
        "volumes": _directories(csi=plugin, programs=PEERS),
        "serviceAccountName": program,
        "terminationGracePeriodSeconds": 1,
    }
    return _of_pods(program, pod)


def _directories(**places: Path) -> list[dict[str, Any]]:
    return [
        {"name": name, "hostPath": {"path": str(path), "type": "Directory"}}
        for name, path in places.items()
    ]


def _of_pods(name: str, pod: dict[str, Any]) -> dict[str, Any]:
    labels = {"app": name}
    template = {"metadata": {"labels": labels}, "spec": pod}
    return {"selector": {"matchLabels": labels}, "template": template}
