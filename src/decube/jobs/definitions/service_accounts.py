"""The ServiceAccounts that the definition of a job names. No I/O.

A command runs as the account of the job that contains it. So a job that a step names keeps its own
account, or has none: its author need not have the right to that of the workflow.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.jobs.namespaces import namespace_of
from decube.kit.errors import Invalid
from decube.model.names import quoted, validate_name, validate_namespace

if TYPE_CHECKING:
    from decube.jobs.types import JobSpec

_FIELD: Final = "service_account"
_KUBECONFIG: Final = "KUBECONFIG"


class Account(NamedTuple):
    """A ServiceAccount."""

    namespace: str
    name: str

    def __str__(self) -> str:
        return f"{self.namespace}/{self.name}"


def account_of(job: str, reference: str) -> Account:
    """Resolve a `service_account` in the definition of a job. Raises `Invalid`."""
    own = namespace_of(job)
    namespace, slash, name = reference.rpartition("/")
    subject = f"{_FIELD} {quoted(reference)}"
    if not own and not slash:
        raise Invalid(
            f"{subject} needs a namespace, because the job has none: write NAMESPACE/NAME",
            field=_FIELD,
        )
    if own and slash and namespace != own:
        raise Invalid(
            f"{subject} is in another namespace: a job of {own} can use only the accounts of {own}",
            field=_FIELD,
        )
    try:
        return Account(validate_namespace(own or namespace), validate_name(name))
    except Invalid as error:
        raise Invalid(f"{subject}: {error.message}", field=_FIELD) from error


def names_account(spec: JobSpec) -> bool:
    """Return whether a job, or one of its own steps, has a ServiceAccount."""
    return bool(spec.service_account) or any(step.service_account for step in spec.steps)


def accounts_of(job: str, spec: JobSpec) -> set[Account]:
    """Return the accounts of a job and of its own steps. Raises `Invalid`."""
    references = {spec.service_account, *(step.service_account for step in spec.steps)}
    return {account_of(job, reference) for reference in references if reference}


def validate_accounts(job: str, spec: JobSpec) -> None:
    """Validate how a job and its steps name accounts. Raises `Invalid`."""
    for step in spec.steps:
        if step.service_account is not None and not (step.command or step.image_name):
            reason = f"job {step.job} has its own" if step.job else "it runs no command"
            raise Invalid(
                f"step {step.name} cannot have a {_FIELD}: {reason}",
                field=f"steps.{step.name}.{_FIELD}",
            )
    names = {parameter.name for parameter in spec.env_vars.args}
    names |= {secret.name for secret in spec.env_vars.secrets}
    if accounts_of(job, spec) and _KUBECONFIG in names:
        raise Invalid(
            f"env_vars {_KUBECONFIG} is reserved: with a {_FIELD}, each run gets a kubeconfig",
            field="env_vars",
        )
