"""Flux keeps an application as a Git repository describes it."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.operators import (
    MARKS,
    TIMEOUT,
    OperatorLab,
    add_image,
    module_directory,
    operator_lab,
)
from tests.support.tools import require

if TYPE_CHECKING:
    from collections.abc import Iterator

pytestmark = MARKS
VERSIONS = {"source": "v1.9.1", "kustomize": "v1.9.6"}
KUSTOMIZATION = "kustomizations.kustomize.toolkit.fluxcd.io/shop"
APPLICATION = """
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80, targetPort: 8000}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: main
        image: docker.io/library/git:2
        command: [sh, -c, "echo PAGE > /tmp/index.html; exec httpd -f -p 8000 -h /tmp"]
        readinessProbe: {tcpSocket: {port: 8000}}
        resources: {requests: {cpu: 0.01, memory: 8Mi}}
"""
EXTRA = """---
apiVersion: v1
kind: ConfigMap
metadata: {name: extra}
"""


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[OperatorLab]:
    git = require("git")
    helpers = Path(subprocess.check_output([git, "--exec-path"], text=True).strip())
    files = {"/usr/bin/git": git, "/usr/bin/git-http-backend": helpers / "git-http-backend"}
    add_image("docker.io/library/git:2", files)
    with operator_lab("flux") as lab:
        for name in VERSIONS:
            install(lab, name, tmp_path_factory.mktemp(name))
        lab.apply("-f", Path(__file__).with_name("flux.yaml"))
        lab.wait_for("condition=Ready", "pod/git")
        yield lab


def install(lab: OperatorLab, name: str, directory: Path) -> None:
    program = f"{name}-controller"
    image = f"docker.io/fluxcd/{program}:{VERSIONS[name]}"
    add_image(image, {f"/usr/local/bin/{program}": require("operators") / program})
    config = module_directory(f"github.com/fluxcd/{program}") / "config"
    shutil.copytree(config, directory, dirs_exist_ok=True)
    # That of the Kustomize controller would download a second source controller.
    listing = directory / "default" / "kustomization.yaml"
    listing.write_text(re.sub(r"(?m)^- https://.*\n", "", listing.read_text()))
    lab.apply("--kustomize", listing.parent)
    lab.wait_for("condition=Available", f"--namespace={name}-system", f"deployment/{program}")


def deploy(lab: OperatorLab, manifests: str) -> None:
    """Commit, and wait until Flux has applied that commit and found it healthy."""
    script = 'cd /tmp/shop; echo "$0" > all.yaml; git add .; git commit -qm new; git rev-parse HEAD'
    commit = lab.kubectl("exec", "git", "--", "sh", "-ec", script, manifests).strip()
    lab.wait_for(f"jsonpath={{.status.lastAppliedRevision}}=main@sha1:{commit}", KUSTOMIZATION)


def wait_for_page(lab: OperatorLab, text: str) -> None:
    fetch = ("exec", "git", "--", "wget", "-qO-", "http://web.shop")
    lab.wait_until(lambda: lab.kubectl(*fetch).strip() == text, f"the page says {text}")


def test_commits_are_rolled_out_and_removed_objects_are_pruned(lab: OperatorLab) -> None:
    deploy(lab, APPLICATION.replace("PAGE", "first") + EXTRA)
    assert lab.get("-n=shop", "deployment/web")["status"]["availableReplicas"] == 2
    assert lab.get("-n=shop", "configmap/extra")
    wait_for_page(lab, "first")

    deploy(lab, APPLICATION.replace("PAGE", "second"))
    assert not lab.kubectl("get", "-n=shop", "configmap/extra", "--ignore-not-found")
    wait_for_page(lab, "second")


def test_drift_is_reverted_and_nothing_else_counts_as_drift(lab: OperatorLab) -> None:
    def reconciliations() -> int:
        return int(lab.get(KUSTOMIZATION)["status"]["history"][0]["totalReconciliations"])

    def corrections() -> int:
        log = lab.kubectl("logs", "-n=kustomize-system", "deployment/kustomize-controller")
        return log.count('":"configured"')

    deploy(lab, APPLICATION.replace("PAGE", "steady"))
    before, rounds = corrections(), reconciliations()
    lab.wait_until(lambda: reconciliations() >= rounds + 2, "Flux has compared twice")
    assert corrections() == before

    lab.kubectl("scale", "-n=shop", "deployment/web", "--replicas=1")
    lab.wait_for("jsonpath={.spec.replicas}=2", "-n=shop", "deployment/web")
    lab.wait_until(lambda: corrections() == before + 1, "Flux reports one correction")


def test_deleting_the_kustomization_deletes_the_application(lab: OperatorLab) -> None:
    deploy(lab, APPLICATION.replace("PAGE", "last"))
    lab.kubectl("delete", KUSTOMIZATION, TIMEOUT)
    lab.kubectl("wait", "--for=delete", "namespace/shop", TIMEOUT)
