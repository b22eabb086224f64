"""Lets a user who may not use Secrets deploy those of an application.

A role cannot be limited to the Secrets with a label, and the right to patch one shows its values.
So the role `deploy` has no right to Secrets. For a user who may change the namespace's variables,
the server sends a deployment's requests about Secrets in its own name. Those only change what has
the application's label, and no value reaches the user.
"""

from __future__ import annotations

import re
from base64 import b64decode, b64encode
from typing import TYPE_CHECKING, Final, override

from decube.access.permissions import GROUP
from decube.applications.names import RESOURCES, SALT_ANNOTATION, reference_of
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.permissions import is_allowed
from decube.kit.errors import Denied
from decube.kube.docker.deployed_objects import is_secret_of_revision

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from decube.applications.objects import Application
    from decube.client.destination import ServerAddress
    from decube.client.http_client import Request, Response
    from decube.client.kubernetes.kubeconfig import ClientConfig
    from decube.client.kubernetes.resource import Object

_CERTIFICATE_KEY: Final = "tls.crt"
_CERTIFICATE: Final = re.compile(rb"-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----")


class DeployerClient(KubernetesClient):
    """Acts as a user in a namespace, but on its Secrets as the server if the user needs that."""

    def __init__(
        self,
        server: ClientConfig,
        namespace: str,
        on_warning: Callable[[str], None] | None,
        user: ClientConfig,
    ) -> None:
        super().__init__(user, on_warning=on_warning)
        self._server = KubernetesClient(server, on_warning=on_warning)
        self._namespace = namespace
        self._is_delegated: bool | None = None

    async def is_delegated(self) -> bool:
        """Return whether the server handles the Secrets. Raises `DecubeError`."""
        if self._is_delegated is None:
            namespace = self._namespace
            has_own_right = await is_allowed(self, "patch", "secrets", namespace)
            self._is_delegated = not has_own_right and await is_allowed(
                self, "update", "variables", namespace, GROUP
            )
        return self._is_delegated

    @override
    async def send(self, request: Request, server: ServerAddress | None = None) -> Response:
        secrets = RESOURCES["Secret"].path(self._namespace)
        is_about_secrets = request.path.startswith((f"{secrets}/", f"{secrets}?"))
        if is_about_secrets and await self.is_delegated():
            return await self._server.send(request, server)
        return await super().send(request, server)

    @override
    def close(self) -> None:
        self._server.close()
        super().close()


async def require_permitted_secrets(application: Application, secrets: Sequence[Object]) -> None:
    """Raise `Denied` if the server would write other Secrets for a user than a revision has.

    Otherwise the user could get a ServiceAccount's token, or take a name that others rely on.
    """
    api = application.api
    if not secrets or not isinstance(api, DeployerClient) or not await api.is_delegated():
        return
    for secret in secrets:
        if not is_secret_of_revision(secret):
            raise Denied(
                f"{reference_of(secret)} needs the right to patch Secrets, because it is not an "
                "immutable one with a hash in its name"
            )


async def read_secrets_without_values(application: Application) -> list[Object]:
    """Return an application's Secrets with their salt, and the certificates of its Ingresses."""
    stored = await application.read(("Secret", "Ingress"))
    found = {obj["metadata"]["name"]: obj for obj in stored.values() if obj["kind"] == "Secret"}
    for ingress in (obj for obj in stored.values() if obj["kind"] == "Ingress"):
        for name in filter(None, (tls.get("secretName") for tls in ingress["spec"].get("tls", ()))):
            if secret := await application.get({"kind": "Secret", "metadata": {"name": name}}):
                found[name] = secret
    return [_without_values(secret) for secret in found.values()]


def _without_values(secret: Object) -> Object:
    """Annotations can have values too, as that of `kubectl apply` does."""
    metadata = secret["metadata"]
    public = {field: metadata.get(field) for field in ("name", "creationTimestamp", "labels")}
    if secret.get("type") == "kubernetes.io/tls":
        return {"metadata": public, "data": {_CERTIFICATE_KEY: _certificates_of(secret)}}
    salt = (metadata.get("annotations") or {}).get(SALT_ANNOTATION, "")
    return {"metadata": public | {"annotations": {SALT_ANNOTATION: salt}}}


def _certificates_of(secret: Object) -> str:
    """Return `tls.crt` without a key, which some programs put there too."""
    content = b64decode((secret.get("data") or {}).get(_CERTIFICATE_KEY, ""))
    return b64encode(b"\n".join(_CERTIFICATE.findall(content))).decode()
