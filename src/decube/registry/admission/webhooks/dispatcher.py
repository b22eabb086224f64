"""The MutatingAdmissionWebhook and ValidatingAdmissionWebhook admission plugins.

Mutating webhooks are called in order, and those with `reinvocationPolicy: IfNeeded` once more if a
later one changed the object. Validating webhooks are called concurrently.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, NamedTuple, cast

import msgspec
import structlog

from decube.kit.offload import offload
from decube.kube.errors import StatusError, bad_request, forbidden, internal_error
from decube.kube.kinds import MUTATING_WEBHOOK_CONFIGURATIONS, VALIDATING_WEBHOOK_CONFIGURATIONS
from decube.kube.metadata import name_of
from decube.registry.admission.attributes import (
    Defaulter,
    convert_attributes_to_version,
    convert_object_to_request_version,
)
from decube.registry.admission.matching import (
    RequestMatcher,
    index_webhooks_or_policies_by_resource,
)
from decube.registry.admission.webhooks.admission_review import (
    AdmissionResponse,
    AdmissionReviewClient,
    WebhookDenial,
    parse_patch,
)
from decube.registry.cpu_cost import estimate_validation_cpu_cost
from decube.registry.patches.json_patch import apply_json_patch
from decube.registry.webhooks.client import WebhookFailed

if TYPE_CHECKING:
    from decube.access.guard import Guard
    from decube.kube.api import (
        MutatingWebhook,
        MutatingWebhookConfiguration,
        ValidatingWebhook,
        ValidatingWebhookConfiguration,
    )
    from decube.kube.kinds import ResourceKind
    from decube.registry.admission.attributes import AdmissionAttributes
    from decube.registry.admission.expressions.evaluator import ExpressionEvaluator
    from decube.registry.admission.reinvocation import ReinvocationContext
    from decube.registry.cache.listers import ObjectLister

_DRY_RUN_SAFE: Final = ("None", "NoneOnDryRun")
_log = structlog.get_logger("decube.kubernetes")


class WebhookDispatcher:
    """Calls the admission webhooks that match a request."""

    def __init__(self, listers: ObjectLister, guard: Guard, defaulter: Defaulter) -> None:
        self._listers = listers
        self._defaulter = defaulter
        self._client = AdmissionReviewClient(listers)
        self._mutating = _WebhookLister(MUTATING_WEBHOOK_CONFIGURATIONS, listers, guard)
        self._validating = _WebhookLister(VALIDATING_WEBHOOK_CONFIGURATIONS, listers, guard)

    async def mutate(
        self,
        attributes: AdmissionAttributes,
        reinvocation: ReinvocationContext,
        *,
        is_first_pass: bool,
    ) -> bool:
        """Call the mutating webhooks. Return whether the object changed. Raises `StatusError`."""
        if not is_first_pass:
            reinvocation.schedule_reinvocation_if_changed(attributes.new)
        is_changed = False
        for webhook in await self._mutating.list_webhooks(attributes.kind):
            if not is_first_pass and webhook.key not in reinvocation.to_reinvoke:
                continue
            kind, converted = await self._match_and_convert_request(webhook, attributes)
            if kind is None:
                continue
            response = await self._call_webhook_and_raise_if_denied(
                webhook, converted, kind, is_mutating=True
            )
            if response is not None and await self._apply_webhook_patch(
                webhook, attributes, converted, response
            ):
                is_changed = True
                reinvocation.schedule_reinvocation()
            if cast("MutatingWebhook", webhook.source).get("reinvocationPolicy") == "IfNeeded":
                reinvocation.invoked.add(webhook.key)
        reinvocation.set_last_invocation_output(attributes.new)
        return is_changed

    async def validate(self, attributes: AdmissionAttributes) -> None:
        """Call the validating webhooks. Raises the first denial as a `StatusError`."""
        matches = [
            (webhook, *await self._match_and_convert_request(webhook, attributes))
            for webhook in await self._validating.list_webhooks(attributes.kind)
        ]
        calls = [
            self._call_webhook_and_raise_if_denied(webhook, converted, kind, is_mutating=False)
            for webhook, kind, converted in matches
            if kind
        ]
        for outcome in await asyncio.gather(*calls, return_exceptions=True):
            if isinstance(outcome, BaseException):
                raise outcome

    async def _match_and_convert_request(
        self, webhook: _WebhookWithMatcher, attributes: AdmissionAttributes
    ) -> tuple[ResourceKind | None, AdmissionAttributes]:
        """Return the API version in which a webhook matches a request, and the converted request.

        The version is None if the webhook does not match.
        """
        kind = await webhook.matcher.find_matching_api_version(attributes, self._listers)
        if kind is None:
            return None, attributes
        converted = await convert_attributes_to_version(attributes, kind, self._listers)
        if webhook.expressions is None:
            return kind, converted
        is_match, error = await webhook.expressions.evaluate_match_conditions(
            webhook.source["matchConditions"],
            webhook.expressions.cel_variables_for_request(converted, kind),
        )
        if error and not webhook.fails_open:
            raise forbidden(attributes.kind, attributes.name, error)
        return kind if is_match else None, converted

    async def _call_webhook_and_raise_if_denied(
        self,
        webhook: _WebhookWithMatcher,
        attributes: AdmissionAttributes,
        kind: ResourceKind,
        *,
        is_mutating: bool,
    ) -> AdmissionResponse | None:
        """Return a webhook's response, or None for an ignored failure. Raises `StatusError`."""
        if (may_call := self._listers.may_call_webhook) is not None:
            is_safe = webhook.source.get("sideEffects") in _DRY_RUN_SAFE
            configurations = self._mutating if is_mutating else self._validating
            if not may_call(configurations.kind, webhook.key[0], is_safe):
                return None
            options = msgspec.structs.replace(attributes.options, is_dry_run=True)
            attributes = msgspec.structs.replace(attributes, options=options)
        if attributes.options.is_dry_run and webhook.source.get("sideEffects") not in _DRY_RUN_SAFE:
            raise bad_request(f'admission webhook "{webhook.name}" does not support dry run')
        try:
            response = await self._client.call_webhook(
                webhook.source, attributes, kind, is_mutating=is_mutating
            )
            if response.allowed:  # `failurePolicy: Ignore` must not drop a denial.
                parse_patch(response)
        except WebhookFailed as error:
            if not webhook.fails_open:
                raise internal_error(f'failed calling webhook "{webhook.name}": {error}') from error
            _log.warning("a webhook failed", webhook=webhook.name, error=str(error))
            return None
        attributes.options.warnings += filter(None, response.warnings or ())
        if response.audit_annotations:
            _log.info(
                "a webhook annotated a request",
                webhook=webhook.name,
                object=f"{attributes.kind.resource}/{attributes.name}",
                annotations=response.audit_annotations,
            )
        if not response.allowed:
            raise WebhookDenial(webhook.name, response.status or {})
        return response

    async def _apply_webhook_patch(
        self,
        webhook: _WebhookWithMatcher,
        attributes: AdmissionAttributes,
        converted: AdmissionAttributes,
        response: AdmissionResponse,
    ) -> bool:
        """Apply a webhook's patch. Return whether the object changed. Raises `StatusError`."""
        operations = parse_patch(response)
        if not operations:
            return False
        if converted.new is None:
            message = "attempted to modify the object, which is not supported for this operation"
            raise internal_error(f'admission webhook "{webhook.name}" {message}')
        try:
            weight = await estimate_validation_cpu_cost(attributes.kind, converted.new) + len(
                operations
            )
            patched = await offload(weight, apply_json_patch, converted.new, operations)
            if not isinstance(patched, dict):
                raise bad_request(f'the patch of admission webhook "{webhook.name}" left no object')
            patched = await convert_object_to_request_version(patched, attributes, self._listers)
            mutated = await offload(weight, self._defaulter, attributes, patched)
        except StatusError as error:
            raise internal_error(error.message) from error
        is_changed = mutated != attributes.new
        attributes.new = mutated
        return is_changed


class _WebhookWithMatcher(NamedTuple):
    """An admission webhook with its match rules.

    `key` is the name of its webhook configuration, and its index in that configuration.
    """

    key: tuple[str, int]
    source: MutatingWebhook | ValidatingWebhook
    matcher: RequestMatcher
    expressions: ExpressionEvaluator | None
    """Set if it has `matchConditions`."""

    @property
    def name(self) -> str:
        """The name of the webhook."""
        return self.source["name"]

    @property
    def fails_open(self) -> bool:
        """Whether a failed call is ignored: `failurePolicy: Ignore`."""
        return self.source.get("failurePolicy") == "Ignore"


class _WebhookLister:
    """Lists the mutating or the validating webhooks, in the order in which they are called."""

    def __init__(
        self,
        kind: ResourceKind[MutatingWebhookConfiguration | ValidatingWebhookConfiguration],
        listers: ObjectLister,
        guard: Guard,
    ) -> None:
        self._guard = guard
        self.kind = kind
        self._listers = listers
        self._configurations: list[
            MutatingWebhookConfiguration | ValidatingWebhookConfiguration
        ] = []
        self._by_key: dict[tuple[str, int], _WebhookWithMatcher] = {}
        self._webhooks_of = index_webhooks_or_policies_by_resource(self._by_key.values())

    async def list_webhooks(self, kind: ResourceKind) -> list[_WebhookWithMatcher]:
        """Return the webhooks with a rule for a kind, cached until a configuration changes."""
        configurations = await self._listers.list_objects(self.kind)
        if configurations is not self._configurations:
            webhooks = [
                self._new_webhook((name_of(configuration), index), source)
                for configuration in configurations
                for index, source in enumerate(configuration.get("webhooks") or ())
            ]
            self._by_key = {webhook.key: webhook for webhook in webhooks}
            self._webhooks_of = index_webhooks_or_policies_by_resource(webhooks)
            self._configurations = configurations
        return self._webhooks_of(kind.group, kind.resource)

    def _new_webhook(
        self, key: tuple[str, int], source: MutatingWebhook | ValidatingWebhook
    ) -> _WebhookWithMatcher:
        """Return a webhook with its matcher. Unchanged conditions keep their compiled CEL."""
        conditions, old = source.get("matchConditions"), self._by_key.get(key)
        if old and (old.name, old.source.get("matchConditions")) == (source["name"], conditions):
            evaluator = old.expressions
        else:
            evaluator = self._new_match_condition_evaluator(source["name"]) if conditions else None
        matcher = RequestMatcher(source.get("rules") or (), source)
        return _WebhookWithMatcher(key, source, matcher, evaluator)

    def _new_match_condition_evaluator(self, name: str) -> ExpressionEvaluator:
        from decube.registry.admission.expressions.evaluator import ExpressionEvaluator  # noqa: PLC0415 - only conditions need CEL

        return ExpressionEvaluator(name, self._guard)
