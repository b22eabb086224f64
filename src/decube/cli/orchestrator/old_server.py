"""Finds the Kubernetes API of a server of release a9347073, which does not announce it."""

from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from decube.client.local_token import local_token_file
from decube.client.routes import KUBERNETES_MOUNT
from decube.kit.errors import Denied, Unauthenticated, Unimplemented

if TYPE_CHECKING:
    from decube.client.rest import RestClient


def serves_kubernetes_api(client: "RestClient") -> bool:
    """Return whether the REST port of a server has the Kubernetes API. Raises `DecubeError`."""
    try:
        with suppress(Denied, Unauthenticated):  # Only an API that exists can reject a request.
            client.call("GET", f"{KUBERNETES_MOUNT}/version")
    except Unimplemented:
        return False
    return True


def find_owner_kubeconfig(client: "RestClient") -> Path | None:
    """Return the kubeconfig beside a server's local token, if this user can read that."""
    token_file = local_token_file(client)
    kubeconfig = token_file and token_file.parent / "kubernetes" / "kubeconfig"
    return kubeconfig if kubeconfig and kubeconfig.exists() else None
