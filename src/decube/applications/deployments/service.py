"""Checks the requests for deployments on any server, and stores them for the leader.

The Secrets are written first, then the operation, and last the revision, which is the lock. So a
server that stops in between leaves no lock without an operation that frees it.
"""

from __future__ import annotations

import re
import secrets
from base64 import b64encode
from contextlib import closing, contextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from decube.applications import revisions
from decube.applications.consents import Transition, find_consents, require_consents
from decube.applications.databases.admission import require_working_databases
from decube.applications.deployments.logins import check_logins, storing_logins
from decube.applications.deployments.own_secrets import (
    DeployerClient,
    read_secrets_without_values,
    require_permitted_secrets,
)
from decube.applications.deployments.submission import Submission
from decube.applications.deployments.types import (
    Deployment,
    PublicSecrets,
    Removal,
)
from decube.applications.handover import require_no_lost_files
from decube.applications.host_access import require_host_access
from decube.applications.names import labels_of, new_object, reference_of
from decube.applications.objects import Application, require_well_formed
from decube.applications.revisions import Revision
from decube.applications.rollout import objects_of_revision, objects_to_restore
from decube.applications.running_services import RunningServices
from decube.applications.shapes import require_shapes
from decube.applications.status.services import is_held
from decube.applications.variables.service import VariableService
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.client.kubernetes.own_api import connect, connect_as
from decube.client.kubernetes.permissions import is_allowed
from decube.kit.errors import Conflict, Denied, NotFound
from decube.kit.text import join_abbreviated
from decube.model.reserved_keys import DEPLOYMENTS_PREFIX
from decube.operations.records import OperationRecords
from decube.store.table import Table

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from decube.access.users import User
    from decube.applications.deployments.types import (
        DeploymentRequest,
        RemovalRequest,
        RestartRequest,
        RollbackRequest,
        ScaleRequest,
        Sources,
    )
    from decube.applications.needs import ApplicationsNeeds
    from decube.applications.projects.conflicts import Claimant
    from decube.applications.projects.service import ProjectService
    from decube.applications.projects.types import Review
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object
    from decube.kit.clock import Clock
    from decube.model.operations import OperationStatus

DEPLOYMENTS: Final = Table(DEPLOYMENTS_PREFIX, Deployment, "deployments")
_CLAIMS: Final = "persistentvolumeclaims"
_KEY_LENGTH_MAX: Final = 200
_NAMES_SHOWN_MAX: Final = 20
_WAIT_S: Final = 2.0


class DeploymentService:
    """The requests of authorized users. All methods raise `DecubeError`."""

    def __init__(self, needs: ApplicationsNeeds, projects: ProjectService, clock: Clock) -> None:
        self.records = OperationRecords(needs.store, clock, DEPLOYMENTS)
        self._needs, self._projects = needs, projects
        self.trusted, self.kubeconfig = projects.trusted, needs.kubeconfig
        self._variables = VariableService(needs.kubeconfig)

    def connect_as(
        self,
        user: User | Deployment,
        namespace: str,
        on_warning: Callable[[str], None] | None = None,
    ) -> closing[KubernetesClient]:
        """Return a client of this server's API, which authorizes and audits it as a user."""
        name = user.user if isinstance(user, Deployment) else user.name
        kubeconfig = self.kubeconfig
        new_client = partial(DeployerClient, load_client_config(kubeconfig), namespace, on_warning)
        return connect_as(kubeconfig, name, user.groups, user.extra, new_client)

    async def list_secrets(self, user: User, namespace: str, name: str) -> PublicSecrets:
        """Return what a deployment must know about an application's Secrets."""
        with self.connect_as(user, namespace) as api:
            application = Application(api, namespace, name)
            return PublicSecrets(await read_secrets_without_values(application))

    async def check(self, user: User, claimant: Claimant, request: DeploymentRequest) -> Review:
        """Raise what would reject a deployment, as far as that does not depend on its images."""
        with self._submission(user, claimant) as submission:
            return await self._check(submission, request)

    async def deploy(
        self, user: User, claimant: Claimant, request: DeploymentRequest
    ) -> Deployment:
        """Store objects as the next revision, for the leader to roll out."""
        namespace, name, objects = claimant.namespace, claimant.name, request.objects
        with self._submission(user, claimant) as submission:
            application, review = submission.application, await self._check(submission, request)
            require_no_lost_files(objects, await application.pods())
            logins = await check_logins(application, request.logins)
            stored = revisions.without_secret_data(objects)
            revision = Revision(name, namespace, stored, request.flags, origin=review.origin)
            # Nothing is written up to here, so further checks of a request belong here.
            async with (
                self._variables.changing(namespace, name, user.name, request.variables),
                storing_logins(application, logins),
            ):
                for secret in _secrets_with_data(objects):
                    await application.apply(secret)
                await _record_sources(application, revision, request.sources)
                return await submission.store(revision, timeout_s=request.timeout_s)

    async def _check(self, submission: Submission, request: DeploymentRequest) -> Review:
        application, objects = submission.application, request.objects
        require_well_formed(application.name, objects)
        require_shapes(objects)
        await submission.read_history()
        await require_permitted_secrets(application, _secrets_with_data(objects))
        await application.validate(objects)
        await _require_not_held(application, objects)
        await require_working_databases(application, objects, self._needs.listers)
        with connect(self.kubeconfig) as own:
            await require_host_access(own, application.namespace, objects)
        review = await self._projects.review(submission.claimant, objects, request.origin)
        await submission.require_no_holders(objects)
        require_consents(review.consents, request.consents)
        return review

    async def roll_back(
        self, user: User, claimant: Claimant, request: RollbackRequest
    ) -> Deployment:
        """Store an earlier revision as the next one, for the leader to roll out."""
        namespace, name = claimant.namespace, claimant.name
        with self._submission(user, claimant) as submission:
            application = submission.application
            if not (history := await submission.read_history()):
                raise application.not_found_error()
            target = revisions.rollback_target(history, request.to)
            revisions.require_intact(target)
            if not request.is_trusted and target.digest() not in await self.trusted.find(history):
                raise Conflict(
                    f"revision {target.number} was changed, or this cluster has not rolled it out",
                    hint=f"read `decube get configmap {target.name} -n {namespace} -o yaml`; "
                    "--trust applies those objects with your permissions",
                )
            objects = await objects_of_revision(application, target, history)
            claims = await application.read(["PersistentVolumeClaim"])
            restored = objects_to_restore(objects, claims)
            await application.validate(restored)
            await _require_not_held(application, restored)
            await require_working_databases(application, restored, self._needs.listers)
            await self._projects.require_no_conflicts(claimant, objects, history[-1].objects)
            if names := await self._variables.find_differences(namespace, name, target.number):
                submission.warnings.append(
                    "the next deployment returns to the stored values of "
                    f"{join_abbreviated(names, _NAMES_SHOWN_MAX)}; `decube apps env` changes them"
                )
            running = (revisions.last_deployed(history) or target).objects
            submission.warnings += [
                f"this will {change.action}"
                for change in find_consents(Transition(running, objects))
                if change.code == "drop-password"
            ]
            note = f"rollback to {target.number}"
            revision = Revision(name, namespace, objects, target.flags, note, origin=target.origin)
            revision.commit, revision.files = target.commit, target.files
            revision.files_secret = target.files_secret
            return await submission.store(revision, is_rollback=True, timeout_s=request.timeout_s)

    async def remove(self, user: User, claimant: Claimant, request: RemovalRequest) -> Deployment:
        """Take the lock of an application, for the leader to delete it."""
        namespace, name = claimant.namespace, claimant.name
        with self._submission(user, claimant) as submission:
            history = await submission.read_history()
            if not history and not await submission.application.read():
                raise submission.application.not_found_error()
            api = submission.application.api
            if request.volumes and not await is_allowed(api, "delete", _CLAIMS, namespace):
                raise Denied(f"{user.name} may not delete the volumes of {namespace}")
            await self._projects.record(namespace, name)  # while it has revisions
            flags = history[-1].flags if history else {}
            revision = Revision(name, namespace, [], flags, "removal")
            removal = Removal(volumes=request.volumes)
            return await submission.store(revision, removal=removal)

    async def restart(
        self, user: User, namespace: str, name: str, request: RestartRequest
    ) -> tuple[list[str], list[str]]:
        """Restart the containers of services, or replace their pods; see `RunningServices`."""
        with self.connect_as(user, namespace) as api:
            services = await RunningServices.of(Application(api, namespace, name))
            if request.keep_files:
                return await services.restart_next_replicas(request.services, {*request.restarted})
            return await services.restart(request.services, self.records.clock.now()), []

    async def scale(
        self, user: User, namespace: str, name: str, request: ScaleRequest
    ) -> list[str]:
        """Change the replicas of services, and return the references of their workloads."""
        with self.connect_as(user, namespace) as api:
            services = await RunningServices.of(Application(api, namespace, name))
            return await services.scale(request.replicas)

    async def get(self, namespace: str, deployment_id: str, *, waits: bool) -> Deployment | None:
        """Return a deployment. With `waits`, an unfinished one gets a moment to change."""
        deployment = await self.records.get(namespace, deployment_id)
        if deployment is None or not await self._without_earlier_namespaces([deployment]):
            return None
        if waits and deployment.is_active:
            await self.records.wait_for_change(deployment, _WAIT_S)
            return await self.records.get(namespace, deployment_id)
        return deployment

    async def statuses(self, namespace: str) -> list[OperationStatus]:
        """Return what users see of the deployments of a namespace, or of all."""
        rows = await self.records.operations(namespace)
        return [row.status() for row in await self._without_earlier_namespaces(rows)]

    async def _without_earlier_namespaces(self, rows: Sequence[Deployment]) -> list[Deployment]:
        """Leave out those of a namespace whose name another one has by now."""
        find_uid = self._needs.find_namespace_uid
        uids = {name: await find_uid(name) for name in {row.namespace for row in rows}}
        return [row for row in rows if uids[row.namespace] in ("", row.namespace_uid)]

    async def cancel(self, status: OperationStatus, user: str) -> None:
        """Let the leader stop a deployment, and restore the previous revision."""

        def can_cancel(row: object) -> bool:
            return isinstance(row, Deployment) and row.is_active and not row.cancel_obstacle

        if deployment := await self.records.get(status.namespace, status.id):
            with suppress(NotFound):
                await self.records.update(deployment, can_cancel, cancelled_by=user)
                return
        raise Conflict(f"the {status.title} cannot be cancelled any more")

    @contextmanager
    def _submission(self, user: User, claimant: Claimant) -> Iterator[Submission]:
        if old_servers := self._needs.old_servers():
            raise Conflict(
                f"applications change only once all servers are upgraded, and {old_servers[0]} "
                "is not",
                hint="finish the upgrade; until then, the `decube` of that server can deploy",
            )
        warnings: list[str] = []
        namespace = claimant.namespace
        with self.connect_as(user, namespace, warnings.append) as api:
            yield Submission(
                application=Application(api, namespace, claimant.name),
                claimant=claimant,
                user=user,
                warnings=warnings,
                records=self.records,
                projects=self._projects,
                find_namespace_uid=self._needs.find_namespace_uid,
            )


async def _require_not_held(application: Application, objects: Sequence[Object]) -> None:
    """Raise `Conflict` if a workload of a copy would not run. An update only starts Deployments."""
    references, option = set(map(reference_of, objects)), f"-n {application.namespace}"
    for reference, stored in (await application.read(("Job", "DaemonSet", "CronJob"))).items():
        if reference in references and is_held(stored):
            raise Conflict(
                f"{reference} is held in this copy, and a deployment would not start it",
                hint=f"run `decube backups start {option}`, or delete it so that it is made anew",
            )


async def _record_sources(application: Application, revision: Revision, sources: Sources) -> None:
    """Give a revision its commit, and a Secret whose keys are like `1-compose.yaml`."""
    revision.commit, revision.files = sources.commit, tuple(file.name for file in sources.files)
    data = {}
    for number, file in enumerate(sources.files, 1):
        key = re.sub(r"[^-.\w]", "_", file.name, flags=re.ASCII)[-_KEY_LENGTH_MAX:]
        data[f"{number}-{key}"] = b64encode(file.text.encode()).decode()
    if data:
        revision.files_secret = name = f"{application.name}.files-{secrets.token_hex(5)}"
        labels = labels_of(application.name)
        await application.apply(new_object("Secret", name, labels, immutable=True, data=data))


def _secrets_with_data(objects: Sequence[Object]) -> list[Object]:
    return [obj for obj in objects if obj["kind"] == "Secret" and "data" in obj]
