"""Reads applications from the watch caches, and has them evaluated. It works on every server."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from typing import TYPE_CHECKING, Final, cast

from msgspec.structs import replace

from decube.applications.names import APPLICATION_LABEL, reference_of
from decube.applications.revisions import LABELS, decode_revision
from decube.applications.status.evaluation import SERVICE_KINDS, evaluate, evaluate_damaged
from decube.applications.status.services import ObservedApplication, required_secrets
from decube.kit.errors import Corrupt
from decube.kube import kinds
from decube.kube.namespaces import is_scratch_namespace
from decube.kube.nodes import is_node_ready
from decube.kube.placement.pods import is_surge
from decube.kube.replicated_volumes import wants_copy
lazy from decube.applications.status.survival.reader import read_inputs
lazy from decube.applications.status.survival.verdict import judge_survival

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from decube.applications.needs import ApplicationsNeeds
    from decube.applications.notes import Note
    from decube.applications.status.evaluation import Evaluation
    from decube.applications.status.types import ApplicationStatus
    from decube.client.kubernetes.resource import Object
    from decube.kit.clock import Clock
    from decube.kube.api import PersistentVolumeClaim as Claim
    from decube.kube.api import Pod
    from decube.kube.kinds import ResourceKind
    from decube.model.problems import Problem

_OBJECT_KINDS: Final[tuple[ResourceKind, ...]] = (
    kinds.JOBS,
    kinds.DEPLOYMENTS,
    kinds.DAEMON_SETS,
    kinds.CRON_JOBS,
    kinds.SERVICES,
    kinds.INGRESSES,
    kinds.PERSISTENT_VOLUME_CLAIMS,
)
_READ_KINDS: Final = (*_OBJECT_KINDS, kinds.CONFIG_MAPS, kinds.PODS, kinds.SECRETS, kinds.NODES)
_OF_APPLICATION: Final = frozenset((APPLICATION_LABEL,))


class StatusReader:
    """Evaluates applications on request. It keeps no state."""

    def __init__(self, needs: ApplicationsNeeds, clock: Clock) -> None:
        self._needs, self._caches, self._clock = needs, needs.listers, clock

    async def read_one(
        self, namespace: str, name: str, *, names_all_machines: bool
    ) -> ApplicationStatus | None:
        """Return the status of one application, with its notes and its verdict on survival."""
        found = await self.read(namespace, lambda _, other: other == name)
        if not found or found[0].status.state == "unknown":
            return found[0].status if found else None
        objects = await self._list_by_application(_OBJECT_KINDS, namespace)
        pods = await self._list_by_application((kinds.PODS,), namespace)
        observed = await self._observe(namespace, objects[name], pods[name])
        notes: list[Note] = []
        claims = (obj for obj in objects[name] if obj["kind"] == "PersistentVolumeClaim")
        if replicated := [c["metadata"]["name"] for c in claims if wants_copy(cast("Claim", c))]:
            notes += await self._needs.describe_copies(namespace, replicated)
        inputs = await read_inputs(self._needs, found[0].status, observed)
        survival = await judge_survival(inputs, names_all_machines=names_all_machines)
        return replace(found[0].status, notes=notes, survival=survival)

    async def read(
        self, namespace: str, is_selected: Callable[[str, str], bool]
    ) -> list[Evaluation]:
        """Evaluate applications of a namespace, or of all, selected by namespace and name."""
        await self._caches.wait_until_current(_READ_KINDS)
        return await self._evaluate(namespace, is_selected)

    async def _evaluate(
        self, namespace: str, is_selected: Callable[[str, str], bool]
    ) -> list[Evaluation]:
        selected: dict[str, dict[str, list[Object]]] = defaultdict(lambda: defaultdict(list))
        config_maps = await self._caches.list_with_labels(kinds.CONFIG_MAPS, namespace, LABELS)
        for stored in cast("list[Object]", config_maps):
            within, name = stored["metadata"]["namespace"], _application_of(stored)
            if is_selected(within, name):
                selected[within][name].append(stored)
        evaluations = []
        for within, histories in sorted(selected.items()):
            objects = await self._list_by_application(_OBJECT_KINDS, within)
            pods = await self._list_by_application((kinds.PODS,), within)
            for name, history in sorted(histories.items()):
                observed = await self._observe(within, objects[name], pods[name])
                evaluations.append(_evaluate_stored(within, name, history, observed))
                await asyncio.sleep(0)
        return evaluations

    async def find_problems(self) -> list[Problem]:
        """Return the problems of all applications, except those of the verification of a backup."""
        found = await self._evaluate("", lambda namespace, _: not is_scratch_namespace(namespace))
        return [evaluation.problem for evaluation in found if evaluation.problem]

    async def _list_by_application(
        self, listed: Iterable[ResourceKind], namespace: str
    ) -> Mapping[str, list[Object]]:
        found = defaultdict(list)
        for kind in listed:
            for obj in await self._caches.list_with_labels(kind, namespace, _OF_APPLICATION):
                found[_application_of(obj)].append(obj)
        return found

    async def _observe(
        self, namespace: str, objects: Sequence[Object], pods: Sequence[Object]
    ) -> ObservedApplication:
        # A move that fails leaves the application as it is.
        pods = [pod for pod in pods if not is_surge(cast("Pod", pod))]
        unready_nodes = set()
        for name in {pod["spec"].get("nodeName", "") for pod in pods} - {""}:
            node = await self._caches.get_from_cache_or_store(kinds.NODES, "", name)
            if node is None or not is_node_ready(node):
                unready_nodes.add(name)
        missing_secrets: dict[str, str] = {}
        for workload in (obj for obj in objects if obj["kind"] in SERVICE_KINDS):
            for name in required_secrets(workload):
                if not await self._caches.has_object(kinds.SECRETS, namespace, name):
                    missing_secrets.setdefault(reference_of(workload), name)
        return ObservedApplication(
            objects={reference_of(obj): obj for obj in objects},
            pods=pods,
            unready_nodes=unready_nodes,
            missing_secrets=missing_secrets,
            now=self._clock.now(),
        )


def _evaluate_stored(
    namespace: str, name: str, config_maps: Sequence[Object], observed: ObservedApplication
) -> Evaluation:
    """Users can write revisions, and one must not break the list of all applications."""
    try:
        history = sorted(map(decode_revision, config_maps), key=lambda revision: revision.number)
        return evaluate(history, observed)
    except Corrupt as error:
        return evaluate_damaged(namespace, name, error.message, str(error.details["hint"]))
    except LookupError, TypeError, AttributeError, ValueError:
        step = f"see `decube get configmaps -n {namespace} -l {APPLICATION_LABEL}={name} -o yaml`"
        return evaluate_damaged(namespace, name, "it has a malformed object", step)


def _application_of(obj: Object) -> str:
    return str(obj["metadata"]["labels"][APPLICATION_LABEL])
