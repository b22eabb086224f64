"""Decides who may publish a job whose secrets come from elsewhere.

Whoever writes a job's command can make it print its secrets. So each create and update needs the
right to read all of them, also of those that the job already had. Running the job does not.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.access.permissions import Attributes, Permission
from decube.jobs.definitions.secret_sources.vault import validate_allowed_path
from decube.jobs.namespaces import namespace_of
from decube.kit.errors import Denied, Invalid

if TYPE_CHECKING:
    from decube.access.guard import Guard
    from decube.access.users import User
    from decube.config.sections.jobs import VaultSettings
    from decube.jobs.types import Job, SecretName

_SHARED: Final = Permission("get", "sharedsecrets")
_KUBERNETES: Final = Permission("get", "secrets", "")
_VAULT: Final = Permission("get", "vaultsecrets")


class SecretPolicy:
    """Checks the references of a job against the publisher's roles and the server's settings."""

    def __init__(self, guard: Guard, vault: VaultSettings) -> None:
        self._guard = guard
        self._vault = vault

    def authorize(self, job: Job, publisher: User) -> None:
        """Raise `Denied` or `Invalid` unless a user may give a job its secrets."""
        namespace = namespace_of(job.metadata.name)
        for secret in job.spec.env_vars.secrets:
            if not secret.source:
                continue
            field = f"env_vars.secrets.{secret.name}"
            try:
                self._authorize_secret(secret, namespace, publisher)
            except (Denied, Invalid) as error:
                error.message = f"{field} comes from {secret.source}: {error.message}"
                raise

    def _authorize_secret(self, secret: SecretName, namespace: str, publisher: User) -> None:
        if secret.vault:
            self._guard.check(publisher, Attributes(_VAULT, namespace, secret.vault.path))
            validate_allowed_path(self._vault, namespace, secret.vault.path)
        elif secret.kubernetes:
            if not namespace:
                raise Invalid(
                    "only a job in a namespace can use a Secret: publish it with --namespace",
                    field="namespace",
                )
            self._guard.check(publisher, Attributes(_KUBERNETES, namespace, secret.kubernetes.name))
        else:
            self._guard.check(publisher, Attributes(_SHARED, namespace, secret.shared))
