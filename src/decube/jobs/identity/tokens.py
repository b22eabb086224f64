"""Issues and authenticates the tokens of runs.

    decube_run_RUN_ATTEMPT_ACCOUNT_MAC

Nothing is stored: every server derives the same token from the cluster's secret. It is no JWT, so
nobody can verify it without asking a server, which reads the run for every request. The token is
valid while that attempt is active on an executor whose session is alive, within the job's timeout,
and while the ServiceAccount with that uid exists. So it needs neither renewal nor revocation.
"""

from __future__ import annotations

import hashlib
import hmac
import re
from datetime import datetime
from typing import TYPE_CHECKING, Final

from decube.access.authentication.jwt import token_error
from decube.access.users import User, service_account_groups, service_account_user_name
from decube.jobs.definitions.service_accounts import account_of, accounts_of
from decube.jobs.protocol import RunCluster
from decube.jobs.runs.states import is_finished
from decube.kit.errors import Conflict, Corrupt, NotFound
from decube.model.run_tokens import RUN_TOKEN_PREFIX, ActingRun

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from decube.jobs.definitions.account_policy import AccountPolicy
    from decube.jobs.runs.types import Run
    from decube.jobs.types import Job
    from decube.kit.clock import Clock

_TOKEN: Final = re.compile(
    RUN_TOKEN_PREFIX + r"([0-9]{1,20})_([0-9]{1,9})_([0-9a-f]{16})_[0-9a-f]{64}"
)
_PURPOSE: Final = b"decube run tokens v1"
_TIMEOUT_MARGIN_S: Final = 600
"""For pulling an image and for the grace period. The end of the attempt normally comes first."""
_CONFIRMATION_POLL_S: Final = 0.25
_CONFIRMATION_POLLS_MAX: Final = 20


class RunTokens:
    """Issues and authenticates tokens. `secrets` returns the trusted ones; the first signs."""

    def __init__(
        self,
        policy: AccountPolicy,
        secrets: Callable[[], Sequence[str]],
        get_run: Callable[[str], Awaitable[Run]],
        get_job: Callable[[str], Awaitable[Job]],
        clock: Clock,
    ) -> None:
        self._policy = policy
        self._secrets = secrets
        self._get_run = get_run
        self._get_job = get_job
        self._clock = clock

    async def issue(self, run: Run) -> str:
        """Return the token of a run's current attempt; if it is pending, of the next one.

        Raises `NotFound` if it can never have one, and another `DecubeError` if not now.
        """
        spec, status = run.spec, run.status
        account = account_of(spec.job, spec.task.service_account)
        state = await self._policy.find(spec.job, account)
        is_pending = status.state == "PENDING"
        if is_pending and spec.secret_names:
            await self._require_unchanged_account(run)
        attempt = status.attempt + is_pending
        return _token_of(self._secrets()[0], run.metadata.name, attempt, _digest(state.uid))

    def cluster_of(self, run: Run) -> RunCluster | None:
        """Return how a run reaches the cluster; None if it cannot, so that it does not start."""
        try:
            source = self._policy.source(run.spec.job)
        except Conflict:
            return None
        namespace = account_of(run.spec.job, run.spec.task.service_account).namespace
        return RunCluster(namespace=namespace, ca_pem=source.ca_pem, servers=source.servers())

    async def authenticate(self, token: str) -> User:
        """Return the user of a token. Raises `Unauthenticated` and `Unavailable`."""
        parts = _TOKEN.fullmatch(token)
        if parts is None or not any(
            hmac.compare_digest(token, _token_of(secret, parts[1], int(parts[2]), parts[3]))
            for secret in self._secrets()
        ):
            raise token_error("it is not the token of a run of this cluster")
        run = await self._active_run(parts[1], int(parts[2]))
        spec = run.spec
        account = account_of(spec.job, spec.task.service_account)
        try:
            state = await self._policy.source(spec.job).find(*account)
        except (Conflict, Corrupt) as error:
            raise token_error(error.message) from error
        issued_s = _unix_s(run.status.assigned_at)
        if state is None or _digest(state.uid) != parts[3] or issued_s < state.revoked_before_s:
            raise token_error(f"its ServiceAccount {account} was deleted")
        return User(
            name=service_account_user_name(*account),
            groups=service_account_groups(account.namespace),
            uid=state.uid,
            method="run-token",
            credential=f"{parts[1]}.{parts[2]}",
            extra=_acting_run(run).as_user_extra(),
        )

    async def _active_run(self, run_id: str, attempt: int) -> Run:
        """Read a run whose attempt is active. After a rollback, its executor must confirm that."""
        for _ in range(_CONFIRMATION_POLLS_MAX):
            try:
                run = await self._get_run(run_id)
            except (NotFound, Corrupt) as error:
                raise token_error(f"its run {run_id} is unknown") from error
            status = run.status
            if is_finished(run) or not (status.is_restored or status.is_in_doubt):
                if reason := _why_inactive(run, attempt, self._clock.unix_s()):
                    raise token_error(f"its run {run_id} {reason}")
                return run
            await self._clock.sleep(_CONFIRMATION_POLL_S)
        raise token_error(
            f"the store went back in time, and no executor has confirmed its run {run_id}"
        )

    async def _require_unchanged_account(self, run: Run) -> None:
        """Keep a queued run from getting secrets that the account's right does not protect."""
        name = run.spec.job
        account = account_of(name, run.spec.task.service_account)
        job = (await self._get_job(name)).spec
        shared = {secret.shared for secret in run.spec.secret_options if secret.shared}
        if account not in accounts_of(name, job):
            change = f"does not run as ServiceAccount {account}"
        elif dropped := shared - {secret.shared for secret in job.env_vars.secrets}:
            change = f"does not use the shared secret {min(dropped)}"
        else:
            return
        raise NotFound(
            f"job {name} {change} any more: `decube jobs retry "
            f"{run.spec.parent or run.metadata.name}` starts the run again"
        )


def _token_of(secret: str, run_id: str, attempt: int, account: str) -> str:
    key = hmac.digest(secret.encode(), _PURPOSE, "sha256")
    signed = f"{RUN_TOKEN_PREFIX}{run_id}_{attempt}_{account}"
    return f"{signed}_{hmac.digest(key, signed.encode(), 'sha256').hex()}"


def _why_inactive(run: Run, attempt: int, now_s: float) -> str:
    """Return why an attempt may not act; "" if it may."""
    status, task = run.status, run.spec.task
    if is_finished(run):
        return "has ended"
    if status.attempt != attempt or status.state == "PENDING":
        return f"is not in attempt {attempt} any more"
    if status.state == "LOST":
        return "has lost its executor"
    if not task.service_account:
        return "lost its ServiceAccount when the store went back in time"
    age_s = now_s - _unix_s(status.started_at or status.assigned_at)
    is_overdue = task.timeout_seconds and age_s > task.timeout_seconds + _TIMEOUT_MARGIN_S
    return "has exceeded its timeout" if is_overdue else ""


def _acting_run(run: Run) -> ActingRun:
    spec = run.spec
    return ActingRun(
        id=run.metadata.name,
        job=spec.job,
        requester=spec.user,
        approvers=spec.approvers,
        workflow=spec.parent,
        step=spec.step,
    )


def _digest(uid: str) -> str:
    return hashlib.sha256(uid.encode()).hexdigest()[:16]


def _unix_s(timestamp: str) -> float:
    return datetime.fromisoformat(timestamp).timestamp()
