"""Asks webhooks about requests.

Those that change objects are asked one after the other, then all that check them at once.

A webhook that changed an object can make an earlier one necessary again. So the changes have a
second round, with those that want it.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, NamedTuple

import structlog

from decube.kit.offload import offload
from decube.parts.orchestrator.model.errors import (
    StatusError,
    bad_request,
    forbidden,
    internal_error,
)
from decube.parts.orchestrator.model.kinds import (
    MUTATING_WEBHOOK_CONFIGURATIONS,
    VALIDATING_WEBHOOK_CONFIGURATIONS,
)
from decube.parts.orchestrator.registry.admission.attributes import object_in, request_in
from decube.parts.orchestrator.registry.admission.expressions import data_of, excluded_by
from decube.parts.orchestrator.registry.admission.matching import Match
from decube.parts.orchestrator.registry.admission.webhooks.admission_review import (
    Caller,
    WebhookDenial,
    read_patch,
)
from decube.parts.orchestrator.registry.patches.json_patch import apply_json_patch
from decube.parts.orchestrator.registry.webhooks.client import WebhookFailed
from decube.parts.orchestrator.registry.weights import weight_of

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.cache.listers import Listers

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.admission.attributes import AdmissionAttributes
    from decube.parts.orchestrator.registry.admission.reinvocation import Again
    from decube.parts.orchestrator.registry.admission.webhooks.admission_review import Response
    from decube.parts.orchestrator.registry.cache.listers import Listers
    from decube.parts.orchestrator.registry.cel.evaluator import CelEvaluator

    Complete = Callable[[AdmissionAttributes, Object], Object]

_HARMLESS: Final = ("None", "NoneOnDryRun")
_log = structlog.get_logger("decube.kubernetes")


class Webhooks:
    """The webhooks of a cluster. `complete` reads an object that one has changed."""

    def __init__(self, known: Listers, process: CelEvaluator, complete: Complete) -> None:
        self._known = known
        self._process = process
        self._complete = complete
        self._caller = Caller(known)
        self._mutating = Hooks(MUTATING_WEBHOOK_CONFIGURATIONS, known)
        self._validating = Hooks(VALIDATING_WEBHOOK_CONFIGURATIONS, known)

    async def change(self, request: AdmissionAttributes, again: Again, *, is_first: bool) -> bool:
        """Let webhooks change the object. Return whether one did. Raises `StatusError`."""
        if not is_first:
            again.return_to(request.item)
        is_changed = False
        for hook in await self._mutating.all():
            if not is_first and hook.place not in again.wanted:
                continue
            kind, seen = await self._seen_by(hook, request)
            if kind is None:
                continue
            response = await self._ask(hook, seen, kind, is_mutating=True)
            if response is not None and await self._patch(hook, request, seen, response):
                is_changed = True
                again.want_called()
            if hook.source.get("reinvocationPolicy") == "IfNeeded":
                again.called.add(hook.place)
        again.leave(request.item)
        return is_changed

    async def check(self, request: AdmissionAttributes) -> None:
        """Let webhooks check a request. Raises `StatusError`."""
        found = [
            (hook, *await self._seen_by(hook, request)) for hook in await self._validating.all()
        ]
        calls = [
            self._ask(hook, seen, kind, is_mutating=False) for hook, kind, seen in found if kind
        ]
        for answer in await asyncio.gather(*calls, return_exceptions=True):
            if isinstance(answer, BaseException):
                raise answer

    async def _seen_by(
        self, hook: Hook, request: AdmissionAttributes
    ) -> tuple[ResourceKind | None, AdmissionAttributes]:
        """Return the version in which a webhook gets a request, None if it does not get it.

        The request has its objects in that version.
        """
        kind = await hook.match.kind_for(request, self._known)
        if kind is None:
            return None, request
        seen = await request_in(request, kind, self._known.converter)
        conditions = hook.source.get("matchConditions")
        if not conditions:
            return kind, seen
        is_excluded, error = await excluded_by(self._process, conditions, data_of(seen, kind))
        if error and not hook.is_optional:
            raise forbidden(request.kind, request.name, error)
        return None if error or is_excluded else kind, seen

    async def _ask(
        self, hook: Hook, request: AdmissionAttributes, kind: ResourceKind, *, is_mutating: bool
    ) -> Response | None:
        """Return the answer of a webhook, None if it failed and may. Raises `StatusError`."""
        if request.client.is_dry_run and hook.source.get("sideEffects") not in _HARMLESS:
            raise bad_request(f'admission webhook "{hook.name}" does not support dry run')
        try:
            response = await self._caller.call(hook.source, request, kind, is_mutating=is_mutating)
            read_patch(response)
        except WebhookFailed as error:
            if not hook.is_optional:
                raise internal_error(f'failed calling webhook "{hook.name}": {error}') from error
            _log.warning("a webhook failed", webhook=hook.name, error=str(error))
            return None
        request.client.warnings += response.warnings or ()
        if response.audit_annotations:
            _log.info(
                "a webhook annotated a request",
                webhook=hook.name,
                object=f"{request.kind.resource}/{request.name}",
                annotations=response.audit_annotations,
            )
        if not response.allowed:
            raise WebhookDenial(hook.name, response.status or {})
        return response

    async def _patch(
        self,
        hook: Hook,
        request: AdmissionAttributes,
        seen: AdmissionAttributes,
        response: Response,
    ) -> bool:
        """Apply a patch to the object that a webhook has seen. Return whether that changes it.

        Raises `StatusError`.
        """
        operations = read_patch(response)
        if not operations:
            return False
        if seen.item is None:
            text = "attempted to modify the object, which is not supported for this operation"
            raise internal_error(f'admission webhook "{hook.name}" {text}')
        try:
            weight = await weight_of(request.kind, seen.item) + len(operations)
            patched = await offload(weight, apply_json_patch, seen.item, operations)
            patched = await object_in(patched, request.kind, self._known.converter)
            item = await offload(weight, self._complete, request, patched)
        except StatusError as error:
            raise internal_error(error.message) from error
        is_changed = item != request.item
        request.item = item
        return is_changed


# MERGED The webhooks of all configurations, prepared for matching.

_VERSION: Final = "admissionregistration.k8s.io/v1"


class Hook(NamedTuple):
    """One webhook. `place` identifies it: its configuration and its number there."""

    place: tuple[str, int]
    source: Object
    match: Match

    @property
    def name(self) -> str:
        """Its name, as in messages."""
        return str(self.source["name"])

    @property
    def is_optional(self) -> bool:
        """Whether a request continues if the webhook fails."""
        return self.source.get("failurePolicy") == "Ignore"


class Hooks:
    """The webhooks of the configurations of one kind, in the order in which they are called."""

    def __init__(self, kind: ResourceKind, known: Listers) -> None:
        self._kind = kind
        self._known = known
        self._seen: list[Object] = []
        self._hooks: tuple[Hook, ...] = ()

    async def all(self) -> tuple[Hook, ...]:
        """Return all webhooks. They are prepared again only after a change."""
        found = await self._known.all(self._kind)
        if found is not self._seen:
            self._hooks = tuple(
                Hook(
                    (configuration["metadata"]["name"], number),
                    source,
                    Match(source.get("rules") or (), source),
                )
                for configuration in found
                for number, source in enumerate(configuration.get("webhooks") or ())
            )
            self._seen = found
        return self._hooks
