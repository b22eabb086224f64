"""The user-facing operations on triggers: create, update, pause, replace the secret, delete.

Whoever knows a trigger's secret starts runs as its owner. So each operation that changes what runs,
or reveals a secret, authorizes its user like a run and makes that user the owner.
"""

from __future__ import annotations

import asyncio
import base64
import hashlib
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from decube.jobs.definitions.choice_rules import AdmitChoices, admit_any
from decube.jobs.definitions.listing import list_query
from decube.jobs.namespaces import GLOBAL, beside
from decube.jobs.runs.requesters import requesters_behind
from decube.jobs.triggers.rows import REVOCATIONS
from decube.jobs.triggers.types import (
    TRIGGERS,
    PayloadCondition,
    Scheme,
    Trigger,
    TriggerSpec,
)
from decube.jobs.types import MachineChoice
from decube.kit.errors import Conflict, Corrupt, DecubeError, Denied, Invalid, NotFound
from decube.model.metadata import ObjectMeta
from decube.model.names import quoted
from decube.model.timestamps import rfc3339
from decube.notifications.webhook_signatures import SECRET_PREFIX, decode_secret
from decube.objects.objects import Companions
from decube.store.table import TableWrite, commit

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from decube.access.users import User
    from decube.jobs.definitions.catalog import JobCatalog
    from decube.jobs.types import Job
    from decube.kit.clock import Clock
    from decube.kit.ids import Ids
    from decube.objects.objects import Objects
    from decube.objects.pagination import Page
    from decube.store.protocol import Store

SECRET_BYTES_MIN: Final = 16
SECRET_LENGTH_MAX: Final = 1024
KEEP_PREVIOUS_S_MAX: Final = 7 * 24 * 3600
_WARNINGS_MAX: Final = 20
# No parameter can have these names, so the encrypted arguments of a run are no trigger's secret.
_CURRENT, _PREVIOUS = "current secret", "previous secret"


class TriggerChange(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A partial update of a trigger. Absent fields keep their values.

    `from_payload` maps parameters to paths in the JSON payload, like `release.tag_name`. A delivery
    starts a run only if all `conditions` hold.
    """

    job: str | UnsetType = UNSET
    arguments: dict[str, str] | UnsetType = UNSET
    machines: MachineChoice | UnsetType = UNSET
    from_payload: dict[str, str] | UnsetType = UNSET
    conditions: tuple[PayloadCondition, ...] | UnsetType = UNSET

    def applied_to(self, spec: TriggerSpec, user: User) -> TriggerSpec:
        """Return `spec` with this update applied, and with `user` as its owner."""
        names = TriggerChange.__struct_fields__
        given = {name: value for name in names if (value := getattr(self, name)) is not UNSET}
        authors = {*spec.earlier_users, spec.user, *requesters_behind(user)}
        earlier = tuple(sorted(authors - {"", user.name}))
        owned = replace(spec, user=user.name, groups=user.groups, method=user.method)
        return replace(owned, earlier_users=earlier, **given)


class TriggerCreation(TriggerChange, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The request that creates a trigger. Without a `secret`, the server generates one."""

    name: str
    scheme: Scheme = "standard"
    secret: str = ""

    def __repr__(self) -> str:
        return f"TriggerCreation(name={self.name!r})"


class SecretRotation(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The request that replaces a trigger's secret. Without a `secret`, the server generates one.

    The previous secret stays valid for `keep_previous_seconds`.
    """

    secret: str = ""
    keep_previous_seconds: int = 0

    def __repr__(self) -> str:
        return "SecretRotation()"


class TriggerWithSecret(NamedTuple):
    """A trigger, and its secret if that has just been generated."""

    trigger: Trigger
    secret: str = ""


class TriggerService:
    """Manages triggers on behalf of users. `authorize` raises unless a user may run a job."""

    def __init__(  # noqa: PLR0913 - its dependencies
        self,
        store: Store,
        triggers: Objects[Trigger],
        catalog: JobCatalog,
        authorize: Callable[[User, str], None],
        *,
        clock: Clock,
        ids: Ids,
    ) -> None:
        self._store = store
        self._objects = triggers
        self._catalog = catalog
        self.authorize = authorize
        self._clock = clock
        self.admit_choices: AdmitChoices = admit_any
        self._ids = ids

    async def create(self, creation: TriggerCreation, user: User) -> TriggerWithSecret:
        """Create a trigger. Raises `Invalid`, `AlreadyExists`, `NotFound` and `Denied`."""
        metadata = ObjectMeta(name=TRIGGERS.check_name(creation.name))
        spec = creation.applied_to(TriggerSpec(scheme=creation.scheme), user)
        spec = replace(spec, job=beside(metadata.name, spec.job))
        await self._admit(Trigger(metadata, spec))
        await self.admit_choices(spec.job, spec.arguments, spec.machines)
        secret = creation.secret or self._generate_secret()
        spec = await self._with_secrets(spec, {_CURRENT: secret})
        created = await self._objects.create(Trigger(metadata, spec))
        return TriggerWithSecret(created, "" if creation.secret else secret)

    async def get(self, name: str) -> Trigger:
        """Read a trigger. Raises `NotFound`."""
        return await self._objects.get("", name)

    async def list(
        self, limit: int = 0, continue_token: str = "", *, namespace: str = GLOBAL
    ) -> Page[Trigger]:
        """Read a page of the triggers of a namespace, or with `*` of all."""
        return await self._objects.list(
            list_query(namespace, limit=limit, continue_token=continue_token)
        )

    async def update(self, name: str, change: TriggerChange, user: User) -> Trigger:
        """Update a trigger. Raises like `create`, and `Conflict`."""
        old = await self.get(name)
        spec = change.applied_to(old.spec, user)
        new = replace(old, spec=replace(spec, job=beside(name, spec.job)))
        if new.spec.job != old.spec.job:
            await self._catalog.authorize(old.spec.job, user)
        await self._admit(new)
        await self.admit_choices(new.spec.job, spec.arguments, spec.machines)
        return await self._replace_spec(old, new.spec)

    async def rotate(self, name: str, rotation: SecretRotation, user: User) -> TriggerWithSecret:
        """Replace a trigger's secret. Raises like `update`."""
        keep_s = rotation.keep_previous_seconds
        if not 0 <= keep_s <= KEEP_PREVIOUS_S_MAX:
            raise Invalid(
                f"keep_previous_seconds {keep_s} is not between 0 and {KEEP_PREVIOUS_S_MAX}",
                field="keep_previous_seconds",
            )
        old = await self.get(name)
        spec = TriggerChange().applied_to(old.spec, user)
        await self._admit(replace(old, spec=spec))
        secrets = {_CURRENT: rotation.secret or self._generate_secret()}
        stored = self._catalog.open(spec.secrets)
        if rotation.secret in stored.values():
            raise Invalid("the trigger has had this secret already: use a new one", field="secret")
        if keep_s and _CURRENT in stored:
            secrets[_PREVIOUS] = stored[_CURRENT]
        rotated = await self._replace_spec(old, await self._with_secrets(spec, secrets, keep_s))
        return TriggerWithSecret(rotated, "" if rotation.secret else secrets[_CURRENT])

    async def set_paused(self, name: str, user: User, *, paused: bool) -> Trigger:
        """Pause or resume a trigger. Deliveries during the pause never start a run."""
        if not paused:
            await self._catalog.authorize((await self.get(name)).spec.job, user)

        def change(current: Trigger) -> Trigger:
            if current.spec.paused == paused:
                return current
            return replace(current, spec=replace(current.spec, paused=paused))

        return await self._objects.update("", name, change)

    async def delete(self, name: str) -> bool:
        """Delete a trigger; its runs stay. Return whether it existed. Raises `Conflict`."""
        try:
            old = await self.get(name)
        except NotFound, Corrupt, Invalid:
            return await self._objects.delete("", name)
        await commit(self._store, _revocation_of(old.spec))
        return await self._objects.delete("", name, check=partial(_require_same_spec, old))

    async def warnings_for(self, job: Job) -> Sequence[str]:
        """Return a warning for each trigger that cannot start with this definition of a job."""
        warnings: list[str] = []
        try:
            async for triggers in self._objects.pages():
                catalog = self._catalog.cached(job)
                jobs = (trigger.spec.job for trigger in triggers)
                affected = await catalog.jobs_reaching(job.metadata.name, jobs)
                for trigger in (item for item in triggers if item.spec.job in affected):
                    if reason := await self._obstacle(trigger.spec, catalog):
                        name = trigger.metadata.name
                        warnings.append(
                            f"trigger {name} cannot start job {trigger.spec.job}: {reason}"
                        )
                if len(warnings) >= _WARNINGS_MAX:
                    break
        except DecubeError as error:
            # The job is stored already, so its request must not fail.
            warnings.append(f"the triggers of the job were not checked: {error.message}")
        return warnings[:_WARNINGS_MAX]

    def valid_secrets(self, spec: TriggerSpec) -> tuple[str, ...]:
        """Return the secrets with which a delivery may be signed now. Raises `KeyMissing`."""
        secrets = self._catalog.open(spec.secrets)
        names = (_CURRENT, _PREVIOUS) if self._has_previous_secret(spec) else (_CURRENT,)
        return tuple(secrets[name] for name in names if name in secrets)

    def _has_previous_secret(self, spec: TriggerSpec) -> bool:
        return rfc3339(self._clock.now()) < spec.previous_secret_expires_at

    async def _admit(self, trigger: Trigger) -> None:
        """Authorize the owner, and validate all that is known before a delivery."""
        TRIGGERS.check(trigger)
        self.authorize(trigger.spec.owner, trigger.spec.job)
        await self._admit_to_job(trigger.spec, self._catalog)

    @staticmethod
    async def _admit_to_job(spec: TriggerSpec, catalog: JobCatalog) -> None:
        job = await catalog.get(spec.job)
        variables = job.spec.env_vars
        parameters = {parameter.name: parameter for parameter in variables.args}
        others = tuple(
            replace(parameter, required=False) if name in spec.from_payload else parameter
            for name, parameter in parameters.items()
        )
        job = replace(job, spec=replace(job.spec, env_vars=replace(variables, args=others)))
        try:
            arguments = await catalog.admit(job, spec.owner, spec.arguments)
        except Invalid as error:
            if (missing := error.field) in parameters and missing not in spec.arguments:
                hint = f"give {missing}=VALUE, or `--from-payload {missing}=PATH` for each delivery"
                error.details = {**error.details, "hint": hint}
            raise
        for name in spec.from_payload:  # A delivery replaces their defaults.
            arguments.plain.pop(name, None)
            arguments.secret.pop(name, None)
        await catalog.admit_steps(job, spec.owner, arguments)
        for name in (*spec.arguments, *spec.from_payload):
            if name not in parameters:
                raise Invalid(
                    f"job {spec.job} has no parameter {quoted(name)}",
                    field="from_payload",
                    hint=f"`decube jobs describe {spec.job}` lists the parameters",
                )
            if parameters[name].type == "file":
                raise Invalid(f"parameter {name} is a file: a trigger passes none", field=name)
            if parameters[name].secret and name in spec.arguments:
                raise Invalid(
                    f"parameter {name} is secret, and the arguments of a trigger are not",
                    field=name,
                    hint="take it from the payload, or make it a secret of the job",
                )

    async def _obstacle(self, spec: TriggerSpec, catalog: JobCatalog) -> str:
        await asyncio.sleep(0)  # cached reads never suspend
        try:
            await self._admit_to_job(spec, catalog)
        except (Invalid, Denied, NotFound) as error:
            return error.message
        return ""

    def _generate_secret(self) -> str:
        # GitLab accepts only a key of 32 bytes, the size of this digest.
        key = hashlib.sha256(self._ids.token().encode()).digest()
        return SECRET_PREFIX + base64.b64encode(key).decode()

    async def _with_secrets(
        self, spec: TriggerSpec, secrets: dict[str, str], keep_previous_s: int = 0
    ) -> TriggerSpec:
        _validate_secret(secrets[_CURRENT], spec.scheme)
        now = self._clock.now()
        expires_at = rfc3339(now + timedelta(seconds=keep_previous_s))
        return replace(
            spec,
            secrets=await self._catalog.seal(secrets),
            secret_id=self._ids.request_id(),
            secret_created_at=rfc3339(now),
            previous_secret_expires_at=expires_at if _PREVIOUS in secrets else "",
        )

    async def _replace_spec(self, old: Trigger, spec: TriggerSpec) -> Trigger:
        """Store an admitted spec, unless another user was faster. Deliveries do not interfere."""

        def change(current: Trigger) -> Trigger:
            _require_same_spec(old, current)
            return replace(current, spec=spec)

        is_rotated = spec.secret_id != old.spec.secret_id
        companions = Companions(writes=_revocation_of(old.spec).operations if is_rotated else ())
        return await self._objects.update("", old.metadata.name, change, companions=companions)


def _require_same_spec(old: Trigger, current: Trigger) -> None:
    if current.spec != old.spec:
        raise Conflict(f"trigger {old.metadata.name} has just been changed: try again")


def _revocation_of(spec: TriggerSpec) -> TableWrite:
    return REVOCATIONS.row(spec.secret_id).overwriting(b"{}")


def _validate_secret(secret: str, scheme: Scheme) -> None:
    """Raise `Invalid` for a weak or garbled secret, without naming it."""
    if len(secret) > SECRET_LENGTH_MAX or not secret.isprintable() or secret != secret.strip():
        raise Invalid(
            f"the secret must be one line of at most {SECRET_LENGTH_MAX} characters, without "
            "spaces at its ends",
            field="secret",
        )
    is_encoded = scheme == "standard" and secret.startswith(SECRET_PREFIX)
    key = decode_secret(secret) if is_encoded else secret.encode()
    if is_encoded and not key:
        raise Invalid(f"the secret is not base64 after {SECRET_PREFIX}", field="secret")
    if len(key) < SECRET_BYTES_MIN:
        raise Invalid(f"the secret has fewer than {SECRET_BYTES_MIN} bytes", field="secret")
