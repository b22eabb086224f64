"""Applying what is there is no change, also in a cluster that is broken or still changing."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.server import Orchestrator
from tests.support.users import logged_in

if TYPE_CHECKING:
    from pathlib import Path

SAFE = 40
APPLICATION = """
apiVersion: v1
kind: Secret
metadata: {name: db}
stringData: {password: secret}
---
apiVersion: v1
kind: Service
metadata: {name: web, creationTimestamp: null}
spec: {type: NodePort, selector: {app: web}, ports: [{name: http, port: 80, targetPort: http}]}
status: {loadBalancer: {}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec: {defaultBackend: {service: {name: web, port: {name: http}}}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web}
spec: {maxUnavailable: 25%, selector: {matchLabels: {app: web}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, annotations: {}}
spec:
  replicas: 6
  minReadySeconds: 100
  selector: {matchLabels: {app: web}}
  strategy: {}
  template:
    metadata: {labels: {app: web}, creationTimestamp: null}
    spec:
      securityContext: {}
      tolerations: []
      containers:
        - name: web
          image: web:VERSION
          ports: [{name: http, containerPort: 8080}]
          env:
            - {name: EMPTY, value: ""}
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: PASSWORD, valueFrom: {secretKeyRef: {name: db, key: password}}}
          readinessProbe: {httpGet: {port: http}, initialDelaySeconds: 0}
          resources: {requests: {cpu: 0.5, memory: 1024Mi}, limits: {cpu: 1000m}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: 2
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec: {containers: [{name: db, image: "db:1", volumeMounts: [{name: data, mountPath: /d}]}]}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: report}
spec:
  schedule: "* * * * *"
  jobTemplate:
    spec: {template: {spec: {restartPolicy: Never, containers: [{name: a, image: "a:1"}]}}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: failing}
spec:
  template:
    spec: {restartPolicy: Never, containers: [{name: a, image: "a:1", command: ["false"]}]}
---
apiVersion: v1
kind: Pod
metadata: {name: crashing}
spec: {containers: [{name: a, image: "a:1", command: ["false"]}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: huge}
spec:
  selector: {matchLabels: {app: huge}}
  template:
    metadata: {labels: {app: huge}}
    spec: {containers: [{name: a, image: "a:1", resources: {requests: {cpu: 999}}}]}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: hanging}
spec:
  selector: {matchLabels: {app: hanging}}
  template:
    metadata: {labels: {app: hanging}, annotations: {simulation.decube.io/outcome: hang}}
    spec: {containers: [{name: a, image: "a:1"}]}
"""
UNRELATED = "---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: new}}"


@pytest.mark.parametrize("tool", ["decube", "kubectl"])
def test_manifests_that_were_applied_are_no_change(tmp_path: Path, tool: str) -> None:
    with Orchestrator(tmp_path) as server:
        server.ensure_started()
        cli = logged_in(server, "edit", "default")
        with server.simulated_nodes(3):
            for version in "12":  # The rollout of the second one takes minutes.
                manifests = APPLICATION.replace("VERSION", version)
                if tool == "kubectl":
                    server.kubectl("apply", "-f", "-", given=manifests)
                else:
                    assert cli("apply", "-f", "-", typed=manifests).returncode == 0
            same = cli("plan", "-f", "-", "-o", "json", typed=manifests)
            more = cli("plan", "-f", "-", "-o", "json", typed=manifests + UNRELATED)
    report = json.loads(same.stdout)
    assert (report["verdict"], report["entries"]) == ("no-change", [])
    assert "huge" in {entry["subject"]["name"] for entry in report["existing"]}
    named = [(e["subject"]["name"], e["message"]) for e in json.loads(more.stdout)["entries"]]
    assert (more.returncode, named) == (SAFE, [("new", "is created")])
