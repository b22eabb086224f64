"""The controller of HelmCharts: runs Helm whenever the inputs of a release have changed.

Only the deletion of a HelmChart, which its finalizer records, uninstalls. A failure is the chart's
problem and not the server's: it goes into the condition `Ready`, and is retried with backoff.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from dataclasses import dataclass, field
from datetime import datetime
from typing import TYPE_CHECKING, Final, override

from decube.access.users import service_account_user_name
from decube.controllers.runtime.controller import CustomQueueController
from decube.controllers.runtime.snapshot import CachedObject
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.errors import Unavailable
from decube.kit.ids import RandomIds
from decube.kit.net.addresses import Address
from decube.kube.charts.specs import (
    CHART_DEFINITION,
    account_of,
    notes_on_ignored_fields,
    referenced_objects,
)
from decube.kube.conditions import find_condition
from decube.kube.errors import ignore_status
from decube.kube.kinds import CUSTOM_RESOURCE_DEFINITIONS, NAMESPACES, SECRETS, SERVICE_ACCOUNTS
from decube.kube.metadata import ObjectKey, annotations_of, is_terminating, key_of, uid_of
from decube.orchestrator.charts import helm
from decube.orchestrator.charts.failure import ChartFailure
from decube.orchestrator.charts.inputs import mask, read_inputs
from decube.orchestrator.charts.releases import Release
from decube.orchestrator.charts.repositories import fetch_archive
from decube.orchestrator.charts.status import FINALIZER, ChartWriter
from decube.reconcile.informer import list_and_watch

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.controllers.runtime.controller import ControllerContext
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object
    from decube.orchestrator.charts.config import ChartConfig
    from decube.orchestrator.charts.inputs import ChartInputs
    from decube.reconcile.informer import EntryChange
    from decube.reconcile.queue import WorkQueue
    from decube.registry.storage.selection import IndexedObjectFields

_KEEP_ANNOTATION: Final = "decube.io/keep-release"
_RETRY_ANNOTATION: Final = "decube.io/retry"
_OWNER_LABEL: Final = "decube.io/chart-uid"
_REVISION_LABEL: Final = "decube.io/chart-revision"
"""Helm copies labels to later revisions, so the number tells ours from those of a user's Helm."""
_RETRIES: Final = BackoffPolicy(initial_s=5.0, max_s=900.0, jitter=0.2)
_WORKERS_PER_NAMESPACE: Final = 2
_BUSY_RETRY_S: Final = 1.0
_TOKEN_LIFETIME_S: Final = helm.TIME_S_MAX + 600


@dataclass
class _ChartState:
    """What the leader remembers of a chart. Only a change of `attempted` ends a backoff early."""

    secret_keys: frozenset[bytes] = frozenset()
    attempted: object = None
    backoff: Backoff = field(default_factory=lambda: Backoff(_RETRIES))
    retry_at_s: float = 0.0


class HelmChartController(CustomQueueController[ObjectKey]):
    """Installs, upgrades and uninstalls the releases of HelmCharts."""

    name = "helm-chart-controller"
    workers = 4

    def __init__(self, config: ChartConfig, charts: ResourceKind, configs: ResourceKind) -> None:
        self._config = config
        self._charts = charts
        self._configs = configs
        self._states: dict[ObjectKey, _ChartState] = {}
        self._busy: Counter[str] = Counter()

    @override
    async def feed_work_queue(
        self, context: ControllerContext, queue: WorkQueue[ObjectKey]
    ) -> None:
        def on_chart(changes: Iterable[EntryChange[IndexedObjectFields]]) -> None:
            for old, new in changes:
                if entry := new or old:
                    queue.add(CachedObject(self._charts, entry).key)

        def on_secret(changes: Iterable[EntryChange[IndexedObjectFields]]) -> None:
            changed = {entry.row.key for change in changes for entry in change if entry}
            for key, state in self._states.items():
                if not changed.isdisjoint(state.secret_keys):
                    queue.add(key)

        handlers = ((self._charts, on_chart), (self._configs, on_chart), (SECRETS, on_secret))
        async with asyncio.TaskGroup() as tasks:
            for kind, handle in handlers:
                informer = list_and_watch(context.watch_cache_of_kind(kind), handle)
                tasks.create_task(informer, name=f"{self.name}-{kind.resource}")

    @override
    async def reconcile(self, key: ObjectKey, context: ControllerContext) -> float | None:
        namespace = key[0]
        if self._busy[namespace] >= _WORKERS_PER_NAMESPACE:  # One team must not take all workers.
            return _BUSY_RETRY_S
        self._busy[namespace] += 1
        try:
            if (chart := await _read(context, self._charts, key)) is None:
                self._states.pop(key, None)
                return None
            return await self._reconcile_with_backoff(chart, context)
        finally:
            self._busy -= Counter([namespace])

    async def _reconcile_with_backoff(
        self, chart: Object, context: ControllerContext
    ) -> float | None:
        key, writer = key_of(chart), ChartWriter(context, self._charts, chart)
        state = self._states.setdefault(key, _ChartState())
        config = (await _read(context, self._configs, key) or {}).get("spec", {})
        named = referenced_objects(chart["spec"]) + referenced_objects(config)
        state.secret_keys = frozenset(SECRETS.key(key[0], name) for _, name in named)
        inputs: ChartInputs | ChartFailure | None = None
        if not is_terminating(chart):
            try:
                inputs = await read_inputs(context.registry, chart, config)
                inputs.spec[_RETRY_ANNOTATION] = annotations_of(chart).get(_RETRY_ANNOTATION, "")
            except ChartFailure as failure:
                inputs = failure
        attempt = (uid_of(chart), annotations_of(chart), self._fingerprint(inputs))
        if attempt != state.attempted:
            state.attempted, state.retry_at_s = attempt, 0.0
            state.backoff.reset()
        if (wait_s := state.retry_at_s - context.clock.monotonic_s()) > 0:
            return wait_s
        try:
            if inputs is None:
                await self._finalize(chart, context, writer)
            elif isinstance(inputs, ChartFailure):
                raise inputs
            else:
                await self._deploy(chart, inputs, context, writer)
        except ChartFailure as failure:
            delay_s = state.backoff.next_delay_s()
            state.retry_at_s = context.clock.monotonic_s() + delay_s
            await writer.report("False", failure.reason, str(failure))
            return delay_s
        return None

    def _fingerprint(self, inputs: ChartInputs | ChartFailure | None) -> object:
        if inputs is None or isinstance(inputs, ChartFailure):
            return str(inputs)
        digest = inputs.digest(self._config.identity.secret)
        return digest, hash((inputs.login, inputs.docker_config, inputs.ca_pem))

    async def _deploy(
        self, chart: Object, inputs: ChartInputs, context: ControllerContext, writer: ChartWriter
    ) -> None:
        digest, status = inputs.digest(self._config.identity.secret), chart.get("status", {})
        ready: Object = find_condition(status.get("conditions"), "Ready")
        is_unchanged = status.get("inputsDigest") == digest
        is_aborted = inputs.spec.get("failurePolicy") == "abort" and (
            ready.get("reason") == helm.HELM_FAILED
        )
        if is_unchanged and (ready.get("status") == "True" or is_aborted):
            if status.get("observedGeneration") != chart["metadata"]["generation"]:
                await writer.report(ready["status"], ready["reason"], ready["message"])
            return
        if not (is_unchanged and ready.get("status") == "False"):  # A retry is still a problem.
            await writer.report("Unknown", "Deploying", "Helm is running", inputsDigest=digest)
        release = await self._open_release(chart, context)
        archive = await fetch_archive(self._config.options, inputs)
        number = await _unlock(release, context) + 1
        if not await writer.set_finalizer(is_present=True):  # Until now, nothing was installed.
            return
        labels = {_OWNER_LABEL: uid_of(chart), _REVISION_LABEL: str(number)}
        try:
            await helm.install_or_upgrade(release, inputs, archive, labels)
        except ChartFailure as failure:
            masked = await asyncio.to_thread(mask, str(failure), inputs.secret_values)
            raise ChartFailure(failure.reason, masked) from None
        deployed = await release.last_revision()
        name = await release.chart_of(deployed) if deployed else "the chart"
        notes = notes_on_ignored_fields(inputs.spec)
        message = "; ".join([f"{name} is deployed as revision {number}", *notes])
        await writer.report("True", "Deployed", message, chart=name, revision=number)

    async def _finalize(
        self, chart: Object, context: ControllerContext, writer: ChartWriter
    ) -> None:
        if FINALIZER not in (chart["metadata"].get("finalizers") or ()):
            return
        containers = (
            await _read(context, NAMESPACES, ("", key_of(chart)[0])),
            await _read(context, CUSTOM_RESOURCE_DEFINITIONS, ("", CHART_DEFINITION)),
        )
        # The deletion of a namespace or of the CRD is no order to uninstall this release.
        is_swept = any(found is None or is_terminating(found) for found in containers)
        if not is_swept and annotations_of(chart).get(_KEEP_ANNOTATION) != "true":
            try:
                await self._uninstall(chart, context)
            except ChartFailure as failure:
                remedy = f"the annotation {_KEEP_ANNOTATION}=true deletes only the HelmChart"
                raise ChartFailure("UninstallFailed", f"{str(failure)[:800]}; {remedy}") from None
        await writer.set_finalizer(is_present=False)

    async def _uninstall(self, chart: Object, context: ControllerContext) -> None:
        release = await self._open_release(chart, context)
        last = await release.last_revision()
        if last is not None and last.labels.get(_OWNER_LABEL) == uid_of(chart):
            # All values of the release: the Secrets that gave them may be gone or have changed.
            values = await release.values_of(last)
            try:
                await helm.uninstall(release, chart["spec"])
            except ChartFailure as failure:
                masked = await asyncio.to_thread(mask, str(failure), [values])
                raise ChartFailure(failure.reason, masked) from None

    async def _open_release(self, chart: Object, context: ControllerContext) -> Release:
        """Return the release of a chart, with a new token of its ServiceAccount."""
        (namespace, name), spec, key = key_of(chart), chart["spec"], self._config.token_key
        account = await _read(context, SERVICE_ACCOUNTS, (namespace, account_of(spec)))
        if account is None:
            raise ChartFailure(
                "InputMissing",
                f"the ServiceAccount {namespace}/{account_of(spec)} does not exist: create it with "
                "the permissions that the chart needs, or set spec.serviceAccountName",
            )
        if self._config.servers.own is None:
            raise Unavailable("the Kubernetes API is still starting")
        now_s = int(context.clock.unix_s())
        subject = {"name": account_of(spec), "uid": uid_of(account)}
        claims = {
            "aud": list(key.audiences),
            "exp": now_s + _TOKEN_LIFETIME_S,
            "iat": now_s,
            "iss": key.issuer,
            "jti": RandomIds().uid(),
            "kubernetes.io": {"namespace": namespace, "serviceaccount": subject},
            "nbf": now_s,
            "sub": service_account_user_name(namespace, account_of(spec)),
        }
        return Release(
            driver=chart["spec"].get("driver", "secret"),
            namespace=spec.get("targetNamespace") or namespace,
            name=name,
            server=f"https://{Address(*self._config.servers.own)}",
            ca_pem=self._config.identity.ca_bundle,
            token=key.sign(claims),
            directory=self._config.options.directory,
        )


async def _read(context: ControllerContext, kind: ResourceKind, key: ObjectKey) -> Object | None:
    """Read from the store: a stale cache would let Helm run twice, or with old values."""
    with ignore_status("NotFound"):
        return dict(await context.registry.get(kind, *key))
    return None


async def _unlock(release: Release, context: ControllerContext) -> int:
    """End a revision whose Helm is gone. Return the number of the last revision, or 0."""
    if (last := await release.last_revision()) is None:
        return 0
    if last.is_pending:
        age_s = (context.clock.now() - datetime.fromisoformat(last.created)).total_seconds()
        if last.labels.get(_REVISION_LABEL) != str(last.number) and age_s < helm.TIME_S_MAX:
            raise ChartFailure(
                "ReleaseLocked",
                f"another Helm works on revision {last.number}, which has an hour to end; if that "
                f"Helm is gone, run `helm rollback -n {release.namespace} {release.name}`",
            )
        await release.mark_as_failed(last)
    return last.number
