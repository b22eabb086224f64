"""Serves `/decube/v1/monitoring/`. Each route is authorized and audited as the request beside it.

    POST usage, deleted-pods                   create nodereports
    GET  usage/OBJECT_PATH?range=24h           get of the object, and a read of metrics.k8s.io
    GET  deleted-pods/NAMESPACE[/POD]          get pods/log
    GET  deleted-pods/NAMESPACE/POD/log        get pods/log

The files are this server's own. One thread reads and writes them, so a slow disk stalls no other
request.
"""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final, TypeVar
from urllib.parse import unquote

import msgspec
import structlog

from decube.apiserver.http.request_info import ResourceRequest, parse_object_path_after_prefix
from decube.apiserver.http.responses import (
    Response,
    json_response,
    path_not_found_error,
    success_status,
)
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
from decube.kit.errors import Invalid, system_reason
from decube.kube.errors import StatusError, bad_request, not_found
from decube.kube.kinds import PODS
from decube.kube.node_users import node_name_of_user
from decube.kube.usage.deleted_pods import DELETED_PODS_PATH, DeletedPod, DeletedPodReport
from decube.kube.usage.history import MINUTE_S, USAGE_PATH, SampleList, workload_of
from decube.kube.usage.kinds import NODE_METRICS, NODE_REPORTS, POD_METRICS
from decube.model.selector import parse_selector
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from decube.access.users import User
    from decube.apiserver.auth.access_control import ApiServerAccessControl
    from decube.apiserver.http.request import ApiRequest
    from decube.apiserver.http.request_info import QueryParameters
    from decube.kit.clock import Clock
    from decube.registry.cache.catalogue import KindCatalogue
    from decube.registry.cache.listers import ObjectLister

_T = TypeVar("_T")
_CREATED: Final = 201
_EXPIRY_INTERVAL_S: Final = 60
_OWNED_KINDS: Final = ("pods", "replicasets.apps", "jobs.batch")
"""These have the history of the workload that they belong to."""
_log = structlog.get_logger("decube.kubernetes")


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

    async def handle(self, user: User, request: ApiRequest) -> Response:
        """Authorize and serve a request. Raises `StatusError`."""
        if request.method == "POST" and request.path in (USAGE_PATH, DELETED_PODS_PATH):
            self._authorize(user, request, ResourceRequest(NODE_REPORTS, "create"))
            content = await request.read_report()
            if request.path == USAGE_PATH:
                await self._record_samples(user, _decode(content, SampleList))
            else:
                await self._record_pod(user, _decode(content, DeletedPodReport))
            self._disk_problem = ""
            return json_response(success_status(), _CREATED)
        if request.method != "GET":
            raise StatusError("MethodNotAllowed", "this path only supports GET")
        if request.path.startswith(f"{USAGE_PATH}/"):
            return await self._serve_usage(user, request)
        if request.path.startswith(f"{DELETED_PODS_PATH}/"):
            return await self._serve_deleted_pods(user, request)
        raise path_not_found_error()

    def _authorize(self, user: User, request: ApiRequest, target: ResourceRequest) -> None:
        request.audited_target = target
        self._access.authorize(user, target)

    async def _on_disk(self, work: Callable[[], _T]) -> _T:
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

    async def _serve_usage(self, user: User, request: ApiRequest) -> Response:
        target = parse_object_path_after_prefix(self._catalogue, request.path, f"{USAGE_PATH}/")
        kind, namespace, name = target.kind, target.namespace, target.name
        self._authorize(user, request, target)
        if kind.group_resource == "nodes":
            self._access.authorize(user, ResourceRequest(NODE_METRICS, "get", "", name))
        elif namespace:
            self._access.authorize(user, ResourceRequest(POD_METRICS, "list", namespace))
        else:
            raise bad_request(f"only nodes and workloads have a usage, not {kind.resource}")
        range_s = _parse_range_s(request.query.get("range") or "24h")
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
        return json_response({"subject": subject, "namespace": namespace, **history})

    async def _serve_deleted_pods(self, user: User, request: ApiRequest) -> Response:
        segments = request.path.removeprefix(f"{DELETED_PODS_PATH}/").split("/")
        namespace, name, *_ = *map(unquote, segments), ""
        if not all(segments) or segments[2:] not in ([], ["log"]):
            raise path_not_found_error()
        self._authorize(user, request, ResourceRequest(PODS, "get", namespace, name, "log"))
        scope = await self._workloads.find_namespace_uid(namespace)
        pods = await self._on_disk(lambda: self._archive.list_pods(scope))
        pods = _select_pods(pods, name, request.query)
        if not segments[2:]:
            return json_response({"items": [_pod_to_json(pod) for pod in pods]})
        lines = None
        if pods:
            index = _select_container(pods[0], request.query)
            lines = await self._on_disk(lambda: self._archive.read_log(scope, pods[0], index))
        if lines is None:
            raise StatusError("NotFound", f'no log of a deleted pod "{name}" is kept')
        if request.query.get("tailLines"):
            lines = lines[max(0, len(lines) - request.query.get_int("tailLines")) :]
        has_times = request.query.get_bool("timestamps")
        text = "".join(f"{time} {line}\n" if has_times else f"{line}\n" for time, line in lines)
        return Response(200, text.encode(), b"text/plain; charset=utf-8")


def _decode(body: bytes, kind: type[_T]) -> _T:
    try:
        return msgspec.json.decode(body, type=kind)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise bad_request(f"the report cannot be read: {error}") from error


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


def _select_pods(pods: list[DeletedPod], name: str, query: QueryParameters) -> list[DeletedPod]:
    try:
        selector = parse_selector(query.get("labelSelector", ""), "labelSelector")
    except Invalid as error:
        raise bad_request(error.message) from error
    selected = [
        pod
        for pod in pods
        if name in ("", pod.name)
        and query.get("uid", "") in ("", pod.uid)
        and query.get("owner", "") in ("", pod.workload, pod.controller)
        and (pod.failure or not query.get_bool("failed"))
        and selector.matches(pod.labels)
    ]
    return selected[: query.get_int("limit") or None]


def _select_container(pod: DeletedPod, query: QueryParameters) -> int:
    for index, run in enumerate(pod.containers):
        is_named = query.get("container", "") in ("", run.name)
        if is_named and query.get("restartCount", "") in ("", str(run.restart_count)):
            return index
    names = ", ".join(dict.fromkeys(run.name for run in pod.containers))
    raise StatusError("NotFound", f'pod "{pod.name}" has no such log; these had output: {names}')


def _pod_to_json(pod: DeletedPod) -> dict[str, Any]:
    fields = msgspec.structs.asdict(pod)
    for name in ("created", "deleted"):
        fields[name] = rfc3339(datetime.fromtimestamp(fields.pop(f"{name}_s"), UTC))
    return fields
