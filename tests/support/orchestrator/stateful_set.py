"""A StatefulSet that shows whether its data outlives a pod."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.nodes.containerd import IMAGE
from tests.support.waiting import wait_until

from decube.kube.kinds import STATEFUL_SETS

if TYPE_CHECKING:
    from tests.support.nodes.agent import Cluster


def keep_data_of_two_pods(cluster: Cluster, **claim: object) -> None:
    """Run the StatefulSet `db`, replace its pod, and see the data of both in its volume."""
    container = {
        "name": "main",
        "image": IMAGE,
        "command": ["sh", "-c", "date +%N >> /data/starts; sleep 1000"],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    }
    size = {"resources": {"requests": {"storage": "1Mi"}}}
    data = {
        "metadata": {"name": "data"},
        "spec": {"accessModes": ["ReadWriteOnce"], **size, **claim},
    }
    labels = {"app": "db"}
    spec = {"containers": [container], "terminationGracePeriodSeconds": 1}
    item = {
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": {"name": "db"},
        "spec": {
            "selector": {"matchLabels": labels},
            "serviceName": "db",
            "template": {"metadata": {"labels": labels}, "spec": spec},
            "volumeClaimTemplates": [data],
        },
    }
    cluster.objects.apply(item)
    cluster.objects.wait_for(
        STATEFUL_SETS, "db", lambda found: found["status"].get("readyReplicas"), "db is ready"
    )
    cluster.delete_pods("db-0")
    cluster.wait_for_ready_pods("db-0")
    read = ("exec", "db-0", "--", "cat", "/data/starts")
    wait_until(lambda: len(cluster.kubectl(*read).split()) == 2, "the data of both starts")
