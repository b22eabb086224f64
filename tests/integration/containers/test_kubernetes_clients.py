"""Clients of the Kubernetes API that are not written with client-go, and Terraform's provider.

The programs in `tools/peers` all do what an operator does, and print the same lines.
"""

from __future__ import annotations

import json
import subprocess
from typing import TYPE_CHECKING

import pytest
from tests.support.nodes.agent import Agent, Cluster
from tests.support.nodes.containerd import IMAGE, Containerd
from tests.support.tools import ROOT, require

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

PROGRAMS = ROOT / "tools" / "peers"
OBJECTS = f"""
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {{name: widgets.example.com}}
spec:
  group: example.com
  scope: Namespaced
  names: {{plural: widgets, kind: Widget}}
  versions:
    - name: v1
      served: true
      storage: true
      subresources: {{status: {{}}}}
      schema:
        openAPIV3Schema:
          type: object
          properties:
            spec: {{type: object, properties: {{size: {{type: integer, default: 1}}}}}}
            status: {{type: object, properties: {{ready: {{type: boolean}}}}}}
---
apiVersion: v1
kind: Pod
metadata: {{name: web}}
spec:
  terminationGracePeriodSeconds: 0
  containers: [{{name: web, image: "{IMAGE}", command: [sh, -c, "echo hello; exec sleep 9999"]}}]
"""
EXPECTED = """\
informer: step 1
informer: step 2
stale update: 409
conflicting apply: 409
informer: step 3
informer: deleted
widget: size 1, ready true
log: hello
exec: inside, code 3
"""
MANIFESTS = """
variable "size" { type = number }

resource "kubernetes_manifest" "deployment" {
  manifest = {
    apiVersion = "apps/v1"
    kind       = "Deployment"
    metadata   = { name = "terraform", namespace = "default" }
    spec = {
      replicas = var.size
      paused   = true
      selector = { matchLabels = { app = "a" } }
      strategy = { rollingUpdate = { maxSurge = 1, maxUnavailable = "50%" } }
      template = {
        metadata = { labels = { app = "a" } }
        spec = {
          containers = [{ name = "a", image = "a", resources = { limits = { cpu = "1" } } }]
        }
      }
    }
  }
}

resource "kubernetes_manifest" "widget" {
  manifest = {
    apiVersion = "example.com/v1"
    kind       = "Widget"
    metadata   = { name = "terraform", namespace = "default" }
    spec       = { size = var.size }
  }
}

resource "kubernetes_config_map_v1" "typed" {
  metadata { name = "terraform" }
  data = { size = var.size }
}
"""


@pytest.fixture(scope="module")
def cluster(containerd: Containerd, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with containerd.network.entered(), Cluster(tmp_path_factory.mktemp("cluster")) as running:
        running.ensure_started()
        agent = Agent(running, containerd, "one", "127.0.0.1")
        agent.start()
        running.kubectl("apply", "-f", "-", given=OBJECTS)
        running.kubectl("wait", "--for=condition=Ready", "pod/web", "--timeout=55s")
        yield running
        agent.stop()
    containerd.remove_pods()


def output_of(cluster: Cluster, *command: str | Path) -> str:
    """Run a program as the administrator. It must succeed."""
    kubeconfig = {"KUBE_CONFIG_PATH": str(cluster.kubeconfig)}  # for Terraform's provider
    environment = cluster.client_environment() | kubeconfig
    done = subprocess.run(
        command, env=environment, capture_output=True, text=True, check=False, timeout=400
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_fabric8(cluster: Cluster) -> None:
    """It could not read the key in the kubeconfig, and then waited for a WebSocket forever."""
    java = (require("java"), "-XX:TieredStopAtLevel=1", "-cp", f"{require('fabric8')}/*")
    assert output_of(cluster, *java, PROGRAMS / "fabric8" / "Operator.java") == EXPECTED


@pytest.mark.requires("JavaScript client")
def test_the_javascript_client(cluster: Cluster) -> None:
    assert output_of(cluster, require("node"), PROGRAMS / "javascript" / "operator.mjs") == EXPECTED


def test_kube_rs(cluster: Cluster) -> None:
    assert output_of(cluster, require("kube-rs")) == EXPECTED


def test_terraform_manages_manifests(cluster: Cluster, tmp_path: Path) -> None:
    """The provider did not find built-in kinds in `/openapi/v2`."""
    source = {"kubernetes": {"source": "registry.terraform.io/hashicorp/kubernetes"}}
    providers = {"terraform": {"required_providers": source}}
    (tmp_path / "providers.tf.json").write_text(json.dumps(providers))
    (tmp_path / "main.tf").write_text(MANIFESTS)
    tofu = (require("tofu"), f"-chdir={tmp_path}")
    objects = ("get", "deployments,widgets,configmaps", "--field-selector=metadata.name=terraform")
    sizes = "--output=jsonpath={.items[*]['spec.replicas', 'spec.size', 'data.size']}"

    output_of(cluster, *tofu, "init", f"-plugin-dir={require('tofu').parents[1] / 'plugins'}")
    for size in "01":
        output_of(cluster, *tofu, "apply", "-auto-approve", f"-var=size={size}")
        assert cluster.kubectl(*objects, sizes).split() == [size] * 3
    assert "No changes" in output_of(cluster, *tofu, "plan", "-var=size=1")
    output_of(cluster, *tofu, "destroy", "-auto-approve", "-var=size=1")
    assert not cluster.kubectl(*objects, "--output=name")
