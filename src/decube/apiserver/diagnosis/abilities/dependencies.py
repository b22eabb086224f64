"""Finds the Services that a pod's variables and arguments name, and whether it reaches them.

Values of Secrets are never examined, so a pod can depend on more than is found here.
"""

from __future__ import annotations

import re
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.apiserver.diagnosis.abilities.backends import is_served_by, targets_of
from decube.apiserver.diagnosis.abilities.losses import Loss
from decube.apiserver.diagnosis.abilities.network import find_blocked_connection
from decube.apiserver.diagnosis.findings import DiagnosedObjectRef, Finding
from decube.kube import kinds, pods
from decube.kube.docker.compose_networks import has_names
from decube.kube.metadata import namespace_of

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.apiserver.diagnosis.abilities.workloads import Workloads
    from decube.apiserver.diagnosis.view import UserScopedLister
    from decube.kube import api

ADDRESSES_MAX: Final = 200
_TEXT_LENGTH_MAX: Final = 16_384
_ADDRESS: Final = re.compile(r"(?<![\w.-])([a-z][a-z0-9.-]*)(?::(\d{1,5}))?(?![\w.-]|://)")
_URL: Final = re.compile(r"\b([a-z][a-z0-9+]{0,20})://(?:[^/@\s]{0,200}@)?([a-z][a-z0-9.-]*)")
_SCHEMES_WITH_HOSTS: Final = (
    *("amqp", "grpc", "http", "ldap", "mariadb", "memcache", "mongodb", "mqtt", "mysql", "nats"),
    *("postgres", "redis", "smtp", "tcp", "udp", "ws"),
)
_HOST_VARIABLE: Final = re.compile(r"(?i)(?:_|^PG)(?:HOST|ADDR|ADDRESS)$")
_OWN_ADDRESS_VARIABLE: Final = re.compile(r"(?i)VIRTUAL|BIND|LISTEN|ALLOWED|V_?HOST")


class Dependency(NamedTuple):
    """A word of a pod's settings that may be a Service, with its port or 0."""

    service: DiagnosedObjectRef
    port: int
    is_host: bool
    """Whether it stands where only the name of a host can."""
    is_qualified: bool
    """Whether it has `.svc`, and so can be nothing but a Service."""


class Dependencies:
    """The Services that each workload names."""

    def __init__(self, view: UserScopedLister, workloads: Workloads) -> None:
        self._view, self._workloads = view, workloads
        self._named = {
            subject: set(list_dependencies(view, workload.pod))
            for subject, workload in workloads.items()
        }
        self.clients: dict[DiagnosedObjectRef, dict[DiagnosedObjectRef, None]] = {}
        """By Service, as ordered sets."""
        for subject, named in self._named.items():
            for dependency in named:
                self.clients.setdefault(dependency.service, {})[subject] = None
        self.with_hidden_settings: dict[str, list[DiagnosedObjectRef]] = {}
        """By namespace, the workloads with variables from Secrets, as all of Compose's are."""
        for subject, workload in workloads.items():
            if _has_secret_variables(workload.pod):
                self.with_hidden_settings.setdefault(subject.namespace, []).append(subject)

    def lost_in(self, after: Dependencies) -> Iterator[Loss]:
        """Yield a loss for each running workload that gets an address which it cannot reach."""
        for subject, named in after._named.items():
            if subject not in self._named or not self._workloads[subject].is_running:
                continue
            for new in sorted(named - self._named[subject], key=str):
                pod = after._workloads[subject].pod
                if new.is_host and (cause := find_obstacle(after._view, pod, new)):
                    message = f"is told to use the Service {new.service.name}, and cannot reach it"
                    yield Loss(Finding(subject, cause.reason, message, cause=cause))


def list_dependencies(view: UserScopedLister, pod: api.Pod) -> Iterator[Dependency]:
    """Yield what may be a Service that the user may read."""
    text, hosts = "", set[str]()
    for variable, value in _settings_of(view, pod):  # A pod can name a ConfigMap many times.
        if _HOST_VARIABLE.search(variable) and not _OWN_ADDRESS_VARIABLE.search(variable):
            hosts.add(value.partition(":")[0])
        if len(text := f"{text} {value}"[:_TEXT_LENGTH_MAX]) == _TEXT_LENGTH_MAX:
            break
    urls = _URL.findall(text)
    hosts.update(host for scheme, host in urls if scheme.startswith(_SCHEMES_WITH_HOSTS))
    hosts -= _own_names(pod)
    for host, port in islice(dict.fromkeys(_ADDRESS.findall(text)), ADDRESSES_MAX):
        has_svc = host.endswith(".svc") or ".svc." in host
        labels = host.rpartition(".svc")[0].split(".")[-2:] if has_svc else host.split(".")
        namespace = labels[1] if labels[1:] else namespace_of(pod)
        if labels[2:] or not namespace or not view.may_read(kinds.SERVICES, namespace, ""):
            continue
        is_qualified = has_svc and bool(labels[1:])
        # `example.com` is no Service of the namespace `com`.
        is_local = not labels[1:] or bool(view.list_if_allowed(kinds.SERVICES, namespace))
        target = DiagnosedObjectRef(kinds.SERVICES, namespace, labels[0])
        is_host = is_qualified or (host in hosts and is_local)
        yield Dependency(target, int(port or 0), is_host, is_qualified)


def find_obstacle(view: UserScopedLister, pod: api.Pod, named: Dependency) -> Finding | None:
    """Return why a pod cannot reach the port of a Service, or without a port any of its ports."""
    if (service := view.get(*named.service)) is None:
        # The names of a Compose service include aliases, which have no Service of their own.
        if not named.is_qualified and (not named.is_host or has_names(pod)):
            return None
        return view.diagnose_missing_object(named.service, "create it, or correct the address")
    spec, number = service["spec"], named.port
    numbers = [port["port"] for port in spec.get("ports", ())]
    has_all_ports = spec.get("clusterIP", "None") == "None" or has_names(pod)
    if number and number not in numbers and not has_all_ports:
        message = f"has no port {number}, only {', '.join(map(str, numbers))}"
        step = "correct the port in the pod's settings"
        return Finding(named.service, "NoSuchPort", message, step)
    namespaces = namespace_of(pod), named.service.namespace
    has_policies = any(view.list_if_allowed(kinds.NETWORK_POLICIES, name) for name in namespaces)
    if is_served_by(service, pod) or not has_policies:
        return None
    causes = [
        find_blocked_connection(view, pod, port)
        for exposed, port in targets_of(view, service)
        if number in (0, exposed)
    ]
    return causes[0] if causes and all(causes) else None


def _own_names(pod: api.Pod) -> set[str]:
    aliases = pod["spec"].get("hostAliases") or ()
    names = (name for alias in aliases for name in alias.get("hostnames") or ())
    return {"localhost", pod["spec"].get("hostname", ""), *names}


def _has_secret_variables(pod: api.Pod) -> bool:
    return any(
        any(source.get("secretRef") for source in container.get("envFrom", ()))
        or any(
            (item.get("valueFrom") or {}).get("secretKeyRef") for item in container.get("env", ())
        )
        for container in pods.init_and_regular_containers(pod["spec"])
    )


def _settings_of(view: UserScopedLister, pod: api.Pod) -> Iterator[tuple[str, str]]:
    """Yield the names and values of a pod's variables, and its arguments without a name."""
    for container in pods.init_and_regular_containers(pod["spec"]):
        for word in (*container.get("command", ()), *container.get("args", ())):
            yield "", word
        for source in container.get("envFrom", ()):
            yield from _values_in(view, pod, source.get("configMapRef") or {}).items()
        for variable in container.get("env", ()):
            reference: Any = (variable.get("valueFrom") or {}).get("configMapKeyRef") or {}
            referred = _values_in(view, pod, reference).get(reference.get("key", ""), "")
            yield variable["name"], variable.get("value") or referred


def _values_in(
    view: UserScopedLister, pod: api.Pod, reference: Mapping[str, Any]
) -> dict[str, str]:
    target = DiagnosedObjectRef(kinds.CONFIG_MAPS, namespace_of(pod), reference.get("name", ""))
    return view.memoize(_short_values, target) if target.name and view.may_read(*target) else {}


def _short_values(view: UserScopedLister, target: DiagnosedObjectRef) -> dict[str, str]:
    data = (view.get(*target) or {}).get("data") or {}
    return {key: value for key, value in data.items() if len(value) < _TEXT_LENGTH_MAX // 16}
