"""Creates objects: completes and checks them, and writes them with one transaction.

An object in a namespace is created only while that exists.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.document_limits import EXPANSION_BYTES_MAX
from decube.kit.offload import LARGE, offload
from decube.model.timestamps import rfc3339
from decube.parts.orchestrator.model.errors import (
    StatusError,
    already_exists,
    forbidden,
    generate_name_conflict,
)
from decube.parts.orchestrator.model.field_errors import FieldErrors
from decube.parts.orchestrator.model.kinds import RESOURCE_QUOTAS
from decube.parts.orchestrator.registry.admission.attributes import AdmissionAttributes
from decube.parts.orchestrator.registry.batches import BATCH_SIZE_MAX, create_many
from decube.parts.orchestrator.registry.decoding import decode_request_object
from decube.parts.orchestrator.registry.field_manager import track_create
from decube.parts.orchestrator.registry.quotas.enforcer import Charging
from decube.parts.orchestrator.registry.reservations import reserve
from decube.parts.orchestrator.registry.storage.rows import encode, limited
from decube.parts.orchestrator.registry.storage.transactions import (
    ExtraOperations,
    Namespaces,
    revision_equals,
    row_in,
)
from decube.parts.orchestrator.registry.storage.versioned_store import as_written, store_for
from decube.parts.orchestrator.registry.strategies.lookup import strategy_of
from decube.parts.orchestrator.registry.weights import weight_of
from decube.parts.orchestrator.validation.metadata import (
    generate_name,
    init_metadata,
    raise_if_invalid,
)
from decube.store.types import KeyRange, Put, RangeRequest, Txn

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.kit.clock import Clock
    from decube.kit.ids import Ids
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.admission.chain import Admission
    from decube.parts.orchestrator.registry.cache.listers import Listers
    from decube.parts.orchestrator.registry.cel_validation import RuleChecks
    from decube.parts.orchestrator.registry.options import WriteOptions
    from decube.parts.orchestrator.registry.storage.transactions import Expiry
    from decube.store.protocol import Store
    from decube.store.types import TxnResult

_ATTEMPTS_MAX: Final = 8
_COPIED_BYTES_MAX: Final = 1024 * 1024
"""The size of all copies in a transaction."""


class Creation:
    """Creates objects of any kind."""

    def __init__(  # noqa: PLR0913 - what `Resources` shares with it
        self,
        store: Store,
        clock: Clock,
        ids: Ids,
        *,
        known: Listers | None,
        reviews: Admission,
        rule_checks: RuleChecks,
        expiry: Expiry,
    ) -> None:
        self._store = store
        self._clock = clock
        self._ids = ids
        self._known = known
        self._reviews = reviews
        self._rule_checks = rule_checks
        self._expiry = expiry
        self.charging = Charging(known, clock)
        self._namespaces = Namespaces(store)

    async def create(self, kind: ResourceKind, sent: Object, options: WriteOptions) -> Object:
        """Store a new object, whose namespace is set. Raises `StatusError`."""
        item = await self._complete(kind, sent, options)
        metadata = item["metadata"]
        is_generated = bool(metadata.get("generateName")) and not sent["metadata"].get("name")
        store, is_taken = store_for(self._store, kind, self._known and self._known.converter), False
        for attempt in range(_ATTEMPTS_MAX):
            key = kind.key(metadata.get("namespace", ""), metadata["name"])
            exists = await self._namespaces.condition(kind, metadata)
            is_sure = attempt > 0 or options.is_dry_run
            made, besides = await reserve(self._store, kind, item, None, is_sure=is_sure)
            if options.is_dry_run:
                async with self.charging.charge(kind, made):
                    pass
                if (await self._store.range(RangeRequest(range=KeyRange(key)))).kvs:
                    raise already_exists(kind, metadata["name"])
                return made
            compares = (revision_equals(key, 0), *exists, *besides.compares)
            answer = await self._insert(
                store, kind, made, ExtraOperations(compares, besides.writes)
            )
            if answer.succeeded:
                metadata["resourceVersion"] = str(answer.revision)
                return await as_written(store, made)
            if not row_in(answer.results):
                self._namespaces.forget(metadata["namespace"])
                is_taken = False
            elif is_generated:
                metadata["name"] = generate_name(metadata["generateName"])
                is_taken = True
            else:
                raise already_exists(kind, metadata["name"])
        if is_taken:
            raise generate_name_conflict(kind, metadata["name"])
        raise StatusError("ServiceUnavailable", "the namespace changes all the time: try again")

    async def can_copy(self, kind: ResourceKind, namespace: str) -> bool:
        """Return whether new objects need no look at each: no quota counts and nobody reviews."""
        if self._known is not None and await self._known.all(RESOURCE_QUOTAS, namespace):
            return False
        return not await self._reviews.are_wanted(kind)

    async def create_copies(
        self, kind: ResourceKind, sent: Object, options: WriteOptions, number: int
    ) -> tuple[int, list[str]]:
        """Store objects that differ only in their generated names; see `can_copy`.

        Returns the last revision and the names, fewer if something refuses the rest. Raises
        `StatusError` if there would be none.
        """
        item = await self._complete(kind, sent, options)
        size = len(limited(encode(kind, item)))
        at_once = max(1, min(BATCH_SIZE_MAX, _COPIED_BYTES_MAX // size))
        revision, names = 0, list[str]()
        while len(names) < number:
            try:
                found = await self._write_copies(kind, item, min(at_once, number - len(names)))
            except StatusError:
                if not names:
                    raise
                break
            revision = found[0]
            names += found[1]
        return revision, names

    async def _write_copies(
        self, kind: ResourceKind, item: Object, number: int
    ) -> tuple[int, list[str]]:
        metadata = item["metadata"]
        for _ in range(_ATTEMPTS_MAX):
            exists = await self._namespaces.condition(kind, metadata)
            names = {generate_name(metadata["generateName"]) for _ in range(number)}
            puts = [
                Put(
                    kind.key(metadata.get("namespace", ""), name),
                    encode(
                        kind,
                        {**item, "metadata": {**metadata, "name": name, "uid": self._ids.uid()}},
                    ),
                )
                for name in names
            ]
            compares = (*(revision_equals(put.key, 0) for put in puts), *exists)
            answer = await self._store.txn(Txn(compares=compares, success=tuple(puts)))
            if answer.succeeded:
                if self._known is not None:
                    self._known.note(kind, answer.revision)
                return answer.revision, list(names)
            self._namespaces.forget(metadata.get("namespace", ""))
        raise StatusError("ServiceUnavailable", "the namespace changes all the time: try again")

    async def create_many(self, kind: ResourceKind, items: Sequence[Object]) -> int:
        """Create objects that this server made; see `batches.create_many`."""
        now = rfc3339(self._clock.now())
        for item in items:
            init_metadata(item["metadata"], self._ids.uid(), now)
        lease = await self._expiry.lease_for(kind)
        return await create_many(self._store, self._namespaces, kind, items, lease)

    async def _complete(self, kind: ResourceKind, sent: Object, options: WriteOptions) -> Object:
        """Return a new object as it is to be stored. Raises `StatusError`."""
        _refuse_terminating(kind, sent)
        weight = await weight_of(kind, sent)
        uid, now = self._ids.uid(), rfc3339(self._clock.now())
        item = await offload(weight, _defaulted, kind, sent, options, (uid, now), weight)
        request = AdmissionAttributes(
            kind=kind, operation="CREATE", item=item, old=None, client=options
        )
        item = await self._reviews.change(request)
        await offload(weight, _validate, kind, item, options)
        await self._rule_checks.check(kind, item, None)
        request.item = item
        await self._reviews.check(request)
        return item

    async def _insert(
        self, store: Store, kind: ResourceKind, item: Object, besides: ExtraOperations
    ) -> TxnResult:
        """Write a new object, and charge quotas for it. Raises `StatusError`.

        If others have changed something, read the object that has its name.
        """
        key = kind.key(item["metadata"].get("namespace", ""), item["metadata"]["name"])
        put = Put(key, limited(encode(kind, item)), await self._expiry.lease_for(kind))
        read = RangeRequest(range=KeyRange(key))
        async with self.charging.charge(kind, item) as charge:
            answer = await store.txn(
                Txn(
                    compares=(*besides.compares, *charge.compares),
                    success=(put, *besides.writes, *charge.writes),
                    failure=(read,),
                )
            )
            if self._known is not None:
                self._known.note(kind, answer.revision)
                if charge.compares:
                    self._known.note(RESOURCE_QUOTAS, answer.revision)
        return answer


def _defaulted(
    kind: ResourceKind, sent: Object, options: WriteOptions, birth: tuple[str, str], weight: int
) -> Object:
    """Return a new object as admission sees it; `birth` is its uid and time. Raises `StatusError`."""
    item = decode_request_object(kind, sent, options)
    if item["metadata"].pop("resourceVersion", ""):
        raise StatusError(
            "InternalError", "resourceVersion should not be set on objects to be created"
        )
    init_metadata(item["metadata"], *birth)
    _limit_expansion(item, weight)
    strategy_of(kind).set_defaults(item)
    _limit_expansion(item, weight)
    track_create(kind, item, options)
    return item


def _limit_expansion(item: Object, weight: int) -> None:
    """Reject early what cannot be stored: `{}` becomes a container of 150 bytes."""
    if weight >= LARGE and len(encoded := msgspec.json.encode(item)) > EXPANSION_BYTES_MAX:
        limited(encoded)


def _validate(kind: ResourceKind, item: Object, options: WriteOptions) -> None:
    """Complete a new object after admission, and validate it. Raises `StatusError`."""
    rules, metadata = strategy_of(kind), item["metadata"]
    rules.prepare_for_create(item)
    if options.user is not None:
        rules.set_creator(item, options.user)
    metadata.pop("generation", None)
    if rules.has_generation:
        metadata["generation"] = 1
    causes = FieldErrors()
    rules.validate_create(item, causes)
    raise_if_invalid(kind, item, rules.validate_name, causes)
    options.warnings += rules.warnings_on_create(item)


def _refuse_terminating(kind: ResourceKind, sent: Object) -> None:
    """Refuse a new object whose definition is being deleted with all others."""
    if kind.custom is not None and kind.custom.is_terminating:
        text = "create not allowed while custom resource definition is terminating"
        raise forbidden(kind, sent["metadata"].get("name", ""), text)
