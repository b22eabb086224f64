"""`decube apps env`: the variables and secrets that the cluster keeps for an application."""

from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

from cyclopts import App, Parameter

from decube.cli.applications.selection import Selection, select_application
from decube.cli.kubernetes.options import Cluster, Session
from decube.cli.options import Output
from decube.cli.terminal.output import print_line, print_list, print_object
from decube.cli.terminal.table import escape_controls, print_table
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from decube.applications.variables.types import StoredVariables

app = App(name="env", help="Keep an application's variables in the cluster.", version_flags=[])
_HIDDEN: Final = "(hidden)"


@app.command(name="list")
def list_variables(
    *names: Annotated[str, Parameter(help="Only these variables.")],
    show_values: Annotated[bool, Parameter(negative=(), help="Also print the values.")] = False,
    revision: Annotated[int, Parameter(help="Those with which this revision ran.")] = 0,
    selection: Selection = Selection(),
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> None:
    """Show an application's variables, and which of them wait for a deployment.

    For example:

        decube apps env list
        decube apps env list PASSWORD --show-values --name shop
    """

    async def work(session: Session) -> StoredVariables:
        from decube.applications.variables.client import read_variables

        application = await select_application(session, selection, cluster.namespace)
        return await read_variables(application, revision)

    rows = _describe(cluster.run(work), names, is_revision=bool(revision))
    if not show_values:
        rows = [{key: text for key, text in row.items() if key != "value"} for row in rows]
    if output in ("json", "yaml"):
        print_list("variables", rows, output)
    elif output == "name":
        for row in rows:
            print_line(row["name"])
    elif rows:
        fields = ("name", "origin", "user", "state", "value")
        cells = [[row.get(field, _HIDDEN) for field in fields] for row in rows]
        print_table([field.upper() for field in fields], cells)
    else:
        print_line("there are no variables; `decube apps env set` or a deployment stores them")


@app.command(name="set")
def set_variables(
    *assignments: Annotated[
        str, Parameter(help="NAME=VALUE, or one NAME whose value is on standard input.")
    ],
    generate: Annotated[
        tuple[str, ...],
        Parameter(negative=(), help="Give this variable a random password, unless it has a value."),
    ] = (),
    selection: Selection = Selection(),
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> None:
    """Store variables for the next deployment. They override `.env` and the shell.

    For example:

        decube apps env set LOG_LEVEL=info WORKERS=4
        decube apps env set --generate PASSWORD
        decube apps env set API_KEY < key.txt
    """
    if not assignments and not generate:
        raise Invalid("give NAME=VALUE, NAME, or --generate NAME", field="assignments")
    pairs = [assignment.partition("=") for assignment in assignments]
    values: dict[str, str | None] = {name: value for name, _, value in pairs}
    if len(values) < len(pairs):
        raise Invalid("a variable is named twice", field="assignments")
    if any(not equals for _, equals, _ in pairs):
        if len(pairs) > 1:
            raise Invalid("write NAME=VALUE without spaces, or give one NAME alone")
        values = {assignments[0]: _read_value(assignments[0])}
    _change(values, generate, selection, cluster, output)


@app.command
def unset(
    name: Annotated[str, Parameter(name="VARIABLE", help="A variable.")],
    /,
    *others: Annotated[str, Parameter(help="More of them.")],
    selection: Selection = Selection(),
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> None:
    """Remove variables. The next deployment takes them from `.env`, or runs without them.

    For example:

        decube apps env unset LOG_LEVEL
    """
    _change(dict.fromkeys((name, *others)), (), selection, cluster, output)


@app.command(name="import")
def import_variables(
    file: Annotated[
        Path, Parameter(allow_leading_hyphen=True, help="A file like .env; - is standard input.")
    ],
    /,
    *,
    env_file: Annotated[
        str, Parameter(help="Store them in place of this `env_file` of a service, such as db.env.")
    ] = "",
    selection: Selection = Selection(),
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> None:
    """Set the variables of a file, which is read as Compose reads it. Others stay.

    For example:

        decube apps env import production.env
    """
    import posixpath

    from decube.applications.compose.env_files import parse_variables
    from decube.cli.terminal.inputs import InputFile

    scope = posixpath.normpath(env_file or ".env")
    prefix = "" if scope == ".env" else f"{scope}:"
    values = parse_variables(*InputFile.read(file))
    _change({prefix + name: text for name, text in values.items()}, (), selection, cluster, output)


def _read_value(name: str) -> str:
    from decube.cli.jobs.secrets import read_secret_value

    if not (value := read_secret_value(None, name, is_exact=False)):
        raise Invalid("standard input has no value", hint="NAME= sets an empty one")
    return value


def _change(
    values: dict[str, str | None],
    generate: tuple[str, ...],
    selection: Selection,
    cluster: Cluster,
    output: str,
) -> None:
    from decube.applications.variables.client import change_variables
    from decube.applications.variables.types import (
        ChangedVariables,
        Variable,
        VariableChanges,
        check_variables,
    )

    variables = {name: Variable(value) for name, value in values.items()}
    check_variables(variables | dict.fromkeys(generate, Variable(None)))

    async def work(session: Session) -> tuple[str, ChangedVariables]:
        application = await select_application(session, selection, cluster.namespace)
        if None not in values.values():
            await application.ensure_namespace()
        changes = VariableChanges(variables, list(generate))
        return application.name, await change_variables(application, changes)

    application, result = cluster.run(work)
    if output in ("json", "yaml"):
        print_object({"changed": result.changed, "unchanged": result.unchanged}, output)
    elif output == "name":
        for name in result.changed:
            print_line(name)
    else:
        for name in result.unchanged:
            print_line(escape_controls(f"{name} is unchanged"))
        for name in result.changed:
            action = "generated" if name in generate else "unset" if values[name] is None else "set"
            print_line(escape_controls(f"{name} is {action}"))
        if result.changed:
            print_line(f"this takes effect at the next `decube deploy` of {application}")


def _describe(
    stored: StoredVariables, names: tuple[str, ...], *, is_revision: bool
) -> list[dict[str, str]]:
    from decube.applications.variables.types import Variable
    from decube.kit.errors import NotFound

    variables = stored.variables
    if is_revision:
        variables = {name: Variable(value) for name, value in stored.deployed.items()}
    rows = {}
    for name, variable in sorted(variables.items()):
        if variable.value is not None or name in stored.deployed:
            state = "deployed" if variable.value == stored.deployed.get(name) else "pending"
            rows[name] = {
                "name": name,
                "origin": "revision" if is_revision else variable.origin,
                "user": variable.user,
                "state": "pending removal" if variable.value is None else state,
                "value": variable.value or "",
            }
    if missing := [name for name in names if name not in rows]:
        raise NotFound(f"there is no variable {missing[0]}")
    return [rows[name] for name in names or rows]
