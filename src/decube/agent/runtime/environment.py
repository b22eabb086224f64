"""Resolves a container's environment: `env`, `envFrom`, the downward API and Service links."""

from __future__ import annotations

import base64
import json
from collections import ChainMap
from typing import TYPE_CHECKING, Final

from decube.agent.references import (
    ConfigMapOrSecretReference,
    PodConfigError,
    PodReferencedObjectReader,
)
from decube.agent.runtime.env_files import read_env_file_value
from decube.kit.net.addresses import Address
from decube.kube.docker.pods import restarts_in_place
from decube.kube.metadata import annotations_of, labels_of, name_of, namespace_of, uid_of
from decube.kube.pods import init_and_regular_containers
from decube.kube.quantities import parse_quantity

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from pathlib import Path

    from decube.kube.api import (
        Container,
        EnvFromSource,
        EnvVarSource,
        Pod,
        ResourceFieldSelector,
        Secret,
        Service,
    )

_NANO: Final = 10**9
_UNLIMITED_BY_DEFAULT: Final = ("cpu", "memory", "ephemeral-storage")


def service_env_vars(
    pod: Pod, references: PodReferencedObjectReader, api_address: str
) -> dict[str, str]:
    """Return the environment variables of Services, like the kubelet's `getServiceEnvVarMap`.

    A container of a Compose file gets none: some programs would look for their peers in the API.
    """
    if restarts_in_place(pod) and pod["spec"].get("automountServiceAccountToken") is False:
        return {}
    api_service: Service = {
        "metadata": {"name": "kubernetes"},
        "spec": {"clusterIP": api_address, "ports": [{"name": "https", "port": 443}]},
    }
    variables = _service_link_variables(api_service)
    if pod["spec"].get("enableServiceLinks", True):
        for service in references.list_services(namespace_of(pod)):
            variables |= _service_link_variables(service)
    return variables


async def container_env_vars(
    pod: Pod,
    container: Container,
    references: PodReferencedObjectReader,
    service_links: dict[str, str],
    volume_directory: Callable[[Pod, str], Path],
) -> dict[str, str]:
    """Resolve `envFrom` and `env`, like the kubelet's `makeEnvironmentVariables`.

    A `value` can refer to earlier variables and to `service_links`. Raises `PodConfigError`, and
    other `DecubeError`s.
    """
    variables: dict[str, str] = {}
    reader = _EnvSourceReader(references, namespace_of(pod))
    for source in container.get("envFrom", ()):
        values = await reader.values_of_env_from(source)
        prefix = source.get("prefix", "")
        variables |= {f"{prefix}{name}": value for name, value in values.items()}
    for variable in container.get("env", ()):
        name, value_from = variable["name"], variable.get("valueFrom")
        if value_from is None:
            visible = ChainMap(variables, service_links)
            variables[name] = expand_variables(variable.get("value", ""), visible)
            continue
        if file := value_from.get("fileKeyRef"):
            value = read_env_file_value(volume_directory(pod, file["volumeName"]), file)
        elif field := value_from.get("fieldRef"):
            value = resolve_pod_field_ref(pod, field["fieldPath"])
        elif resource := value_from.get("resourceFieldRef"):
            value = resolve_resource_field_ref(pod, container, resource, references.allocatable)
        else:
            value = await reader.value_of_key_ref(value_from)
        if value is not None:
            variables[name] = value
    return variables


def expand_variables(template: str, variables: Mapping[str, str]) -> str:
    """Replace each defined `$(NAME)` with its value, like `expansion.Expand`. `$$` escapes `$`."""
    parts, position = [], 0
    while (start := template.find("$", position)) >= 0 and start + 1 < len(template):
        parts.append(template[position:start])
        following = template[start + 1]
        end = template.find(")", start) if following == "(" else -1
        if following == "$":
            parts.append("$")
            position = start + 2
        elif end > 0 and template[start + 2 : end] in variables:
            parts.append(variables[template[start + 2 : end]])
            position = end + 1
        else:
            position = end + 1 if end > 0 else start + 1
            parts.append(template[start:position])
    return "".join(parts) + template[position:]


class _EnvSourceReader:
    """Reads each ConfigMap and Secret of a container once, so that its keys are of one version."""

    def __init__(self, references: PodReferencedObjectReader, namespace: str) -> None:
        self._references = references
        self._namespace = namespace
        self._values: dict[tuple[str, str], dict[str, str]] = {}

    async def values_of_env_from(self, source: EnvFromSource) -> dict[str, str]:
        """Return all values of the ConfigMap or Secret in an `envFrom` entry."""
        if config_map := source.get("configMapRef"):
            return await self._read("ConfigMap", config_map)
        if secret := source.get("secretRef"):
            return await self._read("Secret", secret)
        return {}

    async def value_of_key_ref(self, source: EnvVarSource) -> str | None:
        """Return a key of a ConfigMap or Secret, None if it is optional and missing."""
        selector = source.get("configMapKeyRef") or source.get("secretKeyRef")
        if not selector:
            return None
        kind, key = "ConfigMap" if source.get("configMapKeyRef") else "Secret", selector["key"]
        values = await self._read(kind, selector)
        if key not in values and not selector.get("optional"):
            name = f"{self._namespace}/{selector['name']}"
            raise PodConfigError(f"couldn't find key {key} in {kind} {name}")
        return values.get(key)

    async def _read(self, kind: str, reference: ConfigMapOrSecretReference) -> dict[str, str]:
        key = kind, reference.get("name", "")
        # An empty result can be a missing object, which this reference may require.
        if not self._values.get(key):
            if kind == "Secret":
                secret = await self._references.get_secret(self._namespace, reference)
                self._values[key] = _decode_secret_data(secret)
            else:
                config_map = await self._references.get_config_map(self._namespace, reference)
                self._values[key] = config_map.get("data") or {}
        return self._values[key]


def _decode_secret_data(secret: Secret) -> dict[str, str]:
    data = secret.get("data") or {}
    return {key: base64.b64decode(value).decode(errors="replace") for key, value in data.items()}


def resolve_pod_field_ref(pod: Pod, path: str) -> str:
    """Return the value of a downward API `fieldRef`, like `podFieldSelectorRuntimeValue`."""
    spec, status = pod["spec"], pod.get("status", {})
    fields = {
        "metadata.name": name_of(pod),
        "metadata.namespace": namespace_of(pod),
        "metadata.uid": uid_of(pod),
        "spec.nodeName": spec.get("nodeName", ""),
        "spec.serviceAccountName": spec.get("serviceAccountName", ""),
        "status.hostIP": status.get("hostIP", ""),
        "status.hostIPs": ",".join(address["ip"] for address in status.get("hostIPs", ())),
        "status.podIP": status.get("podIP", ""),
        "status.podIPs": ",".join(address["ip"] for address in status.get("podIPs", ())),
    }
    if path in fields:
        return fields[path]
    for field, values in (("labels", labels_of(pod)), ("annotations", annotations_of(pod))):
        if path == f"metadata.{field}":
            return "\n".join(
                f"{name}={json.dumps(values[name], ensure_ascii=False)}" for name in sorted(values)
            )
        if path.startswith(f"metadata.{field}['"):
            return values.get(path.removeprefix(f"metadata.{field}['").removesuffix("']"), "")
    return ""


def resolve_resource_field_ref(
    pod: Pod, container: Container, selector: ResourceFieldSelector, allocatable: Mapping[str, str]
) -> str:
    """Return the value of a `resourceFieldRef`: a request or limit divided by `divisor`.

    A limit that is missing or zero defaults to the node's `allocatable`.
    """
    name = selector.get("containerName", container["name"])
    containers = init_and_regular_containers(pod["spec"])
    selected = next((candidate for candidate in containers if candidate["name"] == name), container)
    section, _, resource = selector["resource"].partition(".")
    quantities = selected.get("resources", {}).get("requests", {})
    if section == "limits":
        quantities = effective_container_limits(pod, selected)
        if (
            not parse_quantity(str(quantities.get(resource, "0"))).nano
            and resource in _UNLIMITED_BY_DEFAULT
        ):
            quantities = dict(allocatable)
    divisor = parse_quantity(str(selector.get("divisor") or "1")).nano or _NANO
    return str(-(-parse_quantity(str(quantities.get(resource, "0"))).nano // divisor))


def effective_container_limits(pod: Pod, container: Container) -> dict[str, str]:
    """Return a container's limits, with the pod-level limits as defaults."""
    pod_level = pod["spec"].get("resources", {}).get("limits", {})
    return {**pod_level, **container.get("resources", {}).get("limits", {})}


def _service_link_variables(service: Service) -> dict[str, str]:
    """Return the Docker-link style variables of a Service, like `envvars.FromServices`."""
    address, ports = service["spec"].get("clusterIP", ""), service["spec"].get("ports") or []
    if address in ("", "None") or not ports:
        return {}
    name = name_of(service).upper().replace("-", "_")
    variables = {f"{name}_SERVICE_HOST": address, f"{name}_SERVICE_PORT": str(ports[0]["port"])}
    for port in ports:
        if port.get("name"):
            port_name = port["name"].upper().replace("-", "_")
            variables[f"{name}_SERVICE_PORT_{port_name}"] = str(port["port"])
        protocol = port.get("protocol", "TCP")
        prefix = f"{name}_PORT_{port['port']}_{protocol}"
        url = f"{protocol.lower()}://{Address(address, port['port'])}"
        variables.setdefault(f"{name}_PORT", url)
        variables |= {
            prefix: url,
            f"{prefix}_PROTO": protocol.lower(),
            f"{prefix}_PORT": str(port["port"]),
            f"{prefix}_ADDR": address,
        }
    return variables
