"""Decides who may give a job a ServiceAccount, and whether this server can run it with one.

Whoever chooses what a job executes can act as its account. So every such change needs the right
that yields a token directly: `create` on `serviceaccounts/token`. Running the job needs none.

So does a step that alters the job that it names. That job can get its account later, so a workflow
records the accounts for which its publisher was authorized, and each new run compares them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.access.permissions import Attributes, Permission
from decube.jobs.definitions.service_accounts import accounts_of
from decube.jobs.definitions.steps import OVERRIDES, jobs_named_by
from decube.jobs.namespaces import beside
from decube.kit.errors import Conflict, Denied, NotFound

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.access.guard import Guard
    from decube.access.run_tokens import AccountSource, AccountState, RunTokenHooks
    from decube.access.users import User
    from decube.jobs.definitions.service_accounts import Account
    from decube.jobs.types import Job, JobSpec, Step, StepJob

_USE: Final = Permission("create", "serviceaccounts/token", "")
_ALTERED: Final = "decube.io/altered-accounts"


class AccountPolicy:
    """Authorizes changes of jobs that have accounts, and looks these up. It fails closed."""

    def __init__(self, guard: Guard, hooks: RunTokenHooks) -> None:
        self._guard = guard
        self._hooks = hooks

    def source(self, job: str) -> AccountSource:
        """Return the cluster's accounts. Raises `Conflict` if runs cannot have an identity."""
        if self._hooks.accounts is None:
            raise Conflict(
                f"job {job} has a service_account, but this server has no Kubernetes API: start it "
                "with `decube up --orchestrator`"
            )
        if not self._guard.is_on:
            raise Conflict(
                f"job {job} has a service_account, which needs access control: turn it on with "
                "`decube access init`"
            )
        return self._hooks.accounts

    def authorize_change(
        self, user: User | None, job: str, spec: JobSpec, jobs: Mapping[str, StepJob]
    ) -> set[Account]:
        """Check that a user may publish or change a job. Return the accounts that its steps alter.

        `jobs` are those that its steps name. Raises `Denied`, `Conflict` and `Invalid`.
        """
        altered = _altered_accounts(job, spec, jobs)
        for account in sorted(accounts_of(job, spec) | altered):
            self.source(job)
            self._authorize_use(user, job, account)
        return altered

    def authorize_replacement(self, user: User | None, job: str, stored: JobSpec) -> None:
        """Like `authorize_change`, but an account can be removed while it cannot be used."""
        if self._guard.is_on:
            for account in sorted(accounts_of(job, stored)):
                self._authorize_use(user, job, account)

    async def require_accounts(self, job: str, spec: JobSpec, jobs: Mapping[str, StepJob]) -> None:
        """Reject a new run unless all accounts of its steps can be used. Raises like `find`."""
        for account in sorted(accounts_of(job, spec) | _accounts_of_all(job, jobs)):
            await self.find(job, account)

    async def find(self, job: str, account: Account) -> AccountState:
        """Look up the account of a job. Raises `NotFound`, and like `source`."""
        if (state := await self.source(job).find(*account)) is None:
            raise NotFound(
                f"ServiceAccount {account} of job {job} does not exist: create it with `kubectl "
                f"create serviceaccount {account.name} -n {account.namespace}`"
            )
        return state

    def _authorize_use(self, user: User | None, job: str, account: Account) -> None:
        if user is None:
            raise Denied(f"job {job} runs as ServiceAccount {account}: only a user can change it")
        try:
            self._guard.check(user, Attributes(_USE, *account))
        except Denied as error:
            raise Denied(
                f"{user.name} may not publish or change job {job}, because it runs as "
                f"ServiceAccount {account}: that needs the verb create on serviceaccounts/token "
                f"for {account.name} in the namespace {account.namespace}",
                user=user.name,
                hint="the roles edit and admin have it; see `decube manual runbooks`",
            ) from error


def with_altered_accounts(annotations: Mapping[str, str], altered: set[Account]) -> dict[str, str]:
    """Return the annotations of a job with the result of `authorize_change`."""
    others = {key: value for key, value in annotations.items() if key != _ALTERED}
    return others | {_ALTERED: ",".join(map(str, sorted(altered)))} if altered else others


def require_authorized_steps(workflow: Job, jobs: Mapping[str, StepJob]) -> None:
    """Raise `Denied` if steps alter a job whose account is newer than their workflow."""
    name, authorized = workflow.metadata.name, workflow.metadata.annotations.get(_ALTERED, "")
    altered = map(str, _altered_accounts(name, workflow.spec, jobs))
    if unauthorized := set(altered).difference(authorized.split(",")):
        raise Denied(
            f"workflow {name} changes the machines, files or limits of a job that now runs as "
            f"ServiceAccount {min(unauthorized)}: somebody who may use that account must publish "
            "the workflow again",
            hint="see `decube manual runbooks#who-may-publish-it`",
        )


def _altered_accounts(workflow: str, spec: JobSpec, jobs: Mapping[str, StepJob]) -> set[Account]:
    alters_all = spec.requires or spec.choose_machines or spec.workflow_timeout_seconds
    steps = [step for step in spec.steps if alters_all or _alters(step)]
    return _accounts_of_all(workflow, jobs_named_by(steps, jobs))


def _accounts_of_all(workflow: str, jobs: Mapping[str, StepJob]) -> set[Account]:
    found = (accounts_of(beside(workflow, name), job.spec) for name, job in jobs.items())
    return {account for accounts in found for account in accounts}


def _alters(step: Step) -> bool:
    """Return whether a step does more with the job that it names than its requester could."""
    has_files = any(taken.file and not taken.name for taken in step.inputs)
    has_overrides = any(getattr(step, field) is not None for field in OVERRIDES)
    return has_files or has_overrides or bool(step.requires or step.fan_out)
