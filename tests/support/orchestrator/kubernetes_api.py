"""Sends objects to a real kube-apiserver and to DeCube, and compares what both store or reject."""

from __future__ import annotations

import http.client
import json
import re
import ssl
from copy import deepcopy
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from tests.support.node import QuickEtcd, ServerProcess
from tests.support.tools import require
from tests.support.waiting import wait_until
from tools.ports import free_port

from decube.kit.net.ip_families import ip_family_of
from decube.kube.errors import StatusError
from decube.kube.kinds import built_in_kind
from decube.registry.options import WriteOptions
from decube.registry.patches.merge_patch import apply_merge_patch

if TYPE_CHECKING:
    from pathlib import Path

    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object
    from decube.registry.service import Registry

NAMESPACE: Final = "compared"
_TOKEN: Final = "of-the-administrator"  # noqa: S105 - of a server that ends with the test
_NOT_COMPARED: Final = ("uid", "creationTimestamp", "resourceVersion", "managedFields")
# The compared server is a bit older. It also shows objects in messages with the names of Go, and
# chooses other addresses.
_NEWER: Final = {
    r" characters$": " bytes",
    r"`configMapKeyRef` or `secretKeyRef`": "`configMapKeyRef`, `secretKeyRef` or `fileKeyRef`",
    r'"[0-9a-f.:]+"(?=: expected an IPv)': "CHOSEN",
    r"value: [{\[].*[}\]](?=: |$)": "value: OBJECT",
}
# What they add depends on other objects, or is removed by controllers, which do not run here.
_NOT_COMPARED_PLUGINS: Final = (
    "LimitRanger",
    "ResourceQuota",
    "StorageObjectInUseProtection",
    "TaintNodesByCondition",
)
_TIME: Final = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ")
_RANDOM: Final = re.compile(r"^(kube-api-access-|generated-)[a-z0-9]{5}$")


class Outcome(NamedTuple):
    """An HTTP status, and the object or `Status`."""

    code: int
    content: dict[str, Any]


class ValidationApiServer(ServerProcess):
    """A real kube-apiserver without RBAC and without admission that depends on other objects."""

    def __init__(
        self, directory: Path, port: int | None = None, service_network: str = "10.96.0.0/16"
    ) -> None:
        program = require("kube-apiserver")
        self._etcd, self._port = QuickEtcd(directory), port or free_port()
        (directory / "tokens").write_text(f"{_TOKEN},admin,admin,system:masters\n")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        self.connection = http.client.HTTPSConnection(
            "127.0.0.1", self._port, timeout=10, context=context
        )
        is_ipv6 = ":" in service_network.partition(",")[0]
        key = directory / "certificates" / "apiserver.key"
        command = [
            str(program),
            f"--etcd-servers=http://{self._etcd.etcd_address}",
            "--bind-address=127.0.0.1",
            f"--secure-port={self._port}",
            f"--cert-dir={key.parent}",
            f"--token-auth-file={directory / 'tokens'}",
            f"--service-cluster-ip-range={service_network}",
            # It must have the primary IP family. Nothing connects to it.
            f"--advertise-address={'2001:db8::1' if is_ipv6 else '192.0.2.1'}",
            "--service-account-issuer=https://kubernetes.default",
            f"--service-account-signing-key-file={key}",
            f"--service-account-key-file={key}",
            "--allow-privileged",
            f"--disable-admission-plugins={','.join(_NOT_COMPARED_PLUGINS)}",
        ]
        super().__init__(command, "", directory / "kube-apiserver.log")

    def wait_until_ready(self) -> None:
        """Wait until it is ready."""
        wait_until(lambda: self.call("GET", "/readyz").code == 200, "the API server is ready")

    def start(self) -> None:
        """Start etcd and the server."""
        self._etcd.ensure_started()
        super().start()

    def kill(self) -> None:
        """Kill both."""
        self.connection.close()
        with self._etcd:
            super().kill()

    def call(
        self, method: str, path: str, body: object = None, media: str = "application/json"
    ) -> Outcome:
        """Send a request. Without a response the code is 0."""
        headers = {"Authorization": f"Bearer {_TOKEN}", "Content-Type": media}
        connection = self.connection
        try:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            content = response.read()
        except OSError:
            connection.close()
            return Outcome(0, {})
        is_object = content.startswith(b"{")
        return Outcome(response.status, json.loads(content) if is_object else {})

    def create(self, kind: ResourceKind, item: Object) -> Outcome:
        """Create an object."""
        return self.call("POST", _path(kind), item)

    def change(self, kind: ResourceKind, name: str, patch: Object) -> Outcome:
        """Apply a merge patch."""
        part = patch.pop("subresource", "")
        path = f"{_path(kind)}/{name}{part and '/'}{part}"
        return self.call("PATCH", path, patch, "application/merge-patch+json")


class OurApi:
    """DeCube's objects, with the same methods."""

    def __init__(self, registry: Registry) -> None:
        self._registry = registry

    async def create(self, kind: ResourceKind, item: Object) -> Outcome:
        """Create an object."""
        item = deepcopy(item)
        if kind.is_namespaced:
            item.setdefault("metadata", {})["namespace"] = NAMESPACE
        try:
            return Outcome(201, await self._registry.create(kind, item, WriteOptions()))
        except StatusError as error:
            return Outcome(error.code, error.status())

    async def change(self, kind: ResourceKind, name: str, patch: Object) -> Outcome:
        """Apply a merge patch."""
        options = WriteOptions(subresource=patch.pop("subresource", ""))
        key = (NAMESPACE if kind.is_namespaced else "", name)
        try:
            found = await self._registry.update(
                kind, key, lambda item: apply_merge_patch(item, patch), options
            )
        except StatusError as error:
            return Outcome(error.code, error.status())
        return Outcome(200, found)


def _path(kind: ResourceKind) -> str:
    root = f"/apis/{kind.group}/{kind.version}" if kind.group else f"/api/{kind.version}"
    scope = f"/namespaces/{NAMESPACE}" if kind.is_namespaced else ""
    return f"{root}{scope}/{kind.resource}"


async def differences(
    real: ValidationApiServer, ours: OurApi, case: Object
) -> list[tuple[Any, Any]]:
    """Return where the servers differ: pairs of a real value and ours.

    A case is an object to be created. Its field `then` has merge patches that follow.
    """
    case = deepcopy(case)
    patches = case.pop("then", [])
    kind = built_in_kind(case["apiVersion"], case["kind"])
    found = [(real.create(kind, case), await ours.create(kind, case))]
    name = found[0][0].content.get("metadata", {}).get("name", "")
    found += [
        (real.change(kind, name, dict(patch)), await ours.change(kind, name, dict(patch)))
        for patch in patches
        if name
    ]
    compared = [(comparable(expected), comparable(actual)) for expected, actual in found]
    return [(expected, actual) for expected, actual in compared if expected != actual]


def comparable(response: Outcome) -> Any:  # noqa: ANN401 - any JSON
    """Return what must be equal: an object without ids and times, or the causes of an error."""
    content = response.content
    if content.get("kind") != "Status":
        metadata = content.get("metadata", {})
        kept = {key: value for key, value in metadata.items() if key not in _NOT_COMPARED}
        # Only newer releases set these fields.
        if content.get("kind") == "HorizontalPodAutoscaler":
            kept.pop("generation", None)
        if content.get("kind") == "CSIDriver":
            content["spec"].pop("preventPodSchedulingIfMissing", None)
        if content.get("kind") == "Service":
            content = {**content, "spec": _without_reserved(content["spec"])}
        return _without_chance({**content, "metadata": kept})
    errors = [
        (
            error.get("field", ""),
            error.get("reason", ""),
            _newer(error["message"].partition("\n")[0]),
        )
        for error in content.get("details", {}).get("causes", ())
    ]
    # Kubernetes reads maps in any order, and its message repeats the causes.
    text = sorted(set(errors)) or content["message"]
    return response.code, content["reason"], text


def _without_reserved(spec: Object) -> Object:
    """Return the spec of a Service without the addresses and ports that the server chose."""
    is_chosen = spec.get("clusterIP") != "None"
    names = ("clusterIP", "clusterIPs", "healthCheckNodePort") if is_chosen else ()
    kept = {key: value for key, value in spec.items() if key not in names}
    kept["families of clusterIPs"] = [ip_family_of(ip) for ip in spec.get("clusterIPs", ())]
    for port in kept.get("ports", ()):
        port.pop("nodePort", None)
    return kept


def _newer(message: str) -> str:
    """Return a message in the words of newer servers."""
    for pattern, text in _NEWER.items():
        message = re.sub(pattern, text, message)
    return message


def _without_chance(value: Any) -> Any:  # noqa: ANN401 - any JSON
    """Replace times and generated names."""
    if isinstance(value, dict):
        return {key: _without_chance(item) for key, item in value.items()}
    if isinstance(value, list):
        return [_without_chance(item) for item in value]
    if isinstance(value, str):
        return _RANDOM.sub(r"\1", _TIME.sub("TIME", value))
    return value
