"""`decube jobs shared-secrets`: sets and lists the secrets that several jobs use."""

from typing import Final

from cyclopts import App

from decube.cli.jobs.client import job_client
from decube.cli.jobs.namespaces import AllNamespaces, JobServer, NamespacedResource
from decube.cli.jobs.secrets import ExactValue, ValueFile, read_secret_value
from decube.cli.options import Output
from decube.cli.terminal.output import print_line, print_object
from decube.cli.terminal.table import Columns, print_table
from decube.client.routes import SHARED_SECRETS
from decube.kit.errors import NotFound

_COLUMNS: Final = ("NAME", "UPDATED")
SHARED_SECRET: Final = NamespacedResource(
    name="shared-secret",
    route=SHARED_SECRETS,
    identity="name",
    form="NAME",
    columns=Columns(_COLUMNS, required=1),
    row=lambda secret: [secret["name"], secret["updated_at"]],
    key_prefix="/decube/shared-secrets/",
)

app = App(
    name="shared-secrets", help="Set and list secrets that several jobs use.", version_flags=[]
)


@app.command(name="set")
def set_secret(
    name: str,
    /,
    *,
    file: ValueFile = None,
    exact: ExactValue = False,
    server: JobServer = JobServer(),
    output: Output = "table",
) -> None:
    """Create a shared secret, or replace its value. A job uses it with `shared: NAME`.

    The value is read as by `decube jobs secrets set`. Only the jobs of the same
    namespace can use it.

    For example:

        decube jobs shared-secrets set database -n shop
        decube jobs shared-secrets set deploy-key --file ~/.ssh/deploy
    """
    name, client = SHARED_SECRET.parse(name, server), job_client(server)
    value = read_secret_value(file, name, is_exact=exact)
    client.call("PUT", SHARED_SECRET.path(name), body={"value": value})
    _print_change(name, "set", output)


@app.command(name="list")
def list_secrets(
    *,
    all_namespaces: AllNamespaces = False,
    server: JobServer = JobServer(),
    output: Output = "table",
) -> None:
    """List shared secrets, without their values.

    For example:

        decube jobs shared-secrets list -n shop
    """
    client, query = job_client(server), server.list_query(all_namespaces=all_namespaces)
    page = client.call("GET", SHARED_SECRETS, query=query)
    secrets = page["secrets"]
    while token := page["continue"]:
        page = client.call("GET", SHARED_SECRETS, query=query | {"continue": token})
        secrets += page["secrets"]
    if output in ("json", "yaml"):
        print_object({"secrets": secrets, "count": len(secrets)}, output)
    elif output == "name":
        for secret in secrets:
            print_line(f"{SHARED_SECRET.name}/{secret['name']}")
    else:
        print_table(_COLUMNS, [SHARED_SECRET.row(secret) for secret in secrets])


@app.command
def remove(name: str, /, *, server: JobServer = JobServer(), output: Output = "table") -> None:
    """Remove a shared secret. Runs that need it fail. Exit code 3 if it does not exist.

    For example:

        decube jobs shared-secrets remove database -n shop
    """
    name = SHARED_SECRET.parse(name, server)
    if not job_client(server).call("DELETE", SHARED_SECRET.path(name))["deleted"]:
        raise NotFound(f"the shared secret {name} does not exist")
    _print_change(name, "removed", output)


def _print_change(name: str, change: str, output: Output) -> None:
    if output in ("json", "yaml"):
        print_object({"name": name}, output)
    else:
        print_line(f"{SHARED_SECRET.name}/{name}" + (f" {change}" if output == "table" else ""))
