"""Uses the API with Python's client for Kubernetes, whose types are strict."""

import json
import os
import sys
import threading

import yaml
from kubernetes import client, config, dynamic, utils, watch
from kubernetes.leaderelection import electionconfig, leaderelection
from kubernetes.leaderelection.resourcelock.leaselock import LeaseLock

MANIFESTS = """
apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
data: {a: b}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: client}
spec:
  replicas: 1
  selector: {matchLabels: {app: client}}
  template:
    metadata: {labels: {app: client}}
    spec: {containers: [{name: a, image: a}]}
"""


def main() -> None:
    """Print what each call found."""
    config.load_kube_config()
    found = {}
    api = client.ApiClient()
    core, apps = client.CoreV1Api(), client.AppsV1Api()
    found["version"] = client.VersionApi().get_code().major
    found["core"] = client.CoreApi().get_api_versions().versions
    utils.create_from_yaml(api, yaml_objects=list(yaml.safe_load_all(MANIFESTS)))
    seen = watch.Watch()
    for event in seen.stream(core.list_namespaced_pod, "default", label_selector="app=client"):
        if event["object"].status.phase == "Running":
            seen.stop()
    patched = apps.patch_namespaced_deployment_scale("client", "default", {"spec": {"replicas": 2}})
    found["replicas"] = patched.spec.replicas
    try:
        core.read_namespaced_pod("nothing", "default")
    except client.ApiException as error:
        found["error"] = json.loads(error.body)["reason"]
    settings = dynamic.DynamicClient(api).resources.get(api_version="v1", kind="ConfigMap")
    body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}}
    applied = settings.server_side_apply(
        {**body, "data": {"c": "d"}}, namespace="default", field_manager="client"
    )
    found["applied"] = dict(applied.data)
    found["leads"] = leads()
    json.dump(found, sys.stdout)
    sys.stdout.flush()
    # The election cannot be stopped, and its thread can abort an interpreter that is ending.
    os._exit(0)


def leads() -> bool:
    """Return whether this process becomes the leader."""
    started = threading.Event()
    election = electionconfig.Config(
        LeaseLock("client", "default", "one"),
        lease_duration=17,
        renew_deadline=15,
        retry_period=5,
        onstarted_leading=started.set,
        onstopped_leading=None,
    )
    threading.Thread(target=leaderelection.LeaderElection(election).run, daemon=True).start()
    return started.wait(30)


main()
