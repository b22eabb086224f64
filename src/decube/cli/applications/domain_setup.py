"""What a cluster needs once before it serves a domain: an ingress controller, and an ACME account.

`decube deploy` finds out before it builds. An administrator agrees on a terminal or with flags.
Others get the commands to ask for, and nothing is changed.
"""

import sys
from collections.abc import Sequence
from contextlib import redirect_stdout
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final, NamedTuple

from cyclopts import Parameter

from decube.kit.errors import Denied, Invalid

if TYPE_CHECKING:
    from decube.cli.kubernetes.options import WaitingCluster
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object

_GROUP: Final = "Once for the cluster"
_REVIEWS_PATH: Final = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"


class Requirement(NamedTuple):
    """Something that only an administrator can add: by `flag`, or by `command`."""

    name: str
    flag: str
    command: str


INGRESS: Final = Requirement(
    "an ingress controller", "--enable-ingress", "decube addons enable ingress"
)
ACME: Final = Requirement(
    "an account at a certificate authority", "--agree-tos", "decube https enable --agree-tos"
)


@Parameter(name="*", negative=())
@dataclass(frozen=True, kw_only=True)
class SetupOptions:
    """The answers to the questions of a first deployment. What the cluster has is not changed."""

    enable_ingress: Annotated[
        bool, Parameter(help="Install the ingress add-on if a domain needs it.", group=_GROUP)
    ] = False
    agree_tos: Annotated[
        bool, Parameter(help="Agree to the CA's terms if the cluster has no CA yet.", group=_GROUP)
    ] = False
    acme_email: Annotated[str, Parameter(help="The contact of that account.", group=_GROUP)] = ""
    acme_directory: Annotated[
        str, Parameter(help="That CA: letsencrypt, letsencrypt-staging, or a URL.", group=_GROUP)
    ] = "letsencrypt"
    acme_trust: Annotated[
        Path | None, Parameter(help="A PEM file with the root of that URL.", group=_GROUP)
    ] = None


async def find_missing(api: KubernetesClient, objects: Sequence[Object]) -> list[Requirement]:
    """Return what the cluster lacks for the objects. Raises `Denied` if the user cannot add it."""
    from decube.model import https

    ingresses = [obj["metadata"] for obj in objects if obj["kind"] == "Ingress"]
    if not ingresses:
        return []
    issuers = {metadata.get("annotations", {}).get(https.ISSUER_KEY) for metadata in ingresses}
    has_controller = await _has_ingress_controller(api)
    missing = [INGRESS] if has_controller is False else []
    if https.ACME in issuers and await _lacks_acme_account(api):
        missing.append(ACME)
    if missing and not await _is_administrator(api):
        hint = "ask an administrator to run " + " and ".join(f"`{r.command}`" for r in missing)
        if has_controller is None:
            hint += f", and `{INGRESS.command}` if there is no ingress controller"
        raise Denied(_describe(missing), hint=hint)
    return missing


def set_up(missing: Sequence[Requirement], options: SetupOptions, cluster: WaitingCluster) -> None:
    """Add what is missing, once the user has agreed to all of it. Raises `DecubeError`."""
    from decube.cli.addons.commands import enable
    from decube.cli.https import settings
    from decube.cli.terminal.confirmation import confirm, is_interactive

    actions, account = {}, None
    if INGRESS in missing and not options.enable_ingress:
        actions[INGRESS] = "install the ingress add-on, which takes ports 80 and 443 of every node"
    if ACME in missing:
        account = settings.new_settings(
            options.acme_directory, options.acme_email, options.acme_trust
        )
        if not options.agree_tos:
            terms = settings.terms_url(account.directory)
            actions[ACME] = f"agree to the certificate authority's terms of service ({terms})"
    if actions and not is_interactive():
        hint = ", and ".join(f"{r.flag} to {action}" for r, action in actions.items())
        raise Invalid(_describe(missing), hint=f"add {hint}")
    if actions:
        print(f"{_describe(missing).capitalize()}.", file=sys.stderr)
        confirm(", and ".join(actions.values()), yes=False)
    if account is not None:
        cluster.run(lambda session: settings.store_settings(session.api, account))
        print(f"certificates come from {account.directory}", file=sys.stderr)
    if INGRESS in missing:
        with redirect_stdout(sys.stderr):
            enable("ingress", cluster=cluster)


def _describe(missing: Sequence[Requirement]) -> str:
    return f"for a domain, the cluster needs {' and '.join(r.name for r in missing)}"


async def _has_ingress_controller(api: KubernetesClient) -> bool | None:
    """Return None if the user may not know."""
    from decube.client.kubernetes.resource import Resource

    try:
        return bool((await api.list(Resource("networking.k8s.io/v1", "ingressclasses"), {}))[0])
    except Denied:
        return None


async def _lacks_acme_account(api: KubernetesClient) -> bool:
    """Ask as a CA would, which needs no permission. Servers without ACME have no Ingress CA."""
    from decube.client.http_client import Request
    from decube.model import https

    challenge = await api.send(Request("GET", f"{https.CHALLENGE_PATH}deploy"))
    if challenge.status != HTTPStatus.NOT_FOUND:
        return False
    return (await api.send(Request("GET", https.CA_PATH))).status == HTTPStatus.OK


async def _is_administrator(api: KubernetesClient) -> bool:
    everything = {"verb": "*", "group": "*", "resource": "*"}
    review = await api.call("POST", _REVIEWS_PATH, {"spec": {"resourceAttributes": everything}})
    return bool(review["status"].get("allowed"))
