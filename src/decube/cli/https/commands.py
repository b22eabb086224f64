"""`decube https`: chooses the ACME CA, shows certificates, and publishes the web page."""

from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final, Literal

import msgspec
from cyclopts import App, Parameter

from decube.cli.https import settings
from decube.cli.https.status import (
    INGRESSES,
    SETTINGS_PATH,
    problem_of,
    read_certificates,
    read_directory_in_use,
)
from decube.cli.kubernetes.options import Cluster, Session, WaitingCluster
from decube.cli.options import ObjectOutput
from decube.cli.orchestrator.apply import get_or_none
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import print_line, print_object
from decube.cli.terminal.table import print_table
from decube.client.kubernetes.resource import Resource
from decube.kit.clock import SystemClock
from decube.kit.errors import Denied, Invalid, NotFound, Unavailable, Unimplemented
from decube.model import https

if TYPE_CHECKING:
    from decube.client.kubernetes.resource import Object

app = App(
    name="https",
    help="Get certificates for Ingresses, and publish the web page.",
    version_flags=[],
)
_WEB_PATH: Final = INGRESSES.path(https.NAMESPACE, https.WEB_INGRESS)
_ROUTES_PATH: Final = Resource("v1", "configmaps").path(https.NAMESPACE, https.ROUTES_CONFIG_MAP)
_TRAEFIK_PATH: Final = Resource("apps/v1", "daemonsets").path(https.NAMESPACE, "traefik")
_TIMEOUT_S: Final = 180.0
_POLL_S: Final = 0.25


@app.command
def enable(
    *,
    agree_tos: Annotated[
        bool, Parameter(help="Agree to the CA's terms of service. Required.", negative=())
    ] = False,
    email: Annotated[str, Parameter(help="The contact of a new account at the CA.")] = "",
    directory: Annotated[
        str, Parameter(help="letsencrypt, letsencrypt-staging, or the URL of an ACME directory.")
    ] = "letsencrypt",
    trust: Annotated[
        Path | None, Parameter(help="A PEM file with the root of the directory's own certificate.")
    ] = None,
    eab_key_id: Annotated[str, Parameter(help="The key id of an external account.")] = "",
    eab_key_file: Annotated[Path | None, Parameter(help="A file with its HMAC key.")] = None,
    resolver: Annotated[str, Parameter(help="The IP of a name server for the self-check.")] = "",
    self_check: Annotated[
        bool, Parameter(help="Before an order, check DNS and port 80 of each host.")
    ] = True,
    dns: settings.DnsOptions = settings.DnsOptions(),
    cluster: Cluster = Cluster(),
    output: ObjectOutput = "table",
) -> None:
    """Choose the ACME CA for Ingresses with the annotation `decube.io/certificate: acme`.

    Each call replaces all settings, and retries failed orders.

    For example:

        decube https enable --agree-tos --email ops@example.com
        decube https enable --agree-tos --directory https://ca.internal/directory --trust root.pem
    """
    if bool(eab_key_id) != bool(eab_key_file):
        raise Invalid("--eab-key-id and --eab-key-file need each other", field="eab-key-id")
    chosen = msgspec.structs.replace(
        dns.add_to(settings.new_settings(directory, email, trust)),
        eab_key_id=eab_key_id,
        eab_hmac_key=settings.read_eab_key(eab_key_file) if eab_key_file else "",
        self_check=self_check,
        resolver=settings.read_resolver(resolver),
    )
    if not agree_tos:
        raise Invalid(
            "the CA issues certificates only if you agree to its terms of service",
            hint=f"read them at {settings.terms_url(chosen.directory)}, then add --agree-tos",
        )

    async def work(session: Session) -> None:
        await settings.store_settings(session.api, chosen)
        text = f"Ingresses with `{https.ISSUER_KEY}: acme` now use {chosen.directory}"
        _print_result(text, output, directory=chosen.directory)
        await _warn_without_addon(session)

    cluster.run(work)


@app.command
def disable(*, cluster: Cluster = Cluster(), output: ObjectOutput = "table") -> None:
    """Stop ordering and renewing ACME certificates, and forget the account. Secrets stay.

    For example:

        decube https disable
    """
    was_enabled = cluster.run(lambda session: _delete(session, SETTINGS_PATH))
    text = "ACME is off: certificates are not renewed" if was_enabled else "ACME is not enabled"
    _print_result(text, output, disabled=was_enabled)


@app.command
def status(*, cluster: Cluster = Cluster(), output: ObjectOutput = "table") -> None:
    """Show the ACME CA, and the certificates of all Ingresses or those of one namespace.

    For example:

        decube https status
        decube https status -n shop -o json
    """

    async def work(session: Session) -> tuple[str | None, list[https.CertificateStatus]]:
        try:
            found = await read_certificates(session.api, cluster.namespace)
        except Denied:
            found = await read_certificates(session.api, session.namespace)
        return await read_directory_in_use(session.api), found

    directory, found = cluster.run(work)
    if output in ("json", "yaml"):
        items = msgspec.to_builtins(found)
        print_object({"directory": directory, "certificates": items}, output)
        return
    if directory is not None:
        print_line(f"ACME CA: {directory or 'none; see `decube https enable --help`'}")
    if not found:
        print_line(f"no Ingress has the annotation {https.ISSUER_KEY}")
        return
    rows = [
        (c.namespace, c.ingress, c.issuer, ",".join(c.hosts), c.expires or "-", c.problem)
        for c in found
    ]
    print_table(("NAMESPACE", "INGRESS", "ISSUER", "HOSTS", "EXPIRES", "PROBLEM"), rows)


@app.command
def ca(*, cluster: Cluster = Cluster(), output: ObjectOutput = "table") -> None:
    """Print the certificate of the CA behind `decube.io/certificate: cluster-ca`.

    For example:

        decube https ca > ingress-ca.pem
    """
    from decube.client.http_client import Request

    body = cluster.run(lambda session: session.api.send(Request("GET", https.CA_PATH))).body
    if not body.startswith(b"-----BEGIN CERTIFICATE-----"):
        raise Unimplemented("this server has no CA for Ingresses", hint="upgrade the server")
    _print_result(body.decode().strip(), output, certificate=body.decode())


@app.command
def publish(
    host: Annotated[str, Parameter(help="A DNS name that points at the nodes.")],
    /,
    *,
    certificate: Annotated[
        Literal["acme", "cluster-ca"], Parameter(help="Who issues its certificate.")
    ] = "acme",
    cluster: WaitingCluster = WaitingCluster(),
    output: ObjectOutput = "table",
) -> None:
    """Serve the web page and the REST API at https://HOST/. Access control must be on.

    For example:

        decube https publish decube.example.com
        decube https publish decube.internal --certificate cluster-ca
    """
    host = host.lower()
    ingress = {
        "metadata": {"name": https.WEB_INGRESS, "annotations": {https.ISSUER_KEY: certificate}},
        "spec": {
            "rules": [{"host": host}],
            "tls": [{"hosts": [host], "secretName": f"{https.WEB_INGRESS}-tls"}],
        },
    }

    async def work(session: Session) -> None:
        if certificate == https.ACME and await read_directory_in_use(session.api) == "":
            hint = "run `decube https enable`, or add --certificate cluster-ca"
            raise Invalid("the cluster has no ACME CA", hint=hint)
        await _apply_web_ingress(session, ingress)
        await _warn_without_addon(session)
        await _wait_until_published(session, host, cluster.timeout_s(_TIMEOUT_S))
        _print_result(f"the web page is at https://{host}/", output, url=f"https://{host}/")

    cluster.run(work)


@app.command
def unpublish(*, cluster: Cluster = Cluster(), output: ObjectOutput = "table") -> None:
    """Stop serving the web page through the ingress controller.

    For example:

        decube https unpublish
    """
    was_published = cluster.run(lambda session: _delete(session, _WEB_PATH))
    text = f"the web page is {'no longer' if was_published else 'not'} published"
    _print_result(text, output, unpublished=was_published)


def _print_result(text: str, output: ObjectOutput, **fields: object) -> None:
    if output in ("json", "yaml"):
        print_object(fields, output)
    else:
        print_line(text)


async def _delete(session: Session, path: str) -> bool:
    try:
        await session.api.call("DELETE", path)
    except NotFound:
        return False
    return True


async def _apply_web_ingress(session: Session, ingress: Object) -> None:
    try:
        await session.api.patch(INGRESSES, https.NAMESPACE, https.WEB_INGRESS, ingress)
    except NotFound:
        await session.api.create(INGRESSES, https.NAMESPACE, ingress)


async def _warn_without_addon(session: Session) -> None:
    with suppress(Denied):
        if https.ROUTES_CONFIG_MAP not in str(await get_or_none(session.api, _TRAEFIK_PATH)):
            report("the add-on is missing or outdated: run `decube addons enable ingress`")


async def _wait_until_published(session: Session, host: str, timeout_s: float) -> None:
    """Wait for the route and a certificate. Raises `DecubeError`."""
    clock, shown = SystemClock(), ""
    deadline_s = clock.monotonic_s() + timeout_s
    while True:
        routes = str(await get_or_none(session.api, _ROUTES_PATH))
        is_routed = f"(Host(`{host}`)) && PathPrefix(`/`)" in routes and '"service":"web"' in routes
        ingress = await session.api.call("GET", _WEB_PATH)
        problem = problem_of(ingress)
        if problem and problem.reason == https.NOT_PUBLISHED and not is_routed:
            await _delete(session, _WEB_PATH)
            raise Invalid(f"cannot publish the web page: {problem.message}", hint=problem.next_step)
        certificates = await read_certificates(session.api, https.NAMESPACE)
        (certificate,) = (found for found in certificates if found.ingress == https.WEB_INGRESS)
        if is_routed and certificate.expires and not problem:
            return
        if clock.monotonic_s() >= deadline_s:
            raise Unavailable(
                f"{host} has no certificate after {timeout_s:g} s: {shown or 'it is ordered'}",
                hint="DeCube keeps trying; `decube https status` shows the state",
            )
        if certificate.problem not in ("", shown):
            shown = certificate.problem
            report(f"waiting: {shown}")
        await clock.sleep(_POLL_S)
