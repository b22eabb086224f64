"""`decube kubeconfig`: provides a kubeconfig for the current user."""

import json
import os
import shlex
import shutil
from pathlib import Path
from typing import Annotated

from cyclopts import App, Parameter

from decube.cli.kubernetes.connection import (
    ADMINISTRATOR,
    Connection,
    connect,
    find_kubeconfig_in_data_dir,
)
from decube.cli.options import Output, Server
from decube.cli.terminal.output import OutputFormat, print_line, print_object
from decube.client.kubernetes.kubeconfig_file import encode_pem_data, kubeconfig_of
from decube.client.logins import find_login
from decube.client.routes import KUBERNETES_MOUNT
from decube.client.servers import is_loopback_url
from decube.client.tokens import user_kubeconfig_file
from decube.kit.banner import own_program
from decube.kit.errors import AlreadyExists, Invalid
from decube.kit.files import write_private_file
from decube.model.names import validate_namespace

app = App(name="kubeconfig", version_flags=[])


@app.default
def kubeconfig(
    *,
    file: Annotated[
        Path | None, Parameter(help="Write a copy to this file, which must not exist.")
    ] = None,
    server: Annotated[
        str,
        Parameter(
            help="HOST:PORT by which this machine reaches the Kubernetes API, if it differs."
        ),
    ] = "",
    data_dir: Annotated[
        Path | None, Parameter(help="The data directory of a server: show its owner's file.")
    ] = None,
    namespace: Annotated[
        str,
        Parameter(
            name=["--namespace", "-n"],
            help="The default namespace; otherwise that of your only team.",
        ),
    ] = "",
    options: Server = Server(),
    output: Output = "table",
) -> None:
    """Show the kubeconfig with which kubectl reaches the orchestrator as you.

    After `decube login`, the file is in ~/.config/decube and has your token, so
    kubectl may do what your roles allow, until the token expires. This works on
    every machine. Each call writes that file anew: to keep your own changes, use
    --file. Without a login, the owner of the server gets the
    file in its data directory, which has the certificate of an administrator.

    With several servers, kubectl continues when one of them fails: it starts a
    relay of this program on 127.0.0.1. Where DeCube is not installed, use the
    context of one server, or --server with the address of a load balancer. If the
    servers share a virtual address, kubectl uses that, and needs no relay.

    For example:

        eval "$(decube kubeconfig)"
        decube kubeconfig --file ~/.kube/config
        decube kubeconfig --address https://decube.example:8080
    """
    if file is not None and file.exists():
        raise AlreadyExists(
            f"{file} exists already", hint="choose another file, or remove this one first"
        )
    if namespace:
        validate_namespace(namespace, "namespace")
    if data_dir is not None:
        file = _owner_kubeconfig(find_kubeconfig_in_data_dir(data_dir), file, server, namespace)
    elif _can_fail_over(connection := connect(options)) and not server:
        file = file or user_kubeconfig_file(connection.client.address)
        content = _failover_kubeconfig(connection)
        write_private_file(
            file, _with_namespace(content, namespace or connection.default_namespace)
        )
    elif connection.owner_file is not None:
        file = _owner_kubeconfig(connection.owner_file, file, server, namespace)
    else:
        file = file or user_kubeconfig_file(connection.client.address)
        content = _user_kubeconfig(connection, options, server)
        write_private_file(
            file, _with_namespace(content, namespace or connection.default_namespace)
        )
    _print_file(file, output)


def _print_file(file: Path, output: OutputFormat) -> None:
    if output == "table":
        print_line(f"export KUBECONFIG={shlex.quote(str(file.absolute()))}")
    elif output == "name":
        print_line(str(file))
    else:
        print_object({"file": str(file)}, output)


def _with_namespace(content: bytes, namespace: str) -> bytes:
    """Return a kubeconfig in JSON whose contexts have a namespace."""
    if namespace == "default":
        return content
    config = json.loads(content)
    for entry in config["contexts"]:
        entry["context"]["namespace"] = namespace
    return json.dumps(config, indent=2).encode() + b"\n"


def _owner_kubeconfig(original: Path, copy: Path | None, server: str, namespace: str) -> Path:
    """Return the path of the admin kubeconfig, or of a new copy of it."""
    if server or namespace:
        option = "server" if server else "namespace"
        raise Invalid(
            f"--{option} is for the kubeconfig of a user who has logged in",
            field=option,
            hint="on another machine, run `decube login` and `decube kubeconfig`",
        )
    if copy is not None:
        write_private_file(copy, original.read_bytes())
    return copy or original


def _can_fail_over(connection: Connection) -> bool:
    """Return whether there are several servers, and this user and machine can use all of them."""
    addresses = connection.servers.values()
    is_local = connection.owner_file is not None or connection.client.is_local
    is_reachable = is_local or not any(map(is_loopback_url, addresses))
    has_credentials = connection.owner_file is not None or bool(connection.client.token)
    can_start_relay = hasattr(os, "fork")
    can_relay = len(addresses) > 1 and is_reachable and can_start_relay
    return has_credentials and (can_relay or bool(connection.virtual_address))


def _failover_kubeconfig(connection: Connection) -> bytes:
    from decube.cli.orchestrator.credential_plugin import with_usable_port
    from decube.client.kubernetes.failover import (
        RelayConfig,
        failover_kubeconfig,
        virtual_address_kubeconfig,
    )
    from decube.client.kubernetes.kubeconfig import read_client_certificate

    token, certificate, key = connection.client.token, b"", b""
    if connection.owner_file is not None:
        token, (certificate, key) = "", read_client_certificate(connection.owner_file)
    relay = RelayConfig(
        port=0,
        servers=tuple(connection.servers.values()),
        ca=connection.ca,
        token=token,
        certificate=certificate.decode(),
        key=key.decode(),
    )
    user = connection.user or ADMINISTRATOR
    if address := connection.virtual_address:
        return virtual_address_kubeconfig(address, relay, connection.servers, user=user)
    return failover_kubeconfig(
        with_usable_port(relay), connection.servers, user=user, program=_program()
    )


def _program() -> str:
    """Return the path of this program, preferring the one on PATH, which survives upgrades."""
    on_path = shutil.which("decube")
    return str(Path(on_path).absolute() if on_path else own_program())


def _user_kubeconfig(connection: Connection, options: Server, server: str) -> bytes:
    """Return a kubeconfig with the credentials of a logged-in user."""
    client = connection.client
    is_reachable = client.is_local or not is_loopback_url(connection.address)
    if client.token and (server or is_reachable):
        cluster = {
            "server": f"https://{(server or connection.address).removeprefix('https://')}",
            "certificate-authority-data": encode_pem_data(connection.ca.encode()),
        }
        return kubeconfig_of(cluster, {"token": client.token}, user=connection.user)
    # Only the REST port is reachable, or knows the CA of the user's certificate.
    rest = client.destination
    if rest.context is None:
        raise Invalid(
            f"the Kubernetes API listens only on {connection.address} of the server's machine, and "
            "kubectl sends no token to a REST port without TLS",
            hint="an administrator sets orchestrator.address; for a tunnel, use --server HOST:PORT",
        )
    cluster = {"server": client.urls[0] + rest.base + KUBERNETES_MOUNT}
    if options.cacert is not None:
        cluster["certificate-authority"] = str(options.cacert.absolute())
    elif (login := find_login(client.address)) is not None:
        cluster["certificate-authority-data"] = encode_pem_data(login.ca_file.read_bytes())
    credentials = {"token": client.token} if client.token else {}
    if options.cert is not None and options.key_file is not None:
        credentials["client-certificate"] = str(options.cert.absolute())
        credentials["client-key"] = str(options.key_file.absolute())
    return kubeconfig_of(cluster, credentials, user=connection.user)
