"""Valid objects of the kinds that controllers, the scheduler and admission read."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from decube.kube.kinds import built_in_kinds

if TYPE_CHECKING:
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object

_TIME = "2026-01-01T00:00:00Z"
_STORAGE = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
_RULE = {
    "apiGroups": [""],
    "apiVersions": ["v1"],
    "operations": ["CREATE"],
    "resources": ["podtemplates"],
}


def kind_named(name: str) -> ResourceKind:
    """Return a built-in kind in its stored version."""
    return next(kind for kind in built_in_kinds() if kind.kind == name)


def sample(kind: str, name: str, namespace: str = "default") -> Object:
    """Return an object. It refers to the samples of other kinds with the same name."""
    found = kind_named(kind)
    metadata = {"name": name, "labels": {"app": name}}
    if found.is_namespaced:
        metadata["namespace"] = namespace
    if kind == "CustomResourceDefinition":
        metadata["name"] = f"{name}s.example.com"
    body = contents(name)[kind]
    return {"apiVersion": found.api_version, "kind": kind, "metadata": metadata, **body}


def contents(name: str) -> dict[str, Object]:
    """Return all samples without their metadata, by kind."""
    return {**_cluster(name), **_workloads(name), **_others(name), **_admission(name)}


def _selector(name: str) -> Object:
    return {"matchExpressions": [{"key": "app", "operator": "In", "values": [name]}]}


def _pod_spec(**fields: Any) -> Object:  # noqa: ANN401 - any JSON
    container = {
        "name": "main",
        "image": "any",
        "ports": [{"name": "http", "containerPort": 80}],
        "resources": {"requests": {"cpu": "1m"}},
    }
    return {"containers": [container], **fields}


def _workloads(name: str) -> dict[str, Object]:
    def replicated(label: str) -> Object:
        template = {"metadata": {"labels": {"app": label}}, "spec": _pod_spec()}
        return {"selector": _selector(label), "template": template}

    job = {"template": {"spec": _pod_spec(restartPolicy="Never")}}
    apart = {"labelSelector": _selector("none"), "topologyKey": "zone"}
    pod = _pod_spec(
        affinity={"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [apart]}},
        tolerations=[{"key": "a", "operator": "Exists"}],
        volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": name}}],
    )
    claims = [{"metadata": {"name": "data"}, "spec": _STORAGE}]
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": name}
    return {
        "Pod": {"spec": pod},
        "Deployment": {"spec": replicated(name)},
        "ReplicaSet": {"spec": replicated(f"{name}-rs")},
        "ReplicationController": {"spec": {"template": replicated(f"{name}-rc")["template"]}},
        "StatefulSet": {"spec": {**replicated(f"{name}-sts"), "volumeClaimTemplates": claims}},
        "DaemonSet": {"spec": replicated(f"{name}-ds")},
        "Job": {"spec": job},
        "CronJob": {"spec": {"schedule": "* * * * *", "jobTemplate": {"spec": job}}},
        "HorizontalPodAutoscaler": {"spec": {"scaleTargetRef": target, "maxReplicas": 2}},
        "PodDisruptionBudget": {"spec": {"selector": _selector(name), "minAvailable": 1}},
    }


def _cluster(name: str) -> dict[str, Object]:
    ready = {"type": "Ready", "status": "True", "lastHeartbeatTime": _TIME}
    node = {
        "allocatable": {"cpu": "100", "memory": "100Gi", "pods": "10000"},
        "conditions": [ready],
        "addresses": [{"type": "InternalIP", "address": "192.0.2.1"}],
    }
    taints = [{"key": "a", "effect": "PreferNoSchedule"}]
    schema = {"type": "object", "properties": {"size": {"type": "integer", "default": 1}}}
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
    definition = {
        "group": "example.com",
        "scope": "Namespaced",
        "names": {"plural": f"{name}s", "kind": name.title()},
        "versions": [version],
    }
    volume = {
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": "1Gi"},
        "storageClassName": name,
        "csi": {"driver": name, "volumeHandle": name},
    }
    return {
        "Namespace": {},
        "Node": {"spec": {"taints": taints}, "status": node},
        "CustomResourceDefinition": {"spec": definition},
        "PriorityClass": {"value": 1},
        "RuntimeClass": {"handler": "runc"},
        "StorageClass": {"provisioner": "kubernetes.io/no-provisioner"},
        "CSIDriver": {"spec": {}},
        "PersistentVolume": {"spec": volume},
        "ClusterRole": {"aggregationRule": {"clusterRoleSelectors": [_selector(name)]}},
    }


def _others(name: str) -> dict[str, Object]:
    service = {"type": "LoadBalancer", "selector": {"app": name}, "ports": [{"port": 80}]}
    ingress = [{"from": [{"podSelector": _selector(name)}], "ports": [{"port": 80}]}]
    return {
        "ServiceAccount": {},
        "ConfigMap": {"data": {"a": "b"}},
        "Secret": {"data": {"a": "Yg=="}},
        "PersistentVolumeClaim": {"spec": {**_STORAGE, "storageClassName": name}},
        "Service": {"spec": service},
        "NetworkPolicy": {"spec": {"podSelector": _selector(name), "ingress": ingress}},
        "Lease": {"spec": {"holderIdentity": name}},
        "LimitRange": {"spec": {"limits": [{"type": "Container", "max": {"memory": "1Gi"}}]}},
        "ResourceQuota": {"spec": {"hard": {"pods": "10000"}}},
    }


def _admission(name: str) -> dict[str, Object]:
    webhook = {
        "name": "hook.example.com",
        "clientConfig": {"service": {"namespace": "default", "name": "absent"}},
        "rules": [_RULE],
        "objectSelector": _selector(name),
        "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
    }
    constraints = {
        "resourceRules": [_RULE],
        "excludeResourceRules": [{**_RULE, "resources": ["events"]}],
        "namespaceSelector": _selector(name),
    }
    patch = {"expression": "[JSONPatch{op: 'add', path: '/metadata/labels/a', value: 'b'}]"}
    mutation = {"patchType": "JSONPatch", "jsonPatch": patch}
    mutating = {"mutations": [mutation], "reinvocationPolicy": "Never"}
    validating = {"validations": [{"expression": "true"}]}
    binding = {
        "policyName": name,
        "matchResources": {**constraints, "objectSelector": _selector(name)},
    }
    return {
        "MutatingWebhookConfiguration": {"webhooks": [webhook]},
        "ValidatingWebhookConfiguration": {"webhooks": [webhook]},
        "MutatingAdmissionPolicy": {"spec": {"matchConstraints": constraints, **mutating}},
        "MutatingAdmissionPolicyBinding": {"spec": binding},
        "ValidatingAdmissionPolicy": {"spec": {"matchConstraints": constraints, **validating}},
        "ValidatingAdmissionPolicyBinding": {"spec": {**binding, "validationActions": ["Deny"]}},
    }
