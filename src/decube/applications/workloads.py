"""Translates a service into a Deployment, a DaemonSet or a Job."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.applications.containers import (
    fill_container,
    literal,
    seconds_of,
    translate_container,
)
from decube.applications.names import (
    DEPENDS_ON_ANNOTATION,
    RESTARTS_ANNOTATION,
    TEMPLATE_ANNOTATION,
    content_hash,
    labels_of,
    new_object,
    object_name,
    without_empty,
)
from decube.applications.network import HTTP_PORT_NAME, ports_of
from decube.applications.storage import hashed_secret

if TYPE_CHECKING:
    from decube.applications.identity import Identity
    from decube.applications.project import Findings, Service
    from decube.applications.storage import Storage
    from decube.client.kubernetes.resource import Object

_HOST_LABEL: Final = "kubernetes.io/hostname"
_VOLUME_GROUP_LABEL: Final = "decube.io/volume-group"
_DRAIN_S: Final = 6
"""An old pod serves this long after it left its Services: longer than DNS responses are cached."""
_STABLE_S: Final = 3
"""Without a health check, only time shows that a container does not exit at once."""
_RESTARTS_MAX: Final = 4
"""About a minute and a half of backoff, in which a database of its first start gets ready."""
_SECRET_KEY: Final = re.compile(r"(?!\.\.?$|\.\.)[-._a-zA-Z0-9]{1,253}")
_CONSTRAINT: Final = re.compile(r"\s*node\.(\S+?)\s*(==|!=)\s*(\S+)\s*")
_NODE_LABELS: Final = {"hostname": _HOST_LABEL, "platform.os": "kubernetes.io/os"}
_HOST_NAMESPACES: Final = {"network_mode": "hostNetwork", "pid": "hostPID", "ipc": "hostIPC"}


class Workload(NamedTuple):
    """A service, with what the rest of its project determines."""

    application: str
    service: Service
    image: str
    identity: Identity
    storage: Storage
    http_port: int
    """The port for its domains, or 0."""
    runs_once: bool
    volume_group: str
    """The same for all services that share volumes, directly or not; else empty."""
    dependencies: list[str]
    restarts_with: list[str]
    """The template hashes of the dependencies with `restart`."""
    salt: str

    @property
    def labels(self) -> dict[str, str]:
        """The labels that select its pods."""
        return labels_of(self.application, self.service.name)

    @property
    def stops_first(self) -> bool:
        """Whether the old pod must be gone before the new one starts."""
        order = (self.service.deploy.get("update_config") or {}).get("order")
        has_host_ports = self.service.model.get("network_mode") == "host"
        return bool(self.storage.claims) or order == "stop-first" or has_host_ports


def translate_workload(workload: Workload, findings: Findings) -> list[Object]:
    """Return the Secret with a service's variables, if it has any, and last its workload."""
    service = workload.service
    container, secrets = _container(workload, findings)
    group = {_VOLUME_GROUP_LABEL: workload.volume_group} if workload.volume_group else {}
    annotations = (service.model.get("labels") or {}) | (service.model.get("annotations") or {})
    template: Object = {
        "metadata": {"labels": workload.labels | group, "annotations": annotations},
        "spec": _pod_spec(workload, container, findings),
    }
    digest = annotations[TEMPLATE_ANNOTATION] = content_hash([template, workload.restarts_with])
    restart = service.model.get("restart") or (service.deploy.get("restart_policy") or {}).get(
        "condition", ""
    )
    may_restart = restart not in ("", "no", "none")
    if workload.runs_once:
        attempts = restart.partition(":")[2]
        retries = int(attempts) if attempts.isdecimal() else _RESTARTS_MAX * may_restart
        spec = {"backoffLimit": retries, "template": template}
        spec |= dict.fromkeys(("completions", "parallelism"), service.replicas)
        obj = new_object("Job", f"{service.name}-{content_hash(spec)}", workload.labels, spec=spec)
    else:
        if restart in ("no", "none") or restart.startswith("on-failure"):
            findings.warn(
                service.path("restart"),
                "it is restarted whenever it exits; `deploy.mode: replicated-job` runs it once",
            )
        obj = _long_running(workload, template)
    own = {
        TEMPLATE_ANNOTATION: digest,
        DEPENDS_ON_ANNOTATION: ",".join(workload.dependencies),
        RESTARTS_ANNOTATION: str(_RESTARTS_MAX * may_restart),
    }
    obj["metadata"]["annotations"] = (service.deploy.get("labels") or {}) | without_empty(own)
    if workload.storage.claims and (service.replicas > 1 or obj["kind"] == "DaemonSet"):
        findings.error(service.path("deploy"), "a service with a volume can have only one replica")
    if service.deploy.get("mode") == "global-job":
        findings.error(service.path("deploy.mode"), "global-job is not supported")
    return [*secrets, obj]


def _long_running(workload: Workload, template: Object) -> Object:
    service = workload.service
    update = service.deploy.get("update_config") or {}
    has_check = "exec" in template["spec"]["containers"][0].get("readinessProbe", {})
    spec: Object = {
        "selector": {"matchLabels": workload.labels},
        "minReadySeconds": seconds_of(update.get("monitor"), 0 if has_check else _STABLE_S),
        "template": template,
    }
    step = update.get("parallelism") or "100%"
    rolling = {"maxSurge": step, "maxUnavailable": 0}
    if workload.stops_first:
        rolling = {"maxSurge": 0, "maxUnavailable": update.get("parallelism") or 1}
    strategy = {"type": "RollingUpdate", "rollingUpdate": rolling}
    if service.deploy.get("mode") == "global":
        spec["updateStrategy"] = strategy
        return new_object("DaemonSet", service.name, workload.labels, spec=spec)
    is_recreated = workload.stops_first and service.replicas <= 1
    spec |= {"replicas": service.replicas}
    spec["strategy"] = {"type": "Recreate"} if is_recreated else strategy
    return new_object("Deployment", service.name, workload.labels, spec=spec)


def _container(workload: Workload, findings: Findings) -> tuple[Object, list[Object]]:
    service = workload.service
    container = translate_container(service, workload.image, workload.identity.container, findings)
    # A variable without a value was not set when the file was loaded, and stays unset.
    stated = service.model.get("environment") or {}
    variables = {name: value for name, value in stated.items() if value is not None}
    data = {name: text.encode() for name, text in variables.items() if _SECRET_KEY.fullmatch(name)}
    secret = hashed_secret(f"{service.name}-env", workload.labels, data, workload.salt)
    secrets = [secret] if data else []
    others = sorted(variables.keys() - data.keys())
    container |= without_empty(
        {
            "envFrom": [{"secretRef": {"name": secret["metadata"]["name"]}}] if data else [],
            "env": [{"name": name, "value": literal(variables[name])} for name in others],
            "volumeMounts": workload.storage.mounts,
        }
    )
    if workload.runs_once:
        return container, secrets
    if workload.http_port:
        container["ports"] = [{"name": HTTP_PORT_NAME, "containerPort": workload.http_port}]
    # Of several ports some may never be open, such as that of a debugger.
    targets = {port.target for port in ports_of(service) if port.protocol == "TCP"}
    port = workload.http_port or (targets.pop() if len(targets) == 1 else 0)
    if port and not service.model.get("healthcheck"):
        container["readinessProbe"] = {"tcpSocket": {"port": port}, "periodSeconds": 2}
    if not workload.stops_first:
        container.setdefault("lifecycle", {}).setdefault(
            "preStop", {"sleep": {"seconds": _DRAIN_S}}
        )
    return container, secrets


def _pod_spec(workload: Workload, container: Object, findings: Findings) -> Object:
    service, storage = workload.service, workload.storage
    model, lifecycle = service.model, container.get("lifecycle", {})
    drain_s = _DRAIN_S if "sleep" in lifecycle.get("preStop", {}) else 0
    security = {
        "supplementalGroups": workload.identity.supplemental_groups,
        "sysctls": [
            {"name": name, "value": text} for name, text in model.get("sysctls", {}).items()
        ],
    }
    # Its own name must resolve before it is ready, as for a health check that uses it.
    hostname = model.get("hostname") or (service.key if service.replicas == 1 else "")
    to_fill = storage.mounts_to_fill
    spec = {
        "containers": [container],
        "initContainers": [fill_container(container, to_fill)] if to_fill else [],
        "volumes": storage.volumes,
        "restartPolicy": "Never" if workload.runs_once else None,
        "hostname": hostname and object_name(hostname),
        # Neither variables such as REDIS_PORT nor a token: a container of Docker has none.
        "enableServiceLinks": False,
        "automountServiceAccountToken": False,
        "terminationGracePeriodSeconds": seconds_of(model.get("stop_grace_period"), 10) + drain_s,
        "shareProcessNamespace": model.get("init") if model.get("pid") != "host" else None,
        "runtimeClassName": model.get("runtime") if model.get("runtime") != "runc" else None,
        "os": {"name": "linux"} if "stopSignal" in lifecycle else None,
        "securityContext": without_empty(security),
        "affinity": _affinity(workload, findings),
        **_name_resolution(service, findings),
    }
    for name, field in _HOST_NAMESPACES.items():
        if model.get(name) == "host":
            spec[field] = True
        elif model.get(name, "") not in ("", "bridge", "default", "private", "shareable"):
            findings.error(service.path(name), f"{model[name]} is not supported")
    if spec.get("hostNetwork"):
        spec |= {"dnsPolicy": "ClusterFirstWithHostNet", "hostname": None}
    return without_empty(spec)


def _name_resolution(service: Service, findings: Findings) -> Object:
    model = service.model
    hosts: dict[str, list[str]] = {}
    for entry in sorted(model.get("extra_hosts") or ()):
        name, address = re.split("[=:]", entry, maxsplit=1)
        if address == "host-gateway":
            findings.error(service.path("extra_hosts"), "replace host-gateway with an address")
        hosts.setdefault(address.strip("[]"), []).append(name.lower())
    options = [option.partition(":") for option in model.get("dns_opt") or ()]
    config = {
        "nameservers": model.get("dns"),
        "searches": model.get("dns_search"),
        "options": [without_empty({"name": name, "value": value}) for name, _, value in options],
    }
    if model.get("dns"):
        findings.warn(service.path("dns"), "these servers are asked only if the cluster's fails")
    return {
        "dnsConfig": without_empty(config),
        "hostAliases": [{"ip": address, "hostnames": names} for address, names in hosts.items()],
    }


def _affinity(workload: Workload, findings: Findings) -> Object:
    def on_node_of(labels: dict[str, str]) -> Object:
        term = {"labelSelector": {"matchLabels": labels}, "topologyKey": _HOST_LABEL}
        return {"requiredDuringSchedulingIgnoredDuringExecution": [term]}

    affinity: Object = {}
    if workload.storage.claims:
        # Recreate covers only updates. This also holds back the successor of a deleted pod, which
        # the volume binds to the same node.
        affinity["podAntiAffinity"] = on_node_of(workload.labels)
    if workload.volume_group:
        group = {_VOLUME_GROUP_LABEL: workload.volume_group}
        affinity["podAffinity"] = on_node_of(labels_of(workload.application) | group)
    if expressions := _node_requirements(workload.service, findings):
        terms = {"nodeSelectorTerms": [{"matchExpressions": expressions}]}
        affinity["nodeAffinity"] = {"requiredDuringSchedulingIgnoredDuringExecution": terms}
    return affinity


def _node_requirements(service: Service, findings: Findings) -> list[Object]:
    required = []
    if platform := service.model.get("platform"):
        system, _, rest = platform.partition("/")
        architecture = rest.partition("/")[0]
        architecture = {"x86_64": "amd64", "aarch64": "arm64"}.get(architecture, architecture)
        if runtime := service.model.get("runtime") if system != "linux" else "":
            findings.warn(service.path("platform"), f"{platform} needs the RuntimeClass {runtime}")
        elif system != "linux":
            findings.error(service.path("platform"), f"nodes run Linux, not {system}")
        elif architecture:
            required.append(("kubernetes.io/arch", "In", architecture))
    for constraint in (service.deploy.get("placement") or {}).get("constraints") or ():
        match = _CONSTRAINT.fullmatch(constraint)
        if match and (match[1] in _NODE_LABELS or match[1].startswith("labels.")):
            label = _NODE_LABELS.get(match[1], match[1].removeprefix("labels."))
            required.append((label, "In" if match[2] == "==" else "NotIn", match[3]))
        else:
            key = service.path("deploy.placement.constraints")
            findings.error(key, f"{constraint} is not supported: use node.hostname or node.labels")
    return [{"key": key, "operator": how, "values": [value]} for key, how, value in required]
