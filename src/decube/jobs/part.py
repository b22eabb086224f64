"""Wires the services of jobs together, and gives the server their routes, RPCs and tasks."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Final

from decube.access.namespace_trust import NamespaceTrust
from decube.access.permissions import Permission
from decube.access.run_tokens import RunTokenHooks
from decube.jobs.admission import AdmittedObjects, NamespaceAdmission
from decube.jobs.api.authorization import JobAuthorization
from decube.jobs.api.local_access import LocalAccess
from decube.jobs.api.owners import Owners
from decube.jobs.api.resources import StoredJobResources
from decube.jobs.api.rest.actions import ActionRoutes
from decube.jobs.api.rest.authentication import authenticated
from decube.jobs.api.rest.choices import ChoiceRoutes
from decube.jobs.api.rest.executors import ExecutorLabelRoutes, ExecutorRoutes
from decube.jobs.api.rest.files import STREAMED_SUFFIX, FileRoutes
from decube.jobs.api.rest.jobs import JobRoutes, refine_job_schemas
from decube.jobs.api.rest.logs import LogRoutes
from decube.jobs.api.rest.pruning import PruningRoutes
from decube.jobs.api.rest.runs import RunRoutes
from decube.jobs.api.rest.schedules import ScheduleRoutes
from decube.jobs.api.rest.secrets import SecretRoutes
from decube.jobs.api.rest.shared_secrets import SharedSecretRoutes
from decube.jobs.api.rest.steps import StepRoutes
from decube.jobs.api.rest.triggers import DeliveryRoutes, TriggerRoutes
from decube.jobs.api.rest.trust import TrustRoutes
from decube.jobs.api.services import JobServices
from decube.jobs.artifacts.retention import FileRetention
from decube.jobs.artifacts.service import ArtifactService
from decube.jobs.artifacts.storage import FileStorage
from decube.jobs.choices.parameters import ComputedChoices
from decube.jobs.choices.service import ChoiceService
from decube.jobs.compat.octavius.registrations import OctaviusRegistrations
from decube.jobs.definitions.account_policy import AccountPolicy
from decube.jobs.definitions.catalog import JobCatalog
from decube.jobs.definitions.secret_sources.policy import SecretPolicy
from decube.jobs.definitions.secret_sources.reader import SecretSources
from decube.jobs.definitions.secret_sources.shared import SharedSecretService
from decube.jobs.definitions.secret_sources.vault import VaultClient
from decube.jobs.definitions.secrets import SecretCipher, SecretService
from decube.jobs.definitions.service import DefinitionService
from decube.jobs.identity.oidc import OidcIssuer
from decube.jobs.identity.rest import OidcRoutes
from decube.jobs.identity.tokens import RunTokens
from decube.jobs.key_rotation import KeyRotation
from decube.jobs.logs.run_lookup import StoredRunLookup
from decube.jobs.logs.service import open_logs
from decube.jobs.logs.storage import LOGS_FOLDER
from decube.jobs.metrics.automation import AutomationMetrics
from decube.jobs.metrics.queues import QueueMetrics
from decube.jobs.metrics.transitions import TransitionMetrics
from decube.jobs.notifications.failures import delete_expired_failures
from decube.jobs.notifications.sender import LazyDelivery, NotificationSender
from decube.jobs.problems import JobProblems
from decube.jobs.pruning import Pruner
from decube.jobs.quotas import JobQuotas
from decube.jobs.runs.dispatch.dispatcher import Dispatcher
from decube.jobs.runs.dispatch.environment import EnvironmentBuilder
from decube.jobs.runs.dispatch.sessions import ExecutorSessions
from decube.jobs.runs.dispatch.unsupported_images import fail_unsupported_images
from decube.jobs.runs.history import RunHistory
from decube.jobs.runs.indexer import RunIndexer
from decube.jobs.runs.service import RunService
from decube.jobs.runs.storage import RunStorage
from decube.jobs.schedules.launcher import ScheduleLauncher, ScheduleTimer
from decube.jobs.schedules.runs import QueueSubmitter
from decube.jobs.schedules.service import ScheduleService
from decube.jobs.schedules.types import SCHEDULES
from decube.jobs.sources.service import SourceService
from decube.jobs.sources.wiring import JobSources
from decube.jobs.teams.content import JobContent
from decube.jobs.teams.usage import StorageMeter
from decube.jobs.triggers.receiver import DeliveryReceiver
from decube.jobs.triggers.retention import DeliveryRetention
from decube.jobs.triggers.service import TriggerService
from decube.jobs.triggers.types import TRIGGERS
from decube.jobs.workflows.audit import audit_timeouts
from decube.jobs.workflows.service import WorkflowService
from decube.kit.clock import SystemClock
from decube.kit.ids import RandomIds
from decube.serving.part import GrpcCall, Part, Task
from decube.serving.problem_source import ProblemSource
from decube.serving.rest.cors import Cors
from decube.serving.rest.routing import RestRoutes, RestStreams

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping
    from pathlib import Path

    from prometheus_client import CollectorRegistry

    from decube.access.guard import Guard
    from decube.archives.location.distributed import Peers
    from decube.config.settings import Settings
    from decube.jobs.definitions.secret_sources.reader import KubernetesSecrets
    from decube.jobs.runs.types import Run
    from decube.jobs.triggers.types import Trigger
    from decube.keyring.service import Keyring
    from decube.model.problems import Problem
    from decube.objects.codec import UnreadableRows
    from decube.objects.objects import Objects
    from decube.store.protocol import Store
_LOST_EXECUTORS_INTERVAL_S: Final = 1.0
_UNSUPPORTED_IMAGES_INTERVAL_S: Final = 10.0
_GARBAGE_COLLECTION_INTERVAL_S: Final = 60.0


@dataclass(frozen=True, slots=True, kw_only=True)
class JobsNeeds:
    """The dependencies that the daemon provides to jobs."""

    store: Store
    unreadable: UnreadableRows
    settings: Settings
    data_directory: Path
    metrics: CollectorRegistry
    guard: Guard
    keyring: Keyring
    is_leader: Callable[[], bool]
    kubernetes_secrets: KubernetesSecrets
    peers: Peers | None = None
    run_tokens: RunTokenHooks = field(default_factory=RunTokenHooks)
    parse_quantity: Callable[[str], int]
    withdraw_grants: Callable[[str], Awaitable[None]]


def jobs_parts(needs: JobsNeeds) -> tuple[JobsPart, *tuple[Part, ...]]:
    """Return the server parts of jobs: DeCube's own, and Proctor's API if it is enabled."""
    jobs = JobsPart(needs)
    if not needs.settings.jobs.proctor_api:
        return (jobs,)
    from decube.jobs.compat.proctor.part import ProctorPart  # noqa: PLC0415 - rarely enabled

    return (jobs, ProctorPart(jobs.services, jobs.cors))


def _open_secrets(
    needs: JobsNeeds, admission: NamespaceAdmission
) -> tuple[SecretService, SecretSources]:
    cipher, vault = SecretCipher(needs.keyring), VaultClient(needs.settings.jobs.vault)
    shared = SharedSecretService(needs.store, cipher, needs.unreadable, admission)
    trust = NamespaceTrust(needs.store)
    sources = SecretSources(shared, needs.kubernetes_secrets, vault, trust.require, SystemClock())
    secrets = SecretService(needs.store, cipher, needs.unreadable)
    secrets.quotas = admission.quotas
    return secrets, sources


class JobsPart(Part):
    """Serves the REST and gRPC APIs of jobs, and runs dispatch, schedules and notifications."""

    def __init__(self, needs: JobsNeeds) -> None:
        store, unreadable, settings = needs.store, needs.unreadable, needs.settings
        clock, ids = SystemClock(), RandomIds()
        access = LocalAccess(needs.guard, settings, needs.data_directory)
        quotas = JobQuotas(store, clock, needs.parse_quantity)
        admission = NamespaceAdmission(store, quotas, settings)
        jobs = DefinitionService(store, unreadable, admission=admission)
        jobs.authorize_sources = SecretPolicy(needs.guard, settings.jobs.vault).authorize
        secrets, sources = _open_secrets(needs, admission)
        catalog = JobCatalog(jobs, secrets, sources)

        storage = RunStorage(store, unreadable)
        runs = RunService(store, storage, catalog, clock)
        ttl_s = int(settings.jobs.executor_ttl.seconds)
        sessions = ExecutorSessions(store, unreadable, clock=clock, ids=ids, ttl_s=ttl_s)
        environments = EnvironmentBuilder(catalog)
        dispatcher = Dispatcher(
            storage, sessions, environments.for_batch, clock, settings.node.id, quotas=quotas
        )
        dispatcher.labels.is_enforced = lambda: needs.guard.is_on
        authorization = JobAuthorization(needs.guard, storage, dispatcher.runs, catalog)
        runs.authorize_read = authorization.authorize_read

        lookup = StoredRunLookup(storage, dispatcher.runs)
        logs, self._locations = open_logs(settings, needs.data_directory, lookup, needs.peers)
        dispatcher.assigner.log_bytes_max = settings.jobs.log_max_bytes
        files = FileStorage(logs.storage.location, settings.jobs.file_max_bytes)
        artifacts = ArtifactService(files, storage, environments.build)
        runs.inputs_of, dispatcher.assigner.result_bytes_max = artifacts.inputs_of, files.bytes_max
        artifacts.grants_namespace = dispatcher.labels.grants_namespace

        stored_schedules = AdmittedObjects(store, SCHEDULES, unreadable, clock=clock, ids=ids)
        submitter = QueueSubmitter(runs, catalog, dispatcher)
        owners = Owners(store, needs.guard)
        launcher = ScheduleLauncher(stored_schedules, submitter, owners.of_schedule)
        delivery = LazyDelivery(settings.notifications, catalog.secret)
        stored_triggers = AdmittedObjects(store, TRIGGERS, unreadable, clock=clock, ids=ids)
        stored_schedules.admission = stored_triggers.admission = admission
        runs.admission = artifacts.admission = admission
        triggers = TriggerService(
            store, stored_triggers, catalog, access.authorize_runs, clock=clock, ids=ids
        )

        self.services = JobServices(
            access=access,
            authorization=authorization,
            owners=owners,
            jobs=jobs,
            catalog=catalog,
            secrets=secrets,
            shared_secrets=sources.shared,
            runs=runs,
            history=RunHistory(store, unreadable, rows_in_state=dispatcher.rows_in_state),
            dispatcher=dispatcher,
            schedules=ScheduleService(stored_schedules, submitter, launcher, clock),
            triggers=triggers,
            workflows=WorkflowService(
                storage, runs, dispatcher, clock, is_leader=self._is_leader, file_size=files.size
            ),
            logs=logs,
            artifacts=artifacts,
            environment=environments.build,
            unreadable=unreadable,
            rotate_keys=KeyRotation(store, secrets, unreadable).run,
        )
        self._needs, self._clock, self._storage = needs, clock, storage
        self._timer = ScheduleTimer(store, unreadable, launcher, is_leader=self._is_leader)
        self._sender = NotificationSender(store, runs.get, delivery, is_leader=self._is_leader)
        self._create_dependents(stored_triggers, files, admission)
        self._connect_identities(environments)

    def _create_dependents(
        self, stored_triggers: Objects[Trigger], files: FileStorage, admission: NamespaceAdmission
    ) -> None:
        """Create what builds on the services."""
        needs, services, clock, storage = self._needs, self.services, self._clock, self._storage
        store, unreadable, settings = needs.store, needs.unreadable, needs.settings
        triggers, runs = services.triggers, services.runs
        reconciler = services.dispatcher.reconciler
        reconciler.limits_of = runs.limits_of
        reconciler.restore_artifacts = services.artifacts.restore
        quotas = services.dispatcher.queue.limits.quotas
        file_history_s = min(settings.jobs.file_history.seconds, settings.jobs.history.seconds)
        self._file_retention = FileRetention(files.own_location, store, file_history_s, clock)
        self._meter = StorageMeter(storage, services.logs.storage, quotas, clock, file_history_s)
        self.content = JobContent(services, storage, self._meter, clock, needs.withdraw_grants)
        self.resources = StoredJobResources(services, storage, needs.guard)
        self.cors = Cors(settings.api.rest.cors_origins, settings.api.rest.cors_headers)
        self._pause = services.dispatcher.sessions.pause
        self._registrations = OctaviusRegistrations(store, services.secrets, unreadable)
        self._receiver = DeliveryReceiver(store, stored_triggers, triggers, runs, clock)
        self._receiver.current_owner = services.owners.current
        self._deliveries = DeliveryRetention(store, stored_triggers, self._is_leader, clock)
        self._metrics = AutomationMetrics(store, unreadable, self._receiver, self._sender)
        self._register_metrics(needs.metrics)
        self._choices = self._connect_choices()
        sources = SourceService(store, services, self._choices, admission, needs.guard)
        self._sources = JobSources(store, sources, settings.jobs.git, needs.data_directory)

    def _connect_choices(self) -> ChoiceService:
        """Check computed choices and chosen machines, whatever starts a run."""
        needs, services = self._needs, self.services
        computed = ComputedChoices(needs.guard, services.history, self._clock)
        self.computed_choices = computed
        choices = ChoiceService(services.jobs.get, computed, services.dispatcher)
        services.jobs.authorize_choices = computed.authorize_publisher
        services.runs.admit_choices = choices.admit_run
        services.schedules.admit_choices = services.triggers.admit_choices = choices.admit_stored
        services.workflows.engine.admit_steps = choices.admit_steps
        return choices

    def _connect_identities(self, environments: EnvironmentBuilder) -> None:
        """Let jobs name ServiceAccounts, and let all APIs accept the tokens of their runs."""
        needs, jobs, runs = self._needs, self.services.jobs, self.services.runs
        policy = jobs.accounts = AccountPolicy(needs.guard, needs.run_tokens)

        def secrets() -> tuple[str, ...]:
            return needs.keyring.versions("tokens").trusted

        tokens = RunTokens(policy, secrets, runs.get, jobs.get, self._clock)
        runs.require_accounts, environments.issue_token = policy.require_accounts, tokens.issue
        self.services.dispatcher.assigner.cluster_of = tokens.cluster_of
        needs.run_tokens.authenticate = tokens.authenticate
        url = needs.settings.jobs.oidc_issuer
        issuer = OidcIssuer(url, secrets, NamespaceTrust(needs.store), self._clock, RandomIds())
        self._oidc = OidcRoutes(issuer, lambda: needs.run_tokens.accounts is not None)

    def rest_routes(self, streams: RestStreams) -> RestRoutes:
        """Return the REST routes of jobs, secrets, logs, runs, executors and schedules."""
        services = self.services
        endpoints = authenticated(
            services.access.user_of,
            JobRoutes(
                services.jobs, services.schedules, services.triggers, services.dispatcher.unblock
            ),
            ChoiceRoutes(self._choices),
            SecretRoutes(services),
            SharedSecretRoutes(services.shared_secrets, services.jobs),
            LogRoutes(services.logs, streams, self.cors, services.authorization.authorize_log),
            FileRoutes(services.artifacts, services.authorization),
            PruningRoutes(Pruner(self._storage, services.logs), self._clock),
            RunRoutes(services, streams),
            StepRoutes(services),
            ActionRoutes(services),
            ExecutorRoutes(services.dispatcher, streams),
            ExecutorLabelRoutes(self._needs.store),
            TrustRoutes(self._needs.store, self._clock),
            ScheduleRoutes(services.schedules),
            TriggerRoutes(services.triggers),
            self._sources.routes,
            authorization=services.authorization,
        )
        return RestRoutes(
            *endpoints,
            DeliveryRoutes(self._receiver),
            self._oidc,
            refine_schemas=refine_job_schemas,
            streamed_suffixes=(STREAMED_SUFFIX,),
        )

    def grpc_methods(self) -> Mapping[str, GrpcCall]:
        """Return DeCube's and Octavius' RPCs. Their modules import protobuf, which is slow."""
        from decube.jobs.api.grpc import job_service_calls  # noqa: PLC0415
        from decube.jobs.compat.octavius.grpc import octavius_calls  # noqa: PLC0415

        calls = job_service_calls(self.services)
        return calls | octavius_calls(self.services, self._registrations)

    def background_tasks(self) -> tuple[Task, ...]:
        """Return the background tasks. From "lost-executors" on, only the leader writes."""
        logs, when_known = self.services.logs, self._pause.run_when_known
        return (
            Task("job-logs", logs.writer.run),
            Task("job-log-upkeep", logs.maintenance.run),
            Task("old-job-files", self._file_retention.run),
            Task("runs", self.services.dispatcher.run),
            Task("schedule-metrics", self._metrics.run),
            Task("lost-executors", self._detect_lost_executors),
            Task("unsupported-images", self._fail_unsupported_images),
            Task("old-runs", self._collect_garbage),
            Task("workflows", partial(when_known, self.services.workflows.engine.run)),
            Task("schedules", partial(when_known, self._timer.run)),
            Task("notifications", partial(when_known, self._sender.run)),
            Task("job-quotas", partial(self._meter.run, self._is_leader)),
            Task("trigger-deliveries", self._deliveries.run),
            *self._sources.tasks(self._is_leader),
        )

    def problem_sources(self) -> tuple[ProblemSource, ...]:
        """Return the sources `schedules`, `runs`, `executors` and `jobsources`."""
        problems = JobProblems(self.services, self._storage, self._clock)
        admits = self.services.access.admits

        async def of_runs() -> list[Problem]:
            of_locations = await self._locations.find_problems(LOGS_FOLDER, "runs")
            return [*await problems.of_runs(), *of_locations]

        sources = {
            "schedules": problems.of_schedules,
            "runs": of_runs,
            "executors": problems.of_executors,
        }
        own = (
            ProblemSource(
                name=name,
                find=find,
                permission=Permission("list", name),
                admits=admits,
                is_namespaced=name != "executors",
            )
            for name, find in sources.items()
        )
        return (*own, self._sources.problems)

    def health_problem(self) -> str:
        """Report logs that cannot be saved, and quotas that cannot be measured."""
        return self.services.logs.writer.problem() or self._meter.problem

    async def close(self) -> None:
        """Flush the buffered logs of runs."""
        await self.services.logs.writer.close()

    def _is_leader(self) -> bool:
        return self._needs.is_leader() and self._pause.allows_jobs

    def _register_metrics(self, registry: CollectorRegistry) -> None:
        approvals = self.services.workflows.engine.awaiting_approval
        registry.register(QueueMetrics(self.services.dispatcher, approvals, self._clock))
        registry.register(self._metrics)
        self._transitions = TransitionMetrics(registry, self._clock)
        self._storage.on_change = self._observe_change

    def _observe_change(self, old: Run, new: Run) -> None:
        """Count and audit a change of a run that this server has committed."""
        self._transitions.observe(old, new)
        if old.status.steps and (audit := self._needs.guard.audit) is not None:
            audit_timeouts(audit, RandomIds(), old, new)

    async def _detect_lost_executors(self) -> None:
        while True:
            await self._clock.sleep(_LOST_EXECUTORS_INTERVAL_S)
            if self._is_leader():
                await self.services.dispatcher.handle_lost_executors()

    async def _fail_unsupported_images(self) -> None:
        dispatcher = self.services.dispatcher
        while True:
            await self._clock.sleep(_UNSUPPORTED_IMAGES_INTERVAL_S)
            if self._is_leader():
                await fail_unsupported_images(dispatcher, self._storage, self._clock.now())

    async def _collect_garbage(self) -> None:
        """Periodically free the slots of deleted runs, delete what has expired, and index runs."""
        retention = timedelta(seconds=self._needs.settings.jobs.history.seconds)
        is_leader, history = self._is_leader, self.services.history
        indexer, has_repaired_secrets = RunIndexer(self._storage, is_leader), False
        while True:
            await self._clock.sleep(_GARBAGE_COLLECTION_INTERVAL_S)
            self.services.dispatcher.forget()
            await self._receiver.forget_deleted_triggers()
            if is_leader():
                await self._storage.free_slots()
                await self.services.dispatcher.known.prune()
                await delete_expired_failures(self._needs.store, self._clock.now())
                await history.remove(self._clock.now() - retention, is_leader)
            if is_leader():
                await indexer.maintain()
            if is_leader() and not has_repaired_secrets:
                has_repaired_secrets = True  # after a failure, each use of a secret repairs it
                await self.services.secrets.restore_line_breaks()
