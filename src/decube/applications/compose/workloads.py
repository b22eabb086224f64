"""Translates a service into a Deployment, a DaemonSet or a Job."""

from __future__ import annotations

import re
from ipaddress import ip_address
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.applications.compose.backup_annotations import pod_annotations
from decube.applications.compose.completions import completion_annotations, restart_policy_of
from decube.applications.compose.confinement import confinement_annotations, translate_sysctls
from decube.applications.compose.containers import (
    fill_container,
    seconds_of,
    translate_container,
)
from decube.applications.compose.labels import labels_as_annotations
from decube.applications.compose.network import HTTP_PORT_NAME, ports_of
from decube.applications.compose.options import read_service_options
from decube.applications.compose.project import EXTENSION
from decube.applications.compose.service_names import pod_name_annotations
from decube.applications.compose.values import HiddenValues, hashed_secret
from decube.applications.names import (
    DEPENDS_ON_ANNOTATION,
    DEPENDS_ON_START_ANNOTATION,
    HOST_LABEL,
    IMAGE_VOLUMES_ANNOTATION,
    REBALANCE_ANNOTATION,
    RESTARTS_ANNOTATION,
    TEMPLATE_ANNOTATION,
    content_hash,
    labels_of,
    new_object,
    object_name,
    on_node_of,
    without_empty,
)
from decube.kube.fencing.marks import SINGLETON, why_not_fenceable
from decube.kube.unnamed_volumes import protocol

if TYPE_CHECKING:
    from decube.applications.compose.identity import Identity
    from decube.applications.compose.images import ServiceImage
    from decube.applications.compose.project import Findings, Service
    from decube.applications.compose.storage import Storage
    from decube.client.kubernetes.resource import Object

_VOLUME_GROUP_LABEL: Final = "decube.io/volume-group"
_DRAIN_S: Final = 6
"""An old pod serves this long after it left its Services: longer than DNS responses are cached."""
_STABLE_S: Final = 3
"""Without a health check, only time shows that a container does not exit at once."""
_RESTARTS_MAX: Final = 4
"""About a minute and a half of backoff, in which a database of its first start gets ready."""
_NAME_SERVERS_MAX: Final = 2
"""A resolver reads three, and the first is the cluster's."""
_FULL_HOST_NAME: Final = re.compile(r"(?=.{1,64}$)([a-z0-9]([-a-z0-9]*[a-z0-9])?(\.|$)){2,}")
_SECRET_KEY: Final = re.compile(r"(?!\.\.?$|\.\.)[-._a-zA-Z0-9]{1,253}")
_CONSTRAINT: Final = re.compile(r"\s*node\.(\S+?)\s*(==|!=)\s*(\S+)\s*")
_NODE_LABELS: Final = {"hostname": HOST_LABEL, "platform.os": "kubernetes.io/os"}
_HOST_NAMESPACES: Final = {"network_mode": "hostNetwork", "pid": "hostPID", "ipc": "hostIPC"}


class Workload(NamedTuple):
    """A service, with what the rest of its project determines."""

    application: str
    service: Service
    image: ServiceImage
    identity: Identity
    storage: Storage
    http_port: int
    """The port for its domains, or 0."""
    runs_once: bool
    volume_group: str
    """The same for all pods that share volumes, directly or not; else empty."""
    dependencies: dict[str, str]
    """The services that it waits for, each with its condition."""
    restarts_with: list[str]
    """The template hashes of the dependencies with `restart`."""
    salt: str
    must_be_healthy: bool
    """Whether another service awaits it with `service_healthy`."""
    run: str
    """See `Inputs.runs`."""
    network_labels: dict[str, str]

    @property
    def labels(self) -> dict[str, str]:
        """The labels that select its pods."""
        return labels_of(self.application, self.service.name)

    @property
    def stops_first(self) -> bool:
        """Whether the old pod must be gone before the new one starts."""
        order = (self.service.deploy.get("update_config") or {}).get("order")
        has_host_ports = self.service.model.get("network_mode") == "host"
        is_alone = self.storage.runs_alone or read_service_options(self.service).singleton
        return is_alone or order == "stop-first" or has_host_ports


def translate_workload(workload: Workload, findings: Findings) -> list[Object]:
    """Return the Secrets with a service's variables, if it has any, and last its workload."""
    service = workload.service
    group = {_VOLUME_GROUP_LABEL: workload.volume_group} if workload.volume_group else {}
    annotations, storage = pod_annotations(service, workload.storage, findings), workload.storage
    container, secrets = _container(workload, annotations, findings)
    annotations |= storage.annotations
    if storage.paths_to_fill:
        annotations[protocol.FILL] = protocol.encode(storage.paths_to_fill)
    annotations |= confinement_annotations(service, findings)
    if not workload.runs_once:
        is_depended_on = bool(workload.http_port) or workload.must_be_healthy
        annotations |= completion_annotations(service, workload.run, is_depended_on=is_depended_on)
    annotations |= workload.image.pod_annotations
    annotations |= pod_name_annotations(service)
    pod_labels = workload.labels | group | workload.network_labels
    template: Object = {
        "metadata": {"labels": pod_labels, "annotations": annotations},
        "spec": _pod_spec(workload, container, findings),
    }
    annotations |= _singleton_annotations(workload, template, findings)
    digest = annotations[TEMPLATE_ANNOTATION] = content_hash([template, workload.restarts_with])
    restart = restart_policy_of(service)
    may_restart = restart != "no"
    if workload.runs_once:
        attempts = restart.partition(":")[2]
        retries = int(attempts) if attempts.isdecimal() else _RESTARTS_MAX * may_restart
        spec = {"backoffLimit": retries, "template": template}
        spec |= dict.fromkeys(("completions", "parallelism"), service.replicas)
        obj = new_object("Job", f"{service.name}-{content_hash(spec)}", workload.labels, spec=spec)
    else:
        obj = _long_running(workload, template)
    started = (name for name, how in workload.dependencies.items() if how == "service_started")
    own = {
        TEMPLATE_ANNOTATION: digest,
        **workload.image.workload_annotations,
        DEPENDS_ON_ANNOTATION: ",".join(workload.dependencies),
        DEPENDS_ON_START_ANNOTATION: ",".join(started),
        RESTARTS_ANNOTATION: str(_RESTARTS_MAX * may_restart),
        IMAGE_VOLUMES_ANNOTATION: storage.image_volumes
        and protocol.encode(storage.image_volumes.paths),
    }
    labels = labels_as_annotations(service.deploy.get("labels"), service.keys_with_values)
    if obj["kind"] == "Deployment" and not workload.stops_first:
        labels.setdefault(REBALANCE_ANNOTATION, "true")
    obj["metadata"]["annotations"] = labels | without_empty(own)
    if workload.storage.claims and obj["kind"] == "DaemonSet":
        findings.error(service.path("deploy.mode"), "a volume is on one node, so use `replicas`")
    if service.deploy.get("mode") == "global-job":
        findings.error(service.path("deploy.mode"), "global-job is not supported")
    return [*secrets, obj]


def _singleton_annotations(
    workload: Workload, template: Object, findings: Findings
) -> dict[str, str]:
    service = workload.service
    if not read_service_options(service).singleton:
        return {}
    key = service.path(f"{EXTENSION}.singleton")
    if service.replicas > 1 or service.deploy.get("mode") == "global":
        findings.error(
            key, "a singleton has one replica; remove `deploy.replicas` or `deploy.mode`"
        )
    if reason := why_not_fenceable(template["spec"]):
        findings.error(key, reason)
    return {SINGLETON: f"{workload.application}.{service.name}"}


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


def _container(
    workload: Workload, annotations: dict[str, str], findings: Findings
) -> tuple[Object, list[Object]]:
    """Return the container and its Secrets, into which it moves the hooks of `annotations`."""
    service = workload.service
    container = translate_container(service, workload.image, workload.identity.container, findings)
    # A variable without a value was not set when the file was loaded, and stays unset.
    stated = service.model.get("environment") or {}
    variables = {name: value for name, value in stated.items() if value is not None}
    data = {name: text.encode() for name, text in variables.items() if _SECRET_KEY.fullmatch(name)}
    secret = hashed_secret(f"{service.name}-env", workload.labels, data, workload.salt)
    secrets = [secret] if data else []
    hidden = HiddenValues(container)
    for name in sorted(variables.keys() - data.keys()):
        hidden.add_variable(name, variables[name])
    hidden.hide_commands(service.keys_with_values)
    hidden.hide_backup_hooks(annotations, service.keys_with_values)
    secrets += hidden.create_secrets(service.name, workload.labels, workload.salt)
    container |= without_empty(
        {
            "envFrom": [{"secretRef": {"name": secret["metadata"]["name"]}}] if data else [],
            "volumeMounts": workload.storage.mounts,
        }
    )
    if workload.runs_once:
        return container, secrets
    if workload.http_port:
        container["ports"] = [{"name": HTTP_PORT_NAME, "containerPort": workload.http_port}]
    # Of several ports some may never be open: that of a debugger, or one for TCP beside UDP.
    ports = {(port.protocol, port.target) for port in ports_of(service)}
    only_protocol, only_port = ports.pop() if len(ports) == 1 else ("", 0)
    port = workload.http_port or (only_port if only_protocol == "TCP" else 0)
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
        "sysctls": translate_sysctls(service, findings),
    }
    to_fill = storage.mounts_to_fill
    spec = {
        "containers": [container],
        "imagePullSecrets": workload.image.pull_secrets,
        "initContainers": [fill_container(container, to_fill)] if to_fill else [],
        "volumes": storage.volumes,
        "restartPolicy": "Never" if workload.runs_once else None,
        **_host_name(service),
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
        spec["dnsPolicy"] = "ClusterFirstWithHostNet"
    return without_empty(spec)


def _host_name(service: Service) -> Object:
    if service.model.get("network_mode") == "host":
        return {}
    stated = service.model.get("hostname", "").lower().removesuffix(".")
    # A mail server, for one, takes its domain from there.
    full = stated if _FULL_HOST_NAME.fullmatch(stated) else ""
    # Its own name must resolve before it is ready, as for a health check that uses it.
    name = stated or (service.key if service.replicas == 1 else "")
    return {"hostname": name and object_name(name), "hostnameOverride": full}


def _name_resolution(service: Service, findings: Findings) -> Object:
    model = service.model
    hosts: dict[str, list[str]] = {}
    for entry in sorted(model.get("extra_hosts") or ()):
        name, address = re.split("[=:]", entry, maxsplit=1)
        if address != "host-gateway":  # which only the pod's node knows
            hosts.setdefault(address.strip("[]"), []).append(name.lower())
    options = [option.partition(":") for option in model.get("dns_opt") or ()]
    config = {
        "nameservers": _name_servers(service, findings),
        "searches": model.get("dns_search"),
        "options": [without_empty({"name": name, "value": value}) for name, _, value in options],
    }
    return {
        "dnsConfig": without_empty(config),
        "hostAliases": [{"ip": address, "hostnames": names} for address, names in hosts.items()],
    }


def _name_servers(service: Service, findings: Findings) -> list[str]:
    """Return the servers of `dns`. The cluster's comes first, and knows what public ones do."""
    servers, key = service.model.get("dns") or [], service.path("dns")
    for server in servers:
        try:
            address = ip_address(server)
        except ValueError:
            findings.error(key, f"{server} is not an IP address")
            continue
        if not address.is_global and not address.is_loopback:
            advice = "use `extra_hosts`, or let the nodes ask that server and remove the key"
            findings.error(key, f"names that only {server} knows would not resolve: {advice}")
    if servers:
        findings.warn(key, "these servers are asked only if the cluster's fails")
    return servers[:_NAME_SERVERS_MAX]


def _affinity(workload: Workload, findings: Findings) -> Object:
    affinity: Object = {}
    if workload.storage.claims and workload.storage.runs_alone:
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
