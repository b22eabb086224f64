"""Admission: all that completes, changes and checks a request before it is stored.

The built-in plugins complete new objects. Then come the webhooks and policies of users, which can
change the object, and at last those that check it. Without any of them a request costs nothing.

What this server writes by itself is reviewed like that of Kubernetes' controllers. It is not for
the kinds without which the cluster does not work: a webhook that is down could not come back. The
configurations of webhooks and policies are never reviewed, so that they can always be deleted.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Protocol

from decube.parts.orchestrator.model.kinds import kind_of
from decube.parts.orchestrator.registry.admission.nodes import check_node
from decube.parts.orchestrator.registry.admission.parts import (
    complete_part,
    request_about_part,
    use_part,
)
from decube.parts.orchestrator.registry.admission.plugins import admit
from decube.parts.orchestrator.registry.admission.pod_security import SECURED, check_pod_security
from decube.parts.orchestrator.registry.admission.policies.mutating import MutatingPolicies
from decube.parts.orchestrator.registry.admission.policies.validating import ValidatingPolicies
from decube.parts.orchestrator.registry.admission.reinvocation import Again
from decube.parts.orchestrator.registry.admission.storage import check_growth
from decube.parts.orchestrator.registry.admission.webhooks.dispatching import Webhooks
from decube.parts.orchestrator.registry.decoding import decode_request_object
from decube.parts.orchestrator.registry.options import WriteOptions
from decube.parts.orchestrator.registry.strategies.all import strategy_of

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.admission.requests import AdmissionRequest
    from decube.parts.orchestrator.registry.custom.rule_process import RuleProcess
    from decube.parts.orchestrator.registry.known import Listers

_CONFIGURATIONS: Final = "admissionregistration.k8s.io"
_CONFIGURING: Final = tuple(
    kind_of(f"{_CONFIGURATIONS}/v1", name)
    for name in (
        "MutatingWebhookConfiguration",
        "MutatingAdmissionPolicyBinding",
        "ValidatingWebhookConfiguration",
        "ValidatingAdmissionPolicyBinding",
    )
)
_ESSENTIAL: Final = frozenset(
    {
        "apiservices.apiregistration.k8s.io",
        "endpoints",
        "endpointslices.discovery.k8s.io",
        "events",
        "leases.coordination.k8s.io",
        "namespaces",
        "nodes",
        "priorityclasses.scheduling.k8s.io",
    }
)
_KEPT: Final = (
    "namespace",
    "uid",
    "resourceVersion",
    "generation",
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "managedFields",
)
"""What nothing but this server decides."""


class Changes(Protocol):
    """What can change the object of a request, and want to see it again."""

    async def change(self, request: AdmissionRequest, again: Again, *, is_first: bool) -> bool:
        """Change the object. Return whether that was necessary. Raises `Refused`."""
        ...


class Reviews:
    """Reviews requests with what the caches of this server have."""

    def __init__(self, known: Listers | None, process: RuleProcess) -> None:
        self._known = known
        self._webhooks = None if known is None else Webhooks(known, process, _completed)
        self._changes = None if known is None else MutatingPolicies(known, process, _completed)
        self._policies = None if known is None else ValidatingPolicies(known, process)

    async def change(self, request: AdmissionRequest) -> Object:
        """Return the object as it is to be stored, before its checks. Raises `Refused`."""
        item = request.item or {}
        if request.operation == "CREATE":
            await admit(request.kind, item, self._known)
        if self._webhooks is None or self._changes is None or not await self._is_seen(request):
            return item
        part = request_about_part(request)
        plugins: list[tuple[Changes, Again]] = [
            (self._changes, Again()),
            (self._webhooks, Again()),
        ]
        if any([await one.change(part, again, is_first=True) for one, again in plugins]):
            if request.item and request.operation == "CREATE":
                await admit(request.kind, request.item, self._known)
            for one, again in plugins:
                await one.change(part, again, is_first=False)
            use_part(request, part)
        return request.item or {}

    async def are_wanted(self, kind: ResourceKind) -> bool:
        """Return whether a webhook or a policy may look at objects that this server writes."""
        if self._known is None or kind.title in _ESSENTIAL:
            return False
        return await self._known.has_any(_CONFIGURING)

    async def check(self, request: AdmissionRequest) -> None:
        """Check a request that is valid otherwise. Raises `Refused`."""
        check_node(request)
        if request.client.check_grant is not None and request.item is not None:
            await request.client.check_grant(request.item, request.old)
        await check_growth(request, self._known)
        if request.kind.title in SECURED and self._known is not None:
            await check_pod_security(request, self._known)
        if self._webhooks is None or self._policies is None or not await self._is_seen(request):
            return
        part = request_about_part(request)
        await self._policies.check(part)
        await self._webhooks.check(part)

    async def _is_seen(self, request: AdmissionRequest) -> bool:
        """Return whether a webhook or a policy may look at a request."""
        if self._known is None or request.kind.group == _CONFIGURATIONS:
            return False
        if request.client.user is None and request.kind.title in _ESSENTIAL:
            return False
        return await self._known.has_any(_CONFIGURING)


def _completed(request: AdmissionRequest, patched: Object) -> Object:
    """Return an object that a webhook changed, with its defaults. Raises `Refused`."""
    if patched.get("kind", request.kind.kind) != request.kind.kind:
        return complete_part(patched)
    item = decode_request_object(request.kind, patched, WriteOptions(validation="Ignore"))
    before, metadata = (request.item or item)["metadata"], item["metadata"]
    for name in (*_KEPT, *(("name",) if request.operation == "UPDATE" else ())):
        if name in before:
            metadata[name] = before[name]
        else:
            metadata.pop(name, None)
    strategy_of(request.kind).set_defaults(item)
    return item
