"""Sends manifests to both servers, in the ways in which kubectl, Helm and Flux do.

An object is created as a dry run, applied, and applied again. A custom resource is also read as a
table. A CRD, which is slow to validate, is applied once and read when it is established. The
responses have the stored objects with their defaults and managed fields.
"""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final
from urllib.parse import quote

from tests.support.orchestrator.api_servers import Request
from tests.support.orchestrator.comparison import is_known_difference

from decube.kit.clock import SystemClock

if TYPE_CHECKING:
    from collections.abc import Sequence

    from tests.support.orchestrator.api_servers import RawResponse
    from tests.support.orchestrator.comparison import ApiComparison

    from decube.kube.metadata import Object
    from tools.addons.manifests import Manifest

_OPTIONS: Final = "fieldManager=kubectl&fieldValidation=Strict"
_APPLY: Final = "application/apply-patch+yaml"
_TABLE: Final = "application/json;as=Table;v=v1;g=meta.k8s.io"
_DEFINITION: Final = "CustomResourceDefinition"
_KINDS_THAT_NEED_PODS: Final = (
    "APIService",
    "MutatingWebhookConfiguration",
    "ValidatingWebhookConfiguration",
)
"""Only applied as dry runs: stored, they would make later requests fail."""
_VERSIONS_OFF_BY_DEFAULT: Final = (
    "admissionregistration.k8s.io/v1beta1",
    "certificates.k8s.io/v1beta1",
)
"""The real server has them only for features that are stable in a later release."""
_POLICY_DELAY_S: Final = 2.0
"""kube-apiserver loads policies once in a second, and does not show when it has."""
_POLL_INTERVAL_S: Final = 0.05
_POLLS_MAX: Final = 1200
_SETTLING_POLL_INTERVAL_S: Final = 1.0
_SETTLING_POLLS_MAX: Final = 10


@dataclass
class Outcome:
    """What became of some manifests. Objects count as DeCube has responded."""

    accepted: int = 0
    rejected: list[str] = field(default_factory=list)
    unserved: list[str] = field(default_factory=list)
    """Objects whose kinds the real server does not have."""
    differences: list[str] = field(default_factory=list)


class Installer:
    """Applies manifests to the servers of a comparison, and creates the namespaces they need."""

    def __init__(self, comparison: ApiComparison) -> None:
        self._comparison = comparison
        self._clock = SystemClock()
        self._namespaces: set[str] = set()
        self._custom_groups: set[str] = set()
        self._resources: dict[tuple[str, str], Object] = {}

    async def apply(self, manifests: Sequence[Manifest]) -> Outcome:
        """Apply manifests in their order."""
        outcome = Outcome()
        for manifest in manifests:
            if (collection := await self._ensure_collection(manifest.obj)) is None:
                outcome.unserved.append(f"{manifest}: the real server does not have this kind")
                continue
            response = await self._compare_requests(manifest, collection)
            if _is_success(response):
                outcome.accepted += 1
            else:
                outcome.rejected.append(f"{manifest}: {json.loads(response.content)['message']}")
            outcome.differences += [
                f"{manifest}: {label}: {line}"
                for label, lines in self._comparison.differences.items()
                for line in lines
                if not is_known_difference(f"{manifest.obj['kind']}: {label}: {line}")
            ]
            self._comparison.differences.clear()
        return outcome

    async def _compare_requests(self, manifest: Manifest, collection: str) -> RawResponse:
        """Send all requests for an object, and return DeCube's response to the deciding one."""
        compare, obj = self._comparison.compare, manifest.obj
        if "name" not in obj["metadata"]:
            # The comparison masks the random part after this prefix.
            obj = {**obj, "metadata": {**obj["metadata"], "generateName": "generated-"}}
            return await compare("generate", Request("POST", f"{collection}?{_OPTIONS}", obj))
        if obj["kind"] != _DEFINITION:
            await compare("dry run", Request("POST", f"{collection}?{_OPTIONS}&dryRun=All", obj))
        path = f"{collection}/{quote(manifest.name, safe='')}"
        dry_run = "&dryRun=All" if obj["kind"] in _KINDS_THAT_NEED_PODS else ""
        request = Request("PATCH", f"{path}?{_OPTIONS}&force=true{dry_run}", obj, _APPLY)
        response = await compare("apply", request)
        if dry_run or not _is_success(response) or self._comparison.differences.get("apply"):
            return response
        if obj["kind"] == _DEFINITION:
            await self._wait_until_served(obj["spec"])
            await self._compare_settled(Request("GET", path))
            return response
        if obj["kind"].endswith("AdmissionPolicyBinding"):
            await self._clock.sleep(_POLICY_DELAY_S)
        await compare("apply again", request)
        if obj["apiVersion"].partition("/")[0] in self._custom_groups:
            await compare("table", Request("GET", path, accept=_TABLE))
        return response

    async def _compare_settled(self, request: Request) -> None:
        """Compare an object whose status controllers may still be writing."""
        for _ in range(_SETTLING_POLLS_MAX):
            self._comparison.differences.pop("get", None)
            await self._comparison.compare("get", request)
            if "get" not in self._comparison.differences:
                return
            await self._clock.sleep(_SETTLING_POLL_INTERVAL_S)

    async def _wait_until_served(self, definition: Object) -> None:
        """Wait until both servers have the last version of a CRD in discovery."""
        self._custom_groups.add(group := definition["group"])
        served = [version["name"] for version in definition["versions"] if version["served"]]
        plural = json.dumps(definition["names"]["plural"]).encode()
        for _ in range(_POLLS_MAX if served else 0):
            responses = await self._comparison.send(Request("GET", f"/apis/{group}/{served[-1]}"))
            if all(plural in response.content for response in responses):
                return
            await self._clock.sleep(_POLL_INTERVAL_S)

    async def _ensure_collection(self, obj: Object) -> str | None:
        """Return the path at which an object is created, or None if its kind is not served."""
        version = obj["apiVersion"]
        root = f"/{'apis' if '/' in version else 'api'}/{quote(version)}"
        if (version, obj["kind"]) not in self._resources:
            response = self._comparison.real.exchange(Request("GET", root))
            resources = json.loads(response.content)["resources"] if _is_success(response) else ()
            self._resources |= {
                (version, resource["kind"]): resource
                for resource in resources
                if "/" not in resource["name"]
            }
        resource = self._resources.get((version, obj["kind"]))
        if resource is None or version in _VERSIONS_OFF_BY_DEFAULT:
            return None
        if not resource["namespaced"]:
            return f"{root}/{resource['name']}"
        namespace = quote(str(obj["metadata"].get("namespace") or "default"), safe="")
        if namespace not in self._namespaces:
            self._namespaces.add(namespace)
            for path, name in (("", namespace), (f"/{namespace}/serviceaccounts", "default")):
                created = {"metadata": {"name": name}}
                await self._comparison.send(Request("POST", f"/api/v1/namespaces{path}", created))
        return f"{root}/namespaces/{namespace}/{resource['name']}"


def _is_success(response: RawResponse) -> bool:
    return response.status in (200, 201)
