"""`decube plan --kubeconfig` plans for a real Kubernetes, as a user who can only read."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from tests.support.cli import InnerCli
from tests.support.orchestrator.migration_source import kubernetes_source
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path

HARM = 41
CHANGES = """\
apiVersion: apps/v1
kind: Deployment
metadata: {name: huge}
spec:
  selector: {matchLabels: {app: huge}}
  template:
    metadata: {labels: {app: huge}}
    spec: {containers: [{name: a, image: "a:1", resources: {requests: {memory: 100Ti}}}]}
---
apiVersion: v1
kind: Secret
metadata: {name: tls}
type: kubernetes.io/basic-auth
stringData: {password: new}
"""


def test_a_reader_gets_a_plan_and_learns_what_it_lacks(tmp_path: Path) -> None:
    with kubernetes_source(tmp_path) as cluster:
        for words in (
            "serviceaccount reader",
            "clusterrolebinding view --clusterrole=view --serviceaccount=default:reader",
            "secret generic tls --type=kubernetes.io/basic-auth --from-literal=password=old",
        ):
            cluster.kubectl(f"create {words}")
        reader = str(cluster.kubeconfig_of_account("default", "reader", "old"))
        plan = ("plan", "--kubeconfig", reader, "-f", "-", "-o", "json")
        cli = InnerCli(reason="the kubeconfig names a reader of a cluster without DeCube")
        assert "may list nodes" in cli(*plan, typed=CHANGES).stderr

        cluster.kubectl("create clusterrole more --verb=list --resource=nodes,pods,secrets")
        cluster.kubectl(
            "create clusterrolebinding more --clusterrole=more --serviceaccount=default:reader"
        )
        rights = "auth can-i --list --as=system:serviceaccount:default:reader"
        wait_until(
            lambda: {"nodes", "deployments.apps"} <= set(cluster.kubectl(rights).split()),
            "the authorizer has both roles",
        )
        done = cli(*plan, typed=CHANGES)
        assert done.returncode == HARM, done
        assert "huge" not in cluster.kubectl("get deployments")

    report = json.loads(done.stdout)
    harmed = {e["subject"]["name"] for e in report["entries"] if e["severity"] == "harm"}
    assert harmed == {"huge"}
    unknowns = {entry["reason"]: entry["message"] for entry in report["unknowns"]}
    assert "clusterroles.rbac.authorization.k8s.io" in unknowns["NotListed"]
    assert {"OtherScheduler", "SecretValues"} <= set(unknowns)
    assert "OtherRevision" not in unknowns
