"""Reports in the status of ValidatingAdmissionPolicies which expressions have wrong types.

Each new version of a policy is checked once, with the types of the resources that its rules name.
The warnings change nothing else: a policy with wrong types is used nevertheless.
"""

from __future__ import annotations

import asyncio
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from decube.kit.errors import Compacted
from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.model.kinds import VALIDATING_ADMISSION_POLICIES
from decube.parts.orchestrator.registry.cel.protocol import TypeCheckRequest
from decube.parts.orchestrator.registry.custom.type_outlines import outline_of
from decube.parts.orchestrator.registry.options import WriteOptions
from decube.reconcile.loop import ReconcileLoop

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kit.clock import Clock
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.cache.catalogue import Catalogue
    from decube.parts.orchestrator.registry.cache.watch_caches import WatchCaches
    from decube.parts.orchestrator.registry.cel.evaluator import CelEvaluator
    from decube.parts.orchestrator.registry.service import Registry
    from decube.reconcile.supervisor import ControllerStatus

_NAME: Final = "validatingadmissionpolicy-status"
_TYPES_MAX: Final = 10


class PolicyTypes:
    """The running controller."""

    def __init__(
        self,
        resources: Registry,
        feeds: WatchCaches,
        process: CelEvaluator,
        clock: Clock,
        status: ControllerStatus | None = None,
    ) -> None:
        self._resources = resources
        self._feeds = feeds
        self._process = process
        self._controller: ReconcileLoop[str] = ReconcileLoop(
            _NAME, self._reconcile, clock=clock, status=status
        )

    async def run(self) -> None:
        """Run until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._controller.run(), name=_NAME)
            tasks.create_task(self._follow(), name=f"{_NAME}-changes")

    async def _follow(self) -> None:
        cache = self._feeds.of(VALIDATING_ADMISSION_POLICIES).cache
        while True:
            await cache.wait_until_loaded()
            seen = cache.revision
            for entry in list(cache.entries()):
                self._controller.add(VALIDATING_ADMISSION_POLICIES.parse_key(entry.row.key)[1])
            try:
                async for events in cache.watch(seen):
                    for event in events:
                        if event.after is not None:
                            self._controller.add(
                                VALIDATING_ADMISSION_POLICIES.parse_key(event.after.row.key)[1]
                            )
            except Compacted:
                continue

    async def _reconcile(self, name: str) -> None:
        if (
            VALIDATING_ADMISSION_POLICIES.key("", name)
            in self._feeds.of(VALIDATING_ADMISSION_POLICIES).cache.unreadable
        ):
            return
        try:
            policy = await self._resources.get(VALIDATING_ADMISSION_POLICIES, "", name)
            generation = policy["metadata"]["generation"]
            if policy.get("status", {}).get("observedGeneration", 0) >= generation:
                return
            warnings = await warnings_about(policy, self._feeds.catalogue, self._process)
            status = {
                "observedGeneration": generation,
                "typeChecking": {"expressionWarnings": warnings} if warnings else {},
            }
            options = WriteOptions(manager=_NAME, subresource="status")
            await self._resources.update(
                VALIDATING_ADMISSION_POLICIES,
                ("", name),
                lambda item: {**item, "status": {**item.get("status", {}), **status}},
                options,
            )
        except StatusError as error:
            if error.reason != "NotFound":
                raise


async def warnings_about(
    policy: Object, catalogue: Catalogue, process: CelEvaluator
) -> list[dict[str, str]]:
    """Return the warnings about the expressions of a policy."""
    spec = policy["spec"]
    expressions = {
        f"spec.validations[{number}].{name}": rule[name]
        for number, rule in enumerate(spec.get("validations") or ())
        for name in ("expression", "messageExpression")
        if rule.get(name)
    }
    params = _kind_of_params(spec.get("paramKind") or {}, catalogue)
    outlines = {} if params is None else {"params": outline_of(params)}
    found: dict[str, list[str]] = {}
    for kind in _kinds(spec, catalogue):
        check = TypeCheckRequest(
            tuple(expressions.values()), {**outlines, "object": outline_of(kind)}
        )
        for field, result in zip(expressions, await process.check_types(check), strict=True):
            if result.error:
                about = f"{kind.group}/{kind.version}, Kind={kind.kind}"
                found.setdefault(field, []).append(f"{about}: {result.error}\n")
    return [{"fieldRef": field, "warning": "\n".join(texts)} for field, texts in found.items()]


def _kinds(spec: Object, catalogue: Catalogue) -> list[ResourceKind]:
    """Return the first kinds that rules name, without those with `*`."""
    kinds = islice(dict.fromkeys(_named(spec, catalogue)), _TYPES_MAX)
    return sorted(kinds, key=lambda one: (one.group, one.version, one.kind))


def _named(spec: Object, catalogue: Catalogue) -> Iterator[ResourceKind]:
    for rule in spec["matchConstraints"].get("resourceRules") or ():
        if "*" in (*rule["apiGroups"], *rule["apiVersions"]):
            continue
        for group in sorted(rule["apiGroups"]):
            for version in sorted(rule["apiVersions"]):
                for resource in sorted(rule["resources"]):
                    kind = catalogue.find(group, version, resource)
                    if kind is not None:
                        yield kind


def _kind_of_params(wanted: dict[str, Any], catalogue: Catalogue) -> ResourceKind | None:
    names = wanted.get("apiVersion"), wanted.get("kind")
    return next((one for one in catalogue if (one.api_version, one.kind) == names), None)
