"""Plans: the creates, updates and deletes that a controller asks for, and the code that runs them.

A step is one API write, and is safe to repeat. NotFound, Conflict and AlreadyExists only mean that
the cache was stale, and the next reconciliation plans again. Any other API error is a rejection,
and becomes the step's `on_failure` event.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from functools import partial
from typing import Any, Final, cast

import msgspec

from decube.kit.errors import Denied
from decube.kube.errors import StatusError
from decube.kube.kinds import ResourceKind, built_in_kind
from decube.kube.metadata import (
    CONTROLLER_FIELD_MANAGER,
    AnyObject,
    Object,
    ObjectKey,
    key_of,
    metadata_of,
    name_of,
    namespace_of,
    uid_of,
    without_finalizer,
)
from decube.kube.schema.json_values import deep_copy
from decube.registry.admission.webhooks.admission_review import WebhookDenial
from decube.registry.batches import create_replicas_from_template
from decube.registry.options import DeleteOptions, WriteOptions
from decube.registry.service import Registry

FIELD_MANAGER: Final = CONTROLLER_FIELD_MANAGER
"""The name of the controllers in `managedFields`."""
_CONCURRENT_STEPS_MAX: Final = 32
_SUCCESS_EVENTS_MAX: Final = 25
"""The limit for one plan, so that scaling to thousands of pods does not flood the events."""
_STALE_CACHE_REASONS: Final = frozenset({"NotFound", "Conflict"})

type Precondition = Callable[[Registry], Awaitable[bool]]
"""A live check just before an update, for decisions that must not rely on a stale cache."""


class EventToRecord(msgspec.Struct, frozen=True):
    """An Event to record, by default about the reconciled object.

    In the Event of an API write, `{name}` stands for the name of the written object, which may be
    generated, `{kind}` for its kind in lower case, and `{error}` for the API error.
    """

    reason: str
    message: str
    is_warning: bool = False
    involved_object: AnyObject | None = None

    @property
    def identity(self) -> tuple[str, str, str]:
        """What stays the same while a state lasts, even if the involved object changes."""
        uid = uid_of(self.involved_object) if self.involved_object else ""
        return self.reason, self.message, uid


def warning_event(reason: str, message: str) -> EventToRecord:
    """Return a Kubernetes Event of the type `Warning`, for a controller to record."""
    return EventToRecord(reason, message, is_warning=True)


class CreateStep[AnyObjectT: AnyObject](msgspec.Struct, frozen=True):
    """A planned API write that creates an object, or several `copies` with `generateName`.

    It is skipped unless the same reconciliation created or deleted all objects in `depends_on`.
    """

    kind: ResourceKind[AnyObjectT]
    obj: AnyObjectT
    copies: int = 1
    depends_on: frozenset[str] = frozenset()
    on_success: EventToRecord | None = None
    on_failure: EventToRecord = warning_event("FailedCreate", "Error creating: {error}")


class UpdateStep[AnyObjectT: AnyObject](msgspec.Struct, frozen=True):
    """A planned API write that updates an object or a subresource, and retries on conflicts.

    `mutate` gets the stored object and returns the updated object. The stored object can be newer
    than the controller's cached copy, so `mutate` must recheck its preconditions. An update that
    `reports_other_writes` is sent last, and only if none of the plan's other writes failed. One
    that `is_cleanup` changes only owners or finalizers, and converts no custom resource.
    """

    kind: ResourceKind[AnyObjectT]
    namespace: str
    name: str
    mutate: Callable[[AnyObjectT], AnyObjectT]
    subresource: str = ""
    precondition: Precondition | None = None
    reports_other_writes: bool = False
    is_cleanup: bool = False
    on_success: EventToRecord | None = None
    on_failure: EventToRecord = warning_event(
        "FailedUpdate", "Error updating {kind} {name}: {error}"
    )


class DeleteStep(msgspec.Struct, frozen=True):
    """A planned API delete, with `uid` and `revision` (`resourceVersion`) as preconditions.

    A `revision` of 0 is not checked. `uid` is empty when the object to delete is corrupt. The
    updates in `after` are sent first, and the delete fails with them. `is_cleanup` means that the
    object is deleted because its owner, namespace or CRD was. With `is_admitted`, webhooks and
    policies do not see the delete.
    """

    kind: ResourceKind
    namespace: str
    name: str
    uid: str
    propagation_policy: str = "Background"
    revision: int = 0
    after: Sequence[UpdateStep[Any]] = ()
    grace_period_s: int | None = None
    is_cleanup: bool = False
    is_admitted: bool = False
    on_success: EventToRecord | None = None
    on_failure: EventToRecord = warning_event("FailedDelete", "Error deleting: {error}")


type Step = CreateStep[Any] | UpdateStep[Any] | DeleteStep


class ReconcilePlan(msgspec.Struct):
    """The result of a reconciliation: API writes (steps), an optional requeue delay, and Events.

    `events` describe a state, such as a claim that waits for a volume. They are recorded only when
    they differ from those of the object's previous reconciliation. `debounce_s` batches watch
    events for longer than the controller usually does. `replan` is for writes that need a lock: a
    context manager that holds the lock and yields the writes to send instead of `steps`.
    `is_irreversible` marks other writes that need current caches, as every delete does.
    """

    steps: list[Step] = msgspec.field(default_factory=list)
    requeue_after_s: float | None = None
    events: list[EventToRecord] = msgspec.field(default_factory=list)
    debounce_s: float = 0.0
    replan: Callable[[], AbstractAsyncContextManager[list[Step]]] | None = None
    is_irreversible: bool = False

    @property
    def deleted_uids(self) -> set[str]:
        """The uids of the objects that the plan deletes."""
        return {step.uid for step in self.steps if isinstance(step, DeleteStep)}


def plan_update[AnyObjectT: AnyObject](
    obj: AnyObjectT,
    mutate: Callable[[AnyObjectT], AnyObjectT],
    subresource: str = "",
    precondition: Precondition | None = None,
) -> UpdateStep[AnyObjectT]:
    """Return an API write that updates an object, unless it was recreated with another uid."""
    uid = uid_of(obj)

    def mutate_if_same_uid(current: AnyObjectT) -> AnyObjectT:
        return mutate(current) if uid_of(current) == uid else current

    return UpdateStep(
        _resource_kind_of_object(obj), *key_of(obj), mutate_if_same_uid, subresource, precondition
    )


def plan_status_update[AnyObjectT: AnyObject](
    obj: AnyObjectT, status: Mapping[str, object]
) -> UpdateStep[AnyObjectT]:
    """Return an API write that replaces the `status` of an object."""

    def mutate(current: AnyObjectT) -> AnyObjectT:
        return cast(AnyObjectT, {**current, "status": status})

    return plan_update(obj, mutate, "status")


def plan_status_update_unless_stale[AnyObjectT: AnyObject](
    obj: AnyObjectT, status: Mapping[str, object], precondition: Precondition | None = None
) -> UpdateStep[AnyObjectT]:
    """Return an API write that replaces `status` only if the `resourceVersion` is unchanged."""
    version = metadata_of(obj)["resourceVersion"]

    def mutate(current: AnyObjectT) -> AnyObjectT:
        is_unchanged = metadata_of(current)["resourceVersion"] == version
        return cast(AnyObjectT, {**current, "status": status}) if is_unchanged else current

    return plan_update(obj, mutate, "status", precondition)


def plan_finalizer_removal[AnyObjectT: AnyObject](
    obj: AnyObjectT, finalizer: str, precondition: Precondition | None = None
) -> UpdateStep[AnyObjectT]:
    """Return an API write that removes a finalizer from an object."""
    return plan_update(obj, lambda current: without_finalizer(current, finalizer), "", precondition)


def plan_delete(
    obj: AnyObject,
    *,
    grace_period_s: int | None = None,
    finalizer: str = "",
    after: Sequence[UpdateStep[Any]] = (),
) -> DeleteStep:
    """Return an API write that deletes an object, unless it was recreated with another uid.

    It first sends the updates in `after`, and removes `finalizer`.
    """
    kind, uid = _resource_kind_of_object(obj), uid_of(obj)
    if finalizer:
        after = [*after, plan_finalizer_removal(obj, finalizer)]
    return DeleteStep(kind, *key_of(obj), uid, after=after, grace_period_s=grace_period_s)


def attach_events_to_api_write[StepT: Step](
    step: StepT,
    *,
    on_success: EventToRecord | None = None,
    on_failure: EventToRecord | None = None,
) -> StepT:
    """Return a copy of an API write with the Events to record when it succeeds or is rejected."""
    return msgspec.structs.replace(
        step, on_success=on_success or step.on_success, on_failure=on_failure or step.on_failure
    )


def shortest_requeue_delay_s(delays_s: Iterable[float | None]) -> float | None:
    """Return the shortest of several optional requeue delays."""
    return min((delay_s for delay_s in delays_s if delay_s is not None), default=None)


def _resource_kind_of_object(obj: AnyObject) -> ResourceKind:
    return built_in_kind(obj["apiVersion"], obj["kind"])


class ApiWriteResults(msgspec.Struct):
    """Which API writes of a reconciliation succeeded, and which were rejected.

    `succeeded` pairs each write with the name of each object that it wrote. `revisions` has the
    last `resourceVersion` written for each resource. `name_conflict` is set if a create got
    AlreadyExists. `error` is a failure other than an API error, after which it is unknown whether
    the write took effect.
    """

    succeeded: list[tuple[Step, str]] = msgspec.field(default_factory=list)
    rejected: list[tuple[Step, StatusError]] = msgspec.field(default_factory=list)
    revisions: dict[str, int] = msgspec.field(default_factory=dict)
    name_conflict: bool = False
    error: Exception | None = None

    @property
    def first_api_error(self) -> StatusError | None:
        """The API error of the first rejected create or delete, or else of a rejected update."""
        ordered = sorted(self.rejected, key=lambda rejection: isinstance(rejection[0], UpdateStep))
        return ordered[0][1] if ordered else None

    def record_write(self, step: Step, revision: int, name: str) -> None:
        """Record that an API write has written an object."""
        self.succeeded.append((step, name))
        resource = step.kind.group_resource
        self.revisions[resource] = max(revision, self.revisions.get(resource, 0))

    def record_write_error(self, step: Step, error: Exception) -> None:
        """Record that an API write failed, ignoring errors caused by a stale watch cache."""
        if not isinstance(error, StatusError):
            self.error = self.error or error
        elif isinstance(error, WebhookDenial):  # a webhook can respond with any reason
            self.rejected.append((step, error))
        elif error.reason == "AlreadyExists":
            self.name_conflict = True
        elif error.reason not in _STALE_CACHE_REASONS and not _is_namespace_terminating_error(
            error
        ):
            self.rejected.append((step, error))

    def events_to_record(self) -> Iterator[EventToRecord]:
        """Yield the Events to record for the rejected and the successful API writes."""
        # One warning for each reason: the rejections of a plan usually have the same cause.
        first_rejections = {
            step.on_failure.reason: (step, error) for step, error in reversed(self.rejected)
        }
        for step, error in first_rejections.values():
            name = (
                metadata_of(step.obj).get("name", "") if isinstance(step, CreateStep) else step.name
            )
            yield _format_event_message_template(step.on_failure, step, name, error.message)
        successes = (
            _format_event_message_template(step.on_success, step, name)
            for step, name in self.succeeded
            if step.on_success
        )
        own_count = 0
        for event in successes:
            own_count += event.involved_object is None
            if event.involved_object is not None or own_count <= _SUCCESS_EVENTS_MAX:
                yield event

    def raise_if_any_write_failed(self) -> None:
        """Raise if an API write failed or was rejected, so that the key is retried with backoff."""
        if self.error is not None:
            raise self.error
        if self.first_api_error is not None:
            raise Denied(self.first_api_error.message)


def _format_event_message_template(
    event: EventToRecord, step: Step, name: str, error: str = ""
) -> EventToRecord:
    message = event.message.replace("{kind}", step.kind.singular).replace("{name}", name)
    return msgspec.structs.replace(event, message=message.replace("{error}", error))


def _is_namespace_terminating_error(error: StatusError) -> bool:
    causes = error.details.get("causes", ())
    return any(cause.get("reason") == "NamespaceTerminating" for cause in causes)


async def send_api_writes(
    registry: Registry, steps: Sequence[Step], field_manager: str = FIELD_MANAGER
) -> ApiWriteResults:
    """Run a controller's API writes concurrently. Failures are returned, not raised.

    Sends one create first, as upstream's `slowStartBatch` does, and skips the remaining creates of
    that kind if admission rejects the first.
    """
    result = ApiWriteResults()
    if not steps:
        return result
    run = partial(_send_api_writes_concurrently, registry, field_manager, result)
    creates = [
        create
        for step in steps
        if isinstance(step, CreateStep)
        for create in await _split_create_per_object_for_admission(registry, step)
    ]
    deletes = [step for step in steps if isinstance(step, DeleteStep)]
    updates = [step for step in steps if isinstance(step, UpdateStep)]
    reports = [step for step in updates if step.reports_other_writes]
    updates = [step for step in updates if not step.reports_other_writes]
    independent = [step for step in creates if not step.depends_on]
    # A replacement follows the deletion. Controllers wait for a new object, but not for a status.
    await run([*deletes, *independent[:1], *updates])
    await run(independent[1:])
    if dependent := [step for step in creates if step.depends_on]:
        done = {name for step, name in result.succeeded if not isinstance(step, UpdateStep)}
        await run([step for step in dependent if step.depends_on <= done])
    if reports and not result.rejected and result.error is None:
        await run(reports)
    return result


async def _send_api_writes_concurrently(
    registry: Registry, field_manager: str, result: ApiWriteResults, steps: Sequence[Step]
) -> None:
    """Send API writes with a limited number of workers, and add their outcomes to `result`."""
    pending = iter(steps)

    async def run_worker() -> None:
        for step in pending:
            if isinstance(step, CreateStep) and _should_skip_remaining_creates(result, step.kind):
                continue
            try:
                if isinstance(step, CreateStep) and step.copies > 1:
                    await _create_replicas(registry, step, field_manager, result)
                else:
                    result.record_write(step, *await _send_api_write(registry, step, field_manager))
            except Exception as error:  # noqa: BLE001 - returned along with the successful writes
                result.record_write_error(step, error)

    if len(steps) > 1:
        await asyncio.gather(*(run_worker() for _ in steps[:_CONCURRENT_STEPS_MAX]))
    else:
        await run_worker()


async def _split_create_per_object_for_admission(
    registry: Registry, step: CreateStep[Any]
) -> list[CreateStep[Any]]:
    """Split a create of several `copies` into single ones if a quota, webhook or policy applies."""
    if step.copies == 1 or await registry.can_replicas_share_admission(
        step.kind, namespace_of(step.obj)
    ):
        return [step]
    return [
        msgspec.structs.replace(step, obj=deep_copy(step.obj), copies=1) for _ in range(step.copies)
    ]


def _should_skip_remaining_creates(result: ApiWriteResults, kind: ResourceKind) -> bool:
    rejected_kinds = (step.kind for step, _ in result.rejected if isinstance(step, CreateStep))
    return result.error is not None or kind in rejected_kinds


async def _create_replicas(
    registry: Registry, step: CreateStep[Any], field_manager: str, result: ApiWriteResults
) -> None:
    """Create the `copies` of a step, and add the outcome of each to `result`."""
    options = WriteOptions(manager=field_manager)
    for outcome in await create_replicas_from_template(
        registry, step.kind, step.obj, options, step.copies
    ):
        if isinstance(outcome, Exception):
            result.record_write_error(step, outcome)
        else:
            result.record_write(step, outcome.revision, outcome.name)


async def _send_api_write(registry: Registry, step: Step, field_manager: str) -> tuple[int, str]:
    """Send a create, update or delete. Return the object's revision and name."""
    if isinstance(step, CreateStep):
        written = await registry.create(step.kind, step.obj, WriteOptions(manager=field_manager))
    elif isinstance(step, UpdateStep):
        if step.precondition is not None and not await step.precondition(registry):
            return 0, step.name
        options = WriteOptions(manager=field_manager, subresource=step.subresource)
        key = (step.namespace, step.name)
        kind = await registry.kind_for_cleanup(step.kind, key) if step.is_cleanup else step.kind
        written = await registry.update(kind, key, step.mutate, options)
    else:
        written = await _send_delete(registry, step, field_manager)
    return int(metadata_of(written)["resourceVersion"]), name_of(written)


async def _send_delete(registry: Registry, step: DeleteStep, field_manager: str) -> Object:
    for update in step.after:
        await _send_api_write(registry, update, field_manager)
    preconditions = {"uid": step.uid}
    if step.revision:
        preconditions["resourceVersion"] = f"{step.revision}"
    options = DeleteOptions(
        grace_period_seconds=step.grace_period_s,
        preconditions=preconditions,
        propagation_policy=step.propagation_policy,
    )
    client = WriteOptions(is_cleanup=step.is_cleanup, is_admitted=step.is_admitted)
    deleted, _ = await registry.delete(step.kind, step.namespace, step.name, options, client)
    return cast("Object", deleted)


async def is_object_deleted_in_storage(
    registry: Registry, kind: ResourceKind, key: ObjectKey, uid: str = ""
) -> bool:
    """Check in storage, bypassing the cache, that an object is gone or has another uid."""
    try:
        live = await registry.get(kind, *key)
    except StatusError as error:
        return error.reason == "NotFound"
    return bool(uid) and uid_of(live) != uid
