"""Receives the deliveries of triggers on any server, and starts one run for each.

The transaction that queues a run also creates the record of its delivery, on the condition that
there is none. So a retry or a replay starts nothing, even if it reaches two servers at once. A
delivery that fails leaves no record, so its sender can repeat it once the cause is gone.

Only signed data decides what happens, and nothing is written before the signature is verified.
"""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from typing import TYPE_CHECKING

import msgspec
import structlog
from msgspec.structs import replace

from decube.jobs.namespaces import namespace_of
from decube.jobs.runs.storage import RUNS
from decube.jobs.runs.types import RunRequest
from decube.jobs.triggers.payloads import Payload, matches
from decube.jobs.triggers.rows import DELIVERIES, DeliveryRecord
from decube.jobs.triggers.types import (
    TRIGGERS,
    Result,
    Trigger,
)
from decube.kit.errors import Conflict, DecubeError, Invalid, NotFound, Unauthenticated
from decube.kit.offload import estimate_json_cost, offload
from decube.model.names import Namespace, quoted
from decube.model.timestamps import rfc3339
from decube.notifications.webhook_signatures import (
    OutdatedSignature,
    verify_github,
    verify_standard,
)
from decube.objects.objects import Companions
from decube.store.table import RowDamaged, TableWrite, commit
from decube.store.types import RangeRequest, is_absent

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from decube.access.users import User
    from decube.jobs.runs.service import RunService
    from decube.jobs.triggers.service import TriggerService
    from decube.jobs.triggers.types import TriggerSpec
    from decube.kit.clock import Clock
    from decube.objects.objects import Objects
    from decube.store.protocol import Store

_log = structlog.get_logger("decube.triggers")


class DeliveryResult(msgspec.Struct, frozen=True):
    """What became of a delivery. For a `duplicate`, `run` is that of the first one."""

    result: Result
    run: str = ""
    reason: str = ""


class VerifiedDelivery(msgspec.Struct, frozen=True):
    """A delivery with a valid signature. `key` is that of its record."""

    trigger: Trigger
    key: bytes
    body: bytes


async def _as_stored(owner: User) -> User:
    return owner


class DeliveryReceiver:
    """Verifies and handles deliveries. `counts` has their number by trigger and result.

    `current_owner` applies revocations to the owner of a trigger, and can raise `Denied`.
    """

    def __init__(
        self,
        store: Store,
        objects: Objects[Trigger],
        triggers: TriggerService,
        runs: RunService,
        clock: Clock,
    ) -> None:
        self._store = store
        self._objects = objects
        self._triggers = triggers
        self._runs = runs
        self._clock = clock
        self.current_owner: Callable[[User], Awaitable[User]] = _as_stored
        self.counts: Counter[tuple[str, str]] = Counter()

    async def verify(
        self, name: str, headers: Mapping[bytes, bytes], body: bytes
    ) -> VerifiedDelivery:
        """Verify the signature of a delivery. Raises `NotFound` and `Unauthenticated`.

        A sender without the secret does not learn whether a team has a trigger, or its scheme.
        """
        try:
            return await self._verify(name, headers, body)
        except (NotFound, Unauthenticated) as error:
            if not namespace_of(name) or isinstance(error, OutdatedSignature):
                raise
        raise Unauthenticated(
            f"the delivery has no valid signature for a trigger {name}",
            reason="invalid_signature",
            hint=f"`decube jobs triggers describe {name}` shows whether it exists, and its scheme; "
            "check the sender's secret, and that no proxy changes the body",
        )

    async def _verify(
        self, name: str, headers: Mapping[bytes, bytes], body: bytes
    ) -> VerifiedDelivery:
        trigger = await self._triggers.get(name)
        try:
            digest = self._verify_signature(trigger, headers, body)
        except DecubeError as error:
            self.counts[name, "rejected" if isinstance(error, Unauthenticated) else "failed"] += 1
            raise
        return VerifiedDelivery(trigger, DELIVERIES.row(f"{name}/{digest}").key, body)

    async def handle(self, delivery: VerifiedDelivery) -> DeliveryResult:
        """Start a delivery's run, unless it is a duplicate or ignored.

        Raises like `RunService.queue`, and `Invalid` for a payload that cannot be read.
        """
        try:
            result = await self._find_duplicate(delivery.key) or await self._handle_new(delivery)
        except DecubeError as error:
            await self._report(delivery.trigger, DeliveryResult("failed", reason=error.message))
            raise
        await self._report(delivery.trigger, result)
        return result

    async def forget_deleted_triggers(self) -> None:
        """Drop the counts of deleted triggers. All stay while the store cannot be read."""
        if not (counted := list(self.counts)):
            return
        with suppress(DecubeError):
            stored = await self._store.range(RangeRequest(range=TRIGGERS.scope(), keys_only=True))
            keys = {row.key for row in stored.kvs}
            for name, result in counted:
                if TRIGGERS.prefix() + name.encode() not in keys:
                    del self.counts[name, result]

    def _verify_signature(
        self, trigger: Trigger, headers: Mapping[bytes, bytes], body: bytes
    ) -> str:
        secrets, name = self._triggers.valid_secrets(trigger.spec), trigger.metadata.name
        if not secrets:
            raise Unauthenticated(
                f"trigger {name} has no secret",
                hint=f"`decube jobs triggers rotate {name}` creates one",
            )
        if trigger.spec.scheme == "github":
            return verify_github(secrets, headers, body)
        now = self._clock.now()
        return verify_standard(secrets, headers, body, now, trigger.status.not_before_s)

    async def _handle_new(self, delivery: VerifiedDelivery) -> DeliveryResult:
        spec, body = delivery.trigger.spec, delivery.body
        arguments, reason = await offload(estimate_json_cost(body), _evaluate, spec, body)
        if reason:
            return DeliveryResult("ignored", reason=reason)
        try:
            if spec.paused:
                return await self._drop(delivery)
            return await self._start_run(delivery, arguments)
        except Conflict:
            if duplicate := await self._find_duplicate(delivery.key):
                return duplicate
            raise

    async def _start_run(
        self, delivery: VerifiedDelivery, arguments: dict[str, str]
    ) -> DeliveryResult:
        trigger, run_id = delivery.trigger, self._runs.new_id()
        owner = await self.current_owner(trigger.spec.owner)
        self._triggers.authorize(owner, trigger.spec.job)
        request = RunRequest(
            job=trigger.spec.job,
            arguments=arguments,
            machines=trigger.spec.machines,
            trigger=trigger.metadata.name,
            earlier_users=trigger.spec.earlier_users,
        )
        record = self._record_write(delivery, run_id)
        companions = Companions(
            compares=(*record.compares, is_absent(RUNS.key(Namespace(""), run_id))),
            writes=record.operations,
        )
        await self._runs.queue(owner, request, run_id=run_id, companions=companions)
        return DeliveryResult("started", run_id)

    async def _drop(self, delivery: VerifiedDelivery) -> DeliveryResult:
        """Record a delivery without a run, so that it cannot be replayed after the pause."""
        if not await commit(self._store, self._record_write(delivery, "")):
            raise Conflict("the delivery has been handled already")
        return DeliveryResult("ignored", reason="the trigger is paused")

    def _record_write(self, delivery: VerifiedDelivery, run_id: str) -> TableWrite:
        record = DeliveryRecord(rfc3339(self._clock.now()), run_id)
        return DELIVERIES.row_at(delivery.key).creating(record)

    async def _find_duplicate(self, key: bytes) -> DeliveryResult | None:
        try:
            record = await DELIVERIES.row_at(key).get(self._store)
        except RowDamaged:
            return DeliveryResult("duplicate", reason="its record is damaged")
        if record is None:
            return None
        return DeliveryResult("duplicate", record.run, f"it first arrived at {record.received_at}")

    async def _report(self, trigger: Trigger, result: DeliveryResult) -> None:
        """Count a delivery, and show it in the trigger's status."""
        name, now = trigger.metadata.name, rfc3339(self._clock.now())
        self.counts[name, result.result] += 1
        if result.result == "duplicate":
            return
        if result.result == "failed":
            _log.warning("a delivery started no run", trigger=name, reason=result.reason)

        def change(current: Trigger) -> Trigger:
            status = replace(
                current.status,
                last_time=now,
                last_result=result.result,
                last_reason=result.reason,
                last_run=max(result.run, current.status.last_run),
            )
            return current if status == current.status else replace(current, status=status)

        # The sender must get the delivery's own result, whatever happens to this write.
        with suppress(DecubeError):
            await self._objects.update("", name, change)


def _evaluate(spec: TriggerSpec, body: bytes) -> tuple[dict[str, str], str]:
    """Return the arguments of a delivery's run, or why it is ignored. Raises `Invalid`."""
    payload = Payload(body)
    if spec.scheme == "github" and _is_ping(payload):
        return {}, "it is a ping"
    for condition in spec.conditions:
        value = payload.value_at(condition.path)
        if value is None:
            return {}, f"the payload has no {condition.path}"
        if not any(matches(pattern, value) for pattern in condition.patterns):
            return {}, f"{condition.path} is {quoted(value)}, not {' or '.join(condition.patterns)}"
    values = {name: payload.value_at(path) for name, path in spec.from_payload.items()}
    present = {name: value for name, value in values.items() if value is not None}
    return {**spec.arguments, **present}, ""


def _is_ping(payload: Payload) -> bool:
    """Recognize GitHub's test of a new webhook by its payload: `X-GitHub-Event` is not signed."""
    try:
        return all(payload.value_at(path) is not None for path in ("zen", "hook_id"))
    except Invalid:
        return False
