"""The routes of usage histories and of the logs of deleted pods, and for the reports of agents.

The files are this server's own. One thread reads and writes them, so a slow disk stalls no other
request.
"""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from functools import cached_property
from typing import TYPE_CHECKING, Annotated, Final, NamedTuple

import msgspec
import structlog

from decube.apiserver.http.request import ApiRequest
from decube.apiserver.http.request_info import ResourceRequest, parse_object_path_after_prefix
from decube.apiserver.http.responses import (
    Response,
    json_response,
    success_status,
)
from decube.apiserver.http.status import Status
from decube.apiserver.monitoring.deleted_pods import DeletedPodArchive
from decube.apiserver.monitoring.usage_history import (
    NODES_SCOPE,
    RANGE_S_MAX,
    Series,
    SeriesLimits,
    UsageHistory,
    to_values,
)
from decube.apiserver.monitoring.workloads import WorkloadResolver
from decube.kit.durations import parse_duration
from decube.kit.errors import system_reason
from decube.kube.errors import StatusError, bad_request, not_found
from decube.kube.node_users import node_name_of_user
from decube.kube.usage.deleted_pods import (
    DELETED_PODS_PATH,
    ContainerRun,
    DeletedPod,
    DeletedPodReport,
)
from decube.kube.usage.history import MINUTE_S, USAGE_PATH, SampleList, workload_of
from decube.kube.usage.kinds import NODE_METRICS, NODE_REPORTS, POD_METRICS
from decube.model.selector import parse_selector
from decube.model.timestamps import rfc3339
from decube.serving.rest.cluster_routes import Namespace, RouteCaller
from decube.serving.rest.openapi.schemas import STRING
from decube.serving.rest.parameters import Path as PathParameter
from decube.serving.rest.parameters import Query
from decube.serving.rest.permissions import (
    authorized_by_handler,
    needs,
)
from decube.serving.rest.routing import get, post

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from decube.access.users import User
    from decube.apiserver.auth.access_control import ApiServerAccessControl
    from decube.kit.clock import Clock
    from decube.registry.cache.catalogue import KindCatalogue
    from decube.registry.cache.listers import ObjectLister

_EXPIRY_INTERVAL_S: Final = 60
_OWNED_KINDS: Final = ("pods", "replicasets.apps", "jobs.batch")
"""These have the history of the workload that they belong to."""
_log = structlog.get_logger("decube.kubernetes")

_REPORT: Final = needs("create", NODE_REPORTS.resource, group=NODE_REPORTS.group)
_READ_LOG: Final = needs("get", "pods/log", group="", namespace="path", name="pod")
_DELETED_PODS: Final = DELETED_PODS_PATH + "/{namespace}"
_DELETED_POD_EXAMPLE: Final = {
    "pod": {
        "namespace": "default",
        "name": "web",
        "uid": "1234",
        "node": "worker-1",
        "workload": "Pod/web",
        "created_s": 1800000000,
        "deleted_s": 1800000060,
        "failure": "",
        "containers": [{"name": "main", "restart_count": 0, "exit_code": 0}],
    },
    "logs": [[]],
}

_PodName = Annotated[str, PathParameter(example="web")]
_Selector = Annotated[str, Query("A selector of labels.", name="labelSelector")]
_Uid = Annotated[str, Query("Only the pod with this uid.")]
_Owner = Annotated[str, Query("Only the pods of this `KIND/NAME`.")]
_Failed = Annotated[bool, Query("Only pods that have failed.")]
_Limit = Annotated[int, Query("At most this many pods; 0 means all.")]


class UsageSeries(msgspec.Struct, frozen=True):
    """A list of values for each field, with null in gaps and where there is no limit."""

    subject: str
    namespace: str
    step_s: int
    times: list[int]
    series: dict[str, list[float | None]]
    note: str


class ArchivedPod(msgspec.Struct, frozen=True):
    """A deleted pod whose logs are kept."""

    namespace: str
    name: str
    uid: str
    node: str
    workload: str
    failure: str
    containers: tuple[ContainerRun, ...]
    labels: dict[str, str]
    controller: str
    created: str
    deleted: str


class ArchivedPodList(msgspec.Struct, frozen=True):
    """Deleted pods, the latest first."""

    items: list[ArchivedPod]


class _PodFilter(NamedTuple):
    name: str
    selector: str
    uid: str
    owner: str
    has_failed: bool


class MonitoringHandler:
    """Receives the reports of agents, and serves usage histories and the logs of deleted pods."""

    def __init__(
        self,
        directory: Path,
        access: ApiServerAccessControl,
        listers: ObjectLister,
        catalogue: KindCatalogue,
        clock: Clock,
    ) -> None:
        self._directory = directory
        self._access = access
        self._listers = listers
        self._catalogue = catalogue
        self._clock = clock
        self._workloads = WorkloadResolver(listers)
        self._thread = ThreadPoolExecutor(1, "decube-monitoring")
        self._disk_problem = ""
        self._expired_s = clock.monotonic_s()

    @cached_property
    def _history(self) -> UsageHistory:
        return UsageHistory(self._directory / "usage", self._clock, SeriesLimits())

    @cached_property
    def _archive(self) -> DeletedPodArchive:
        return DeletedPodArchive(self._directory / "deleted-pods", self._clock)

    @post(USAGE_PATH, _REPORT, status=201, response=Status, example={"samples": []})
    async def report_usage(self, caller: RouteCaller, body: SampleList) -> Response:
        """Record what a node and its pods have used."""
        await self._record_samples(caller.user, body)
        self._disk_problem = ""
        return json_response(success_status(), 201)

    @post(DELETED_PODS_PATH, _REPORT, status=201, response=Status, example=_DELETED_POD_EXAMPLE)
    async def report_deleted_pod(self, caller: RouteCaller, body: DeletedPodReport) -> Response:
        """Keep the last lines of the logs of a pod that has left its node."""
        caller.set_subject(f"{body.pod.namespace}/{body.pod.name}")
        await self._record_pod(caller.user, body)
        self._disk_problem = ""
        return json_response(success_status(), 201)

    @get(
        USAGE_PATH + "/{path:path}",
        authorized_by_handler("`get` of the object, and reading `metrics.k8s.io`"),
        errors=(404,),
    )
    async def get_usage(
        self,
        caller: RouteCaller,
        request: ApiRequest,
        path: Annotated[str, PathParameter("Of the object.", example="api/v1/nodes/worker-1")],
        period: Annotated[str, Query("From `1m` to `8d`.", name="range")] = "24h",
    ) -> UsageSeries:
        """Return what a node or a workload has used."""
        target = parse_object_path_after_prefix(self._catalogue, path, f"{USAGE_PATH}/")
        request.audited_target = target
        self._access.authorize(caller.user, target)
        return await self._read_usage(caller.user, target, period)

    @get(_DELETED_PODS, needs("get", "pods/log", group="", namespace="path"))
    async def list_deleted_pods(  # noqa: PLR0913 - one argument per parameter
        self,
        namespace: Namespace,
        *,
        selector: _Selector = "",
        uid: _Uid = "",
        owner: _Owner = "",
        failed: _Failed = False,
        limit: _Limit = 0,
    ) -> ArchivedPodList:
        """List the deleted pods of a namespace."""
        return await self._list_pods(namespace, _PodFilter("", selector, uid, owner, failed), limit)

    @get(_DELETED_PODS + "/{pod}", _READ_LOG)
    async def list_deleted_pods_by_name(  # noqa: PLR0913 - one argument per parameter
        self,
        namespace: Namespace,
        pod: _PodName,
        *,
        selector: _Selector = "",
        uid: _Uid = "",
        owner: _Owner = "",
        failed: _Failed = False,
        limit: _Limit = 0,
    ) -> ArchivedPodList:
        """List the deleted pods of one name."""
        selected = _PodFilter(pod, selector, uid, owner, failed)
        return await self._list_pods(namespace, selected, limit)

    @get(_DELETED_PODS + "/{pod}/log", _READ_LOG, errors=(404,), response={"text/plain": STRING})
    async def get_deleted_pod_log(  # noqa: PLR0913 - one argument per parameter
        self,
        namespace: Namespace,
        pod: _PodName,
        *,
        selector: _Selector = "",
        uid: _Uid = "",
        owner: _Owner = "",
        failed: _Failed = False,
        container: Annotated[str, Query("By default the one that best explains a failure.")] = "",
        restart_count: Annotated[int, Query(name="restartCount")] | None = None,
        tail_lines: Annotated[int, Query(name="tailLines")] | None = None,
        timestamps: bool = False,
    ) -> Response:
        """Return the kept log of the latest deleted pod of a name."""
        scope = await self._workloads.find_namespace_uid(namespace)
        pods = await self._find_pods(scope, _PodFilter(pod, selector, uid, owner, failed))
        lines = None
        if pods:
            index = _select_container(pods[0], container, restart_count)
            lines = await self._on_disk(lambda: self._archive.read_log(scope, pods[0], index))
        if lines is None:
            raise StatusError("NotFound", f'no log of a deleted pod "{pod}" is kept')
        if tail_lines is not None:
            lines = lines[max(0, len(lines) - tail_lines) :]
        text = "".join(f"{time} {line}\n" if timestamps else f"{line}\n" for time, line in lines)
        return Response(200, text.encode(), b"text/plain; charset=utf-8")

    async def _on_disk[T](self, work: Callable[[], T]) -> T:
        try:
            return await asyncio.get_running_loop().run_in_executor(self._thread, work)
        except OSError as error:
            problem = f"the server cannot use its directory `monitoring`: {system_reason(error)}"
            if problem != self._disk_problem:
                _log.warning(problem)
            self._disk_problem = problem
            raise StatusError("ServiceUnavailable", problem) from error

    async def _record_samples(self, user: User, report: SampleList) -> None:
        for sample in report.samples:
            _forbid_reports_of_other_nodes(user, sample.node)
        rows = [
            (
                sample.node,
                sample.minute,
                to_values(sample.usage, pods=len(sample.pods)),
                await self._workloads.sum_by_workload(sample),
            )
            for sample in report.samples
        ]

        def record() -> None:
            if self._clock.monotonic_s() - self._expired_s > _EXPIRY_INTERVAL_S:
                self._expired_s = self._clock.monotonic_s()
                self._archive.remove_expired()
            for row in rows:
                self._history.record(*row)

        await self._on_disk(record)

    async def _record_pod(self, user: User, report: DeletedPodReport) -> None:
        pod = report.pod
        _forbid_reports_of_other_nodes(user, pod.node)
        if scope := await self._workloads.find_namespace_uid(pod.namespace, pod.created_s):
            workload = await self._workloads.resolve_cron_job(pod.namespace, pod.workload)
            pod = msgspec.structs.replace(pod, workload=workload)
            await self._on_disk(lambda: self._archive.add(scope, pod, report.logs))

    async def _read_usage(self, user: User, target: ResourceRequest, period: str) -> UsageSeries:
        kind, namespace, name = target.kind, target.namespace, target.name
        if kind.group_resource == "nodes":
            self._access.authorize(user, ResourceRequest(NODE_METRICS, "get", "", name))
        elif namespace:
            self._access.authorize(user, ResourceRequest(POD_METRICS, "list", namespace))
        else:
            raise bad_request(f"only nodes and workloads have a usage, not {kind.resource}")
        range_s = _parse_range_s(period)
        if (obj := await self._listers.get_from_cache_or_store(kind, namespace, name)) is None:
            raise not_found(kind, name)
        subject, series = f"{kind.kind}/{name}", Series(NODES_SCOPE, name)
        if namespace:
            if kind.group_resource in _OWNED_KINDS:
                owner = workload_of(obj, kind.kind)
                is_job = kind.kind == "Job"  # Only a CronJob takes over its history.
                subject = await self._workloads.resolve_cron_job(
                    namespace, subject if is_job else owner
                )
            series = Series(await self._workloads.find_namespace_uid(namespace), subject)
        history = await self._on_disk(lambda: self._history.read(series, range_s))
        history["note"] = self._disk_problem or history["note"]
        return UsageSeries(subject, namespace, **history)

    async def _list_pods(self, namespace: str, selected: _PodFilter, limit: int) -> ArchivedPodList:
        pods = await self._find_pods(await self._workloads.find_namespace_uid(namespace), selected)
        return ArchivedPodList([_pod_to_json(pod) for pod in pods[: limit or None]])

    async def _find_pods(self, scope: str, selected: _PodFilter) -> list[DeletedPod]:
        return _select_pods(await self._on_disk(lambda: self._archive.list_pods(scope)), selected)


def _forbid_reports_of_other_nodes(user: User, node: str) -> None:
    if (own := node_name_of_user(user)) and own != node:
        raise StatusError("Forbidden", f'node "{own}" can only report about itself')


def _parse_range_s(text: str) -> float:
    try:
        days = text.removesuffix("d")
        is_days = days != text and days.isdecimal()
        range_s = int(days) * 24 * 3600 if is_days else parse_duration(text).seconds
    except ValueError:
        range_s = 0
    if not MINUTE_S <= range_s <= RANGE_S_MAX:
        raise bad_request("the range must be a duration from 1m to 8d, such as 6h")
    return range_s


def _select_pods(pods: list[DeletedPod], selected: _PodFilter) -> list[DeletedPod]:
    selector = parse_selector(selected.selector, "labelSelector")
    return [
        pod
        for pod in pods
        if selected.name in ("", pod.name)
        and selected.uid in ("", pod.uid)
        and selected.owner in ("", pod.workload, pod.controller)
        and (pod.failure or not selected.has_failed)
        and selector.matches(pod.labels)
    ]


def _select_container(pod: DeletedPod, name: str, restart_count: int | None) -> int:
    for index, run in enumerate(pod.containers):
        if name in ("", run.name) and restart_count in (None, run.restart_count):
            return index
    names = ", ".join(dict.fromkeys(run.name for run in pod.containers))
    raise StatusError("NotFound", f'pod "{pod.name}" has no such log; these had output: {names}')


def _pod_to_json(pod: DeletedPod) -> ArchivedPod:
    fields = msgspec.structs.asdict(pod)
    for name in ("created", "deleted"):
        fields[name] = rfc3339(datetime.fromtimestamp(fields.pop(f"{name}_s"), UTC))
    return ArchivedPod(**fields)
