"""What a controller wants to change, and how that is done.

A planning function returns a `Plan`. Its steps can be repeated: an object that exists already, is
gone, or was changed by others is looked at again in the next plan.
"""

from __future__ import annotations

import asyncio
import copy
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Final

import msgspec

from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.model.kinds import ResourceKind, kind_of
from decube.parts.orchestrator.model.metadata import Object, key_of, uid_of
from decube.parts.orchestrator.registry.admission.webhooks.admission_review import WebhookDenial
from decube.parts.orchestrator.registry.options import DeleteOptions, WriteOptions

if TYPE_CHECKING:
    from decube.parts.orchestrator.registry.service import Registry

MANAGER: Final = "kube-controller-manager"
"""The name of all controllers in `managedFields`."""
_AT_ONCE: Final = 32
_EXPECTED: Final = frozenset({"NotFound", "Conflict"})


Guard = Callable[["Registry"], Awaitable[bool]]


class Create(msgspec.Struct, frozen=True):
    """Creates an object, or `copies` of it with generated names.

    `needs` names the objects that the same plan must have created before.
    """

    kind: ResourceKind
    item: Object
    copies: int = 1
    needs: frozenset[str] = frozenset()


class Change(msgspec.Struct, frozen=True):
    """Changes an object, or with `subresource` a part such as its status.

    `change` gets the current object and returns the new one. It must check what the plan relies on:
    the object can be newer than the plan. `guard` looks at the store before, if the caches are not
    enough to decide about the change. `note` is the text of an event about it.
    """

    kind: ResourceKind
    namespace: str
    name: str
    change: Callable[[Object], Object]
    subresource: str = ""
    guard: Guard | None = None
    note: str = ""


class Remove(msgspec.Struct, frozen=True):
    """Deletes an object, if it is still the one with this uid, and at this revision if not 0.

    A `finalizer` of the controller is removed before. Without `grace_s`, pods have their own time.
    An empty uid stands for an unreadable row. `is_cleanup` is that of `WriteOptions`.
    """

    kind: ResourceKind
    namespace: str
    name: str
    uid: str
    policy: str = "Background"
    revision: int = 0
    finalizer: str = ""
    grace_s: int | None = None
    is_cleanup: bool = False


Step = Create | Change | Remove


class PlanNote(msgspec.Struct, frozen=True):
    """An event about the object of a plan: what it waits for, or what is wrong."""

    reason: str
    message: str
    is_warning: bool = False


class Plan(msgspec.Struct):
    """Steps in any order, and after how many seconds to plan again without a change."""

    steps: list[Step] = msgspec.field(default_factory=list)
    requeue_after_s: float | None = None
    notes: list[PlanNote] = msgspec.field(default_factory=list)


class Outcome(msgspec.Struct):
    """What became of a plan.

    `done` has the steps with the names of their objects, and `written` the last revision for each
    kind. `rejected` has the steps with an error that another plan will not solve. With `exists` a
    name is taken. After an `error`, a step may have been done or not.
    """

    done: list[tuple[Step, str]] = msgspec.field(default_factory=list)
    written: dict[str, int] = msgspec.field(default_factory=dict)
    rejected: list[tuple[Step, StatusError]] = msgspec.field(default_factory=list)
    exists: bool = False
    error: Exception | None = None

    @property
    def refusal(self) -> StatusError | None:
        """The first rejection of a creation or deletion, else that of an update."""
        ordered = sorted(self.rejected, key=lambda rejection: isinstance(rejection[0], Change))
        return ordered[0][1] if ordered else None


async def apply(resources: Registry, plan: Plan, manager: str) -> Outcome:
    """Do the steps of a plan, some at once.

    One object is created before the others: if it is refused, so would they be.
    """
    outcome = Outcome()
    free = asyncio.Semaphore(_AT_ONCE)

    async def do(step: Step) -> None:
        async with free:
            if isinstance(step, Create) and _stops_creations(outcome, step.kind):
                return
            try:
                revision, names = await _do(resources, step, manager)
            except StatusError as error:
                _note(outcome, step, error)
            except Exception as error:  # noqa: BLE001 - reported with what the others wrote
                outcome.error = outcome.error or error
            else:
                outcome.done += [(step, name) for name in names]
                title = step.kind.group_resource
                outcome.written[title] = max(revision, outcome.written.get(title, 0))

    creations = [
        one
        for step in plan.steps
        if isinstance(step, Create)
        for one in await _creations(resources, step)
    ]
    others = [step for step in plan.steps if not isinstance(step, Create)]
    independent = [step for step in creations if not step.needs]
    await asyncio.gather(*map(do, [*others, *independent[:1]]))
    await asyncio.gather(*map(do, independent[1:]))
    if dependent := [step for step in creations if step.needs]:
        created = {name for step, name in outcome.done if isinstance(step, Create)}
        await asyncio.gather(*(do(step) for step in dependent if step.needs <= created))
    return outcome


async def _creations(resources: Registry, step: Create) -> list[Create]:
    """Return the step, or one for each of its copies if something looks at each of them."""
    namespace = step.item["metadata"].get("namespace", "")
    if step.copies == 1 or await resources.can_copy(step.kind, namespace):
        return [step]
    return [Create(step.kind, copy.deepcopy(step.item)) for _ in range(step.copies)]


def _stops_creations(outcome: Outcome, kind: ResourceKind) -> bool:
    rejected = (step.kind for step, _ in outcome.rejected if isinstance(step, Create))
    return outcome.error is not None or kind in rejected


def _note(outcome: Outcome, step: Step, error: StatusError) -> None:
    """Note a rejection, unless it only means that the cache was older than the store."""
    if isinstance(error, WebhookDenial):  # a webhook can give any reason
        outcome.rejected.append((step, error))
    elif error.reason == "AlreadyExists":
        outcome.exists = True
    elif error.reason not in _EXPECTED and not _is_namespace_terminating(error):
        outcome.rejected.append((step, error))


def _is_namespace_terminating(error: StatusError) -> bool:
    causes = error.details.get("causes", ())
    return any(cause.get("reason") == "NamespaceTerminating" for cause in causes)


async def _do(resources: Registry, step: Step, manager: str) -> tuple[int, list[str]]:
    """Do a step, and return its last revision and the names of its objects."""
    if isinstance(step, Create):
        if step.copies > 1:
            options = WriteOptions(manager=manager)
            return await resources.create_copies(step.kind, step.item, options, step.copies)
        item = await resources.create(step.kind, step.item, WriteOptions(manager=manager))
    elif isinstance(step, Change):
        if step.guard is not None and not await step.guard(resources):
            return 0, [step.name]
        options = WriteOptions(manager=manager, subresource=step.subresource)
        place = (step.namespace, step.name)
        item = await resources.update(step.kind, place, step.change, options)
    else:
        if step.finalizer:
            change = without_finalizer(step.finalizer, step.uid)
            options = WriteOptions(manager=manager)
            await resources.update(step.kind, (step.namespace, step.name), change, options)
        conditions = {"uid": step.uid}
        if step.revision:
            conditions["resourceVersion"] = f"{step.revision}"
        options_of_deletion = DeleteOptions(
            grace_period_seconds=step.grace_s,
            preconditions=conditions,
            propagation_policy=step.policy,
        )
        client = WriteOptions(is_cleanup=step.is_cleanup)
        item, _ = await resources.delete(
            step.kind, step.namespace, step.name, options_of_deletion, client
        )
    return int(item["metadata"]["resourceVersion"]), [item["metadata"]["name"]]


def is_alive(owner: Object) -> Guard:
    """Return the guard that an object exists and is not being deleted."""

    async def check(resources: Registry) -> bool:
        kind = kind_of(owner["apiVersion"], owner["kind"])
        found = await resources.get(kind, *key_of(owner))
        return uid_of(found) == uid_of(owner) and not found["metadata"].get("deletionTimestamp")

    return check


def without_finalizer(name: str, uid: str) -> Callable[[Object], Object]:
    """Return the change that removes a finalizer, unless the object was replaced."""

    def change(item: Object) -> Object:
        finalizers = item["metadata"].get("finalizers", ())
        if uid_of(item) != uid or name not in finalizers:
            return item
        kept = [one for one in finalizers if one != name]
        return {**item, "metadata": {**item["metadata"], "finalizers": kept}}

    return change


def change_of(
    item: Object,
    change: Callable[[Object], Object],
    subresource: str = "",
    guard: Guard | None = None,
) -> Change:
    """Return the step that changes an object, unless it was replaced."""
    uid = uid_of(item)

    def change_same(current: Object) -> Object:
        return change(current) if uid_of(current) == uid else current

    kind = kind_of(item["apiVersion"], item["kind"])
    return Change(kind, *key_of(item), change_same, subresource, guard)


def status_change(item: Object, status: dict[str, object]) -> Change:
    """Return the step that sets a status, unless the object was replaced."""
    return change_of(item, lambda current: {**current, "status": status}, "status")


def removal_of(item: Object, *, grace_s: int | None = None) -> Remove:
    """Return the step that deletes an object."""
    kind = kind_of(item["apiVersion"], item["kind"])
    return Remove(kind, *key_of(item), uid_of(item), grace_s=grace_s)
