"""`decube jobs triggers`: the commands that manage webhooks which start runs."""

from collections.abc import Iterable
from functools import partial
from pathlib import Path
from typing import Annotated, Final, Literal

from cyclopts import App, Parameter

from decube.cli.arguments import parse_ttl_seconds
from decube.cli.jobs.arguments import parse_arguments
from decube.cli.jobs.choices import Machines
from decube.cli.jobs.client import job_client
from decube.cli.jobs.namespaces import (
    AllNamespaces,
    JobServer,
    NamespacedResource,
)
from decube.cli.jobs.output import describe_machines
from decube.cli.options import Output
from decube.cli.resources import Object, read_all_pages
from decube.cli.terminal.errors import report
from decube.cli.terminal.inputs import InputFile
from decube.cli.terminal.output import OutputFormat, format_pairs, print_line, print_object
from decube.cli.terminal.table import Columns, print_table
from decube.client.rest import RestClient
from decube.client.routes import TRIGGERS
from decube.kit.errors import Invalid
from decube.model.names import validate_name

app = App(name="triggers", help="Run jobs when a signed webhook arrives.", version_flags=[])

FromPayload = Annotated[
    tuple[str, ...],
    Parameter(
        negative=(),
        help="Take a parameter from the JSON payload, like version=release.tag_name. Repeatable.",
    ),
]
Conditions = Annotated[
    tuple[str, ...],
    Parameter(
        name="--if",
        negative=(),
        help="Ignore deliveries without such a value, like 'ref=refs/tags/*'. Each path must match "
        "one of its patterns. Repeatable.",
    ),
]
SecretFile = Annotated[
    Path | None,
    Parameter(
        allow_leading_hyphen=True,
        help="File with the sender's secret; - is standard input. By default one is generated.",
    ),
]


def _describe_state(trigger: Object) -> str:
    if not trigger["has_secret"]:
        return "no secret"
    return "paused" if trigger["paused"] else "active"


def _trigger_table_row(trigger: Object) -> tuple[str, ...]:
    return (
        trigger["name"],
        trigger["job"],
        trigger["scheme"],
        _describe_state(trigger),
        f"{trigger['last_time']} {trigger['last_result']}".strip() or "-",
        trigger["last_run"] or "-",
    )


TRIGGER: Final = NamespacedResource(
    name="trigger",
    route=TRIGGERS,
    check_identity=validate_name,
    identity="name",
    form="on-push",
    columns=Columns(("NAME", "JOB", "SCHEME", "STATE", "LAST DELIVERY", "LAST RUN"), required=2),
    row=_trigger_table_row,
    key_prefix="/decube/triggers/",
)


@app.command
def create(
    name: str,
    job: str,
    /,
    *arguments: str,
    scheme: Annotated[
        Literal["standard", "github"],
        Parameter(help="How the sender signs: as standardwebhooks.com specifies, or as GitHub."),
    ] = "standard",
    from_payload: FromPayload = (),
    conditions: Conditions = (),
    machines: Machines = Machines(),
    secret_file: SecretFile = None,
    server: JobServer = JobServer(),
    output: Output = "table",
) -> None:
    """Create a URL that runs a job, with fixed arguments as NAME=VALUE.

    The sender needs the URL and the secret, which is shown only once. Its runs
    belong to you.

    For example:

        decube jobs triggers create on-push deploy --scheme github
        decube jobs triggers create ci deploy --from-payload version=data.tag
    """
    client = job_client(server)
    name, job = TRIGGER.parse_with_job(name, job, server)
    body = {
        "name": name,
        "job": job,
        "scheme": scheme,
        "arguments": parse_arguments(arguments),
        "from_payload": parse_arguments(from_payload),
        "conditions": _parse_conditions(conditions),
        **machines.body(),
        "secret": _read_secret(secret_file),
    }
    created = client.call("POST", TRIGGER.route_for(name), body=body)
    _print_with_secret(client, created, "created", output)


@app.command(name="list")
def list_triggers(
    *,
    limit: Annotated[int, Parameter(help="The maximum number of triggers; 0 lists all.")] = 0,
    all_namespaces: AllNamespaces = False,
    server: JobServer = JobServer(),
    output: Output = "table",
) -> None:
    """List the triggers with their latest deliveries.

    For example:

        decube jobs triggers list
    """
    query = server.list_query(all_namespaces=all_namespaces)
    TRIGGER.print_listing(read_all_pages(job_client(server), TRIGGERS, query, limit), output)


@app.command
def describe(trigger: str, /, *, server: JobServer = JobServer(), output: Output = "table") -> None:
    """Show a trigger, its URL, and what became of its latest delivery.

    For example:

        decube jobs triggers describe on-push
    """
    client, trigger = job_client(server), TRIGGER.parse(trigger, server)
    details = client.call("GET", TRIGGER.path(trigger))["trigger"]
    if output != "table":
        TRIGGER.print_item(details, output)
        return
    arguments = format_pairs(details["arguments"], " ")
    last = (details["last_time"], details["last_result"], details["last_reason"])
    rows = [
        ("name", details["name"]),
        ("state", _describe_state(details)),
        ("job", f"{details['job']} {arguments}".strip()),
        ("machines", describe_machines(details)),
        ("url", _url_of(client, details)),
        ("scheme", details["scheme"]),
        *(("from payload", f"{name}={path}") for name, path in details["from_payload"].items()),
        *(
            ("if", f"{condition['path']}={' or '.join(condition['patterns'])}")
            for condition in details["conditions"]
        ),
        ("user", details["user"]),
        ("secret since", details["secret_created_at"] if details["has_secret"] else ""),
        ("previous secret until", details["previous_secret_expires_at"]),
        ("last delivery", ": ".join(filter(None, last))),
        ("last run", details["last_run"]),
    ]
    print_table(("FIELD", "VALUE"), [row for row in rows if row[1]])


@app.command
def update(
    trigger: str,
    job: str,
    /,
    *arguments: str,
    from_payload: FromPayload = (),
    conditions: Conditions = (),
    machines: Machines = Machines(),
    all_machines: Annotated[
        bool, Parameter(negative=(), help="Remove its choice of machines.")
    ] = False,
    server: JobServer = JobServer(),
    output: Output = "table",
) -> None:
    """Replace a trigger's job, all arguments and all conditions.

    Its URL and secret stay, and so do its machines unless you choose others. Its
    runs then belong to you.

    For example:

        decube jobs triggers update on-push deploy --if ref=refs/heads/main
    """
    trigger, job = TRIGGER.parse_with_job(trigger, job, server)
    if all_machines and machines.body():
        raise Invalid("give either --all-machines or a choice of machines", field="machines")
    body = {
        **({"machines": {}} if all_machines else machines.body()),
        "job": job,
        "arguments": parse_arguments(arguments),
        "from_payload": parse_arguments(from_payload),
        "conditions": _parse_conditions(conditions),
    }
    updated = job_client(server).call("PUT", TRIGGER.path(trigger), body=body)
    TRIGGER.print_done(updated["trigger"], "updated", output)


@app.command
def rotate(
    trigger: str,
    /,
    *,
    keep_previous: Annotated[
        str, Parameter(help="How long the previous secret stays valid, like 1h.")
    ] = "0",
    secret_file: SecretFile = None,
    server: JobServer = JobServer(),
    output: Output = "table",
) -> None:
    """Replace a trigger's secret. Its runs then belong to you.

    For example:

        decube jobs triggers rotate on-push --keep-previous 1h
    """
    client, trigger = job_client(server), TRIGGER.parse(trigger, server)
    keep_s = parse_ttl_seconds(keep_previous)
    body = {"secret": _read_secret(secret_file), "keep_previous_seconds": keep_s}
    rotated = client.call("POST", TRIGGER.path(trigger, "rotate"), body=body)
    _print_with_secret(client, rotated, "rotated", output)


@app.command
def pause(trigger: str, /, *, server: JobServer = JobServer(), output: Output = "table") -> None:
    """Ignore deliveries until the trigger is resumed. They are not caught up.

    For example:

        decube jobs triggers pause on-push
    """
    path = TRIGGER.path(TRIGGER.parse(trigger, server), "pause")
    paused = job_client(server).call("POST", path)
    TRIGGER.print_done(paused["trigger"], "paused", output)


@app.command
def resume(trigger: str, /, *, server: JobServer = JobServer(), output: Output = "table") -> None:
    """Start runs for deliveries again.

    For example:

        decube jobs triggers resume on-push
    """
    path = TRIGGER.path(TRIGGER.parse(trigger, server), "resume")
    resumed = job_client(server).call("POST", path)
    TRIGGER.print_done(resumed["trigger"], "resumed", output)


@app.command
def remove(
    *triggers: str,
    ignore_not_found: Annotated[
        bool, Parameter(negative=(), help="Succeed also if a trigger does not exist.")
    ] = False,
    server: JobServer = JobServer(),
    output: Output = "table",
) -> None:
    """Delete triggers. Their runs stay.

    For example:

        decube jobs triggers remove on-push
    """
    remove_one = partial(TRIGGER.delete, job_client(server))
    names = TRIGGER.parse_all(triggers, server)
    TRIGGER.delete_each(names, remove_one, ignore_not_found=ignore_not_found, output=output)


def _parse_conditions(words: Iterable[str]) -> list[Object]:
    """Parse `PATH=PATTERN` words, and group the patterns of each path. Raises `Invalid`."""
    patterns: dict[str, list[str]] = {}
    for word in words:
        path, equals, pattern = word.partition("=")
        if not equals or path.endswith("!") or pattern.startswith("="):
            raise Invalid(f'--if "{word}" is not PATH=PATTERN, like ref=refs/heads/main')
        patterns.setdefault(path, []).append(pattern)
    return [{"path": path, "patterns": values} for path, values in patterns.items()]


def _read_secret(file: Path | None) -> str:
    """Return the secret in a file, or "" to have one generated. Raises `Invalid`."""
    if file is None:
        return ""
    name, text = InputFile.read(file)
    if secret := text.strip():
        return secret
    raise Invalid(f"{name} contains no secret", field="secret")


def _url_of(client: RestClient, trigger: Object) -> str:
    """Return where senders post; only the path if this command uses the server's socket."""
    server = client.destination
    return f"{'' if server.socket else server.address}{server.base}{trigger['path']}"


def _print_with_secret(
    client: RestClient, response: Object, verb: str, output: OutputFormat
) -> None:
    trigger, secret = response["trigger"], response.get("secret", "")
    if output in ("json", "yaml"):
        print_object({**trigger, "url": _url_of(client, trigger), "secret": secret}, output)
        return
    TRIGGER.print_done(trigger, verb, output)
    if output == "table":
        print_line(f"url: {_url_of(client, trigger)}")
        if secret:
            print_line(f"secret: {secret}")
    elif secret:
        report(f"the secret is {secret}", "it is shown only once")
