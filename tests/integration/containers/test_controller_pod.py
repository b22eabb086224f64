"""A controller made with client-go runs as a pod, with the rights of its ServiceAccount."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.nodes.agent import cluster_of_one
from tests.support.nodes.images import Image
from tests.support.peers import build_copier
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path

IMAGE = "localhost/copier:1"


@pytest.mark.slow  # builds its program
@pytest.mark.timeout(1500)
def test_a_controller_finds_the_api_and_copies_an_object(tmp_path: Path) -> None:
    """Without a kubeconfig, client-go uses the variables, the token and the CA of its pod."""
    image = Image(files={"bin/copier": build_copier(tmp_path).read_bytes()})
    with cluster_of_one(tmp_path) as cluster:
        cluster.agents[0].containerd.add(image, IMAGE)
        cluster.kubectl("create", "serviceaccount", "copier")
        cluster.run_pod(
            "copier",
            containers=[{"name": "main", "image": IMAGE, "command": ["copier"]}],
            serviceAccountName="copier",
            automountServiceAccountToken=True,
        )
        cluster.kubectl("wait", "--for=condition=Ready", "pod/copier", "--timeout=50s")
        user = "system:serviceaccount:default:copier"
        wait_until(lambda: user in cluster.kubectl("logs", "copier"), "it lacks its role")
        rights = ("--verb=get,list,watch,create,update", "--resource=configmaps,events,leases")
        cluster.kubectl("create", "clusterrole", "copier", *rights)
        binding = ("--clusterrole=copier", "--serviceaccount=default:copier")
        cluster.kubectl("create", "clusterrolebinding", "copier", *binding)
        cluster.kubectl("create", "configmap", "a", "--from-literal=text=hello")
        cluster.kubectl("label", "configmap", "a", "copy=yes")
        copy = ("get", "configmap", "a-copy", "--ignore-not-found", "-o", "jsonpath={.data.text}")
        wait_until(lambda: cluster.kubectl(*copy) == "hello", "the ConfigMap has a copy")
        wait_until(lambda: "has a copy" in cluster.kubectl("events"), "the event is there")
