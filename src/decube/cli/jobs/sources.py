"""`decube jobs sources`: the commands that keep jobs in sync with Git repositories."""

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Final

from cyclopts import App, Parameter

from decube.cli.arguments import parse_ttl_seconds
from decube.cli.jobs.client import job_client
from decube.cli.jobs.namespaces import AllNamespaces, JobServer, NamespacedResource, namespace_query
from decube.cli.options import Output
from decube.cli.parsing.values import ALLOW_EMPTY
from decube.cli.resources import Object, read_all_pages
from decube.cli.terminal.errors import report
from decube.cli.terminal.inputs import InputFile
from decube.cli.terminal.output import OutputFormat, print_line
from decube.cli.terminal.table import Columns, escape_controls, print_table
from decube.client.routes import JOB_SOURCES
from decube.kit.errors import Invalid
from decube.kit.text import count_of
from decube.model.qualified_names import namespace_of, short_name

app = App(
    name="sources",
    help="Keep jobs, schedules and their scripts in sync with Git repositories.",
    version_flags=[],
)

_WAIT_S: Final = 60
_WAITS_MAX: Final = 5
_COMMIT_LENGTH: Final = 12

Wait = Annotated[bool, Parameter(help="Wait for the sync, and exit with 1 if it fails.")]


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class SourceOptions:
    """The settings of a source. None leaves one at its default, or unchanged."""

    ref: Annotated[
        str | None,
        Parameter(help="A branch, a tag or a commit; without it, the default branch."),
        ALLOW_EMPTY,
    ] = None
    path: Annotated[
        str | None, Parameter(help="The directory with the definitions and scripts; . is all.")
    ] = None
    definitions: Annotated[
        tuple[str, ...],
        Parameter(
            negative=(),
            help="The files below --path with jobs and schedules, like '*/job.yaml'. By default, "
            "its own YAML and JSON files. Repeatable.",
        ),
    ] = ()
    interval: Annotated[
        str | None, Parameter(help="How often to look for a new commit; by default 1m.")
    ] = None
    prune: Annotated[
        bool | None,
        Parameter(help="Delete schedules, and jobs with their secrets, that leave the repository."),
    ] = None
    adopt: Annotated[
        tuple[str, ...],
        Parameter(
            negative=(),
            help="Take over the existing job or schedule with this name or pattern. Repeatable.",
        ),
    ] = ()
    git_token_file: Annotated[
        Path | None,
        Parameter(allow_leading_hyphen=True, help="File with a token for HTTPS; - is stdin."),
    ] = None
    git_username: Annotated[
        str | None, Parameter(help="The user of that token, if the host needs one.")
    ] = None
    git_ca_file: Annotated[
        Path | None, Parameter(help="File with the CA of the host, instead of the system's CAs.")
    ] = None
    ssh_key_file: Annotated[
        Path | None,
        Parameter(allow_leading_hyphen=True, help="File with a private key; - is stdin."),
    ] = None
    known_hosts_file: Annotated[
        Path | None, Parameter(help="File with the host's public keys, which SSH needs.")
    ] = None

    def body(self) -> Object:
        """Return the fields of a request. Raises `Invalid`."""
        files = {
            "token": self.git_token_file,
            "ca": self.git_ca_file,
            "ssh_key": self.ssh_key_file,
            "known_hosts": self.known_hosts_file,
        }
        fields = {
            "ref": self.ref,
            "path": self.path,
            "definitions": self.definitions or None,
            "interval_seconds": self.interval and parse_ttl_seconds(self.interval),
            "prune": self.prune,
            "adopt": self.adopt or None,
            "username": self.git_username,
            **{name: _read_text(file, name) for name, file in files.items() if file},
        }
        return {name: value for name, value in fields.items() if value is not None}


def _source_table_row(source: Object) -> tuple[str, ...]:
    return (
        source["name"],
        source["state"],
        source["commit"][:_COMMIT_LENGTH] or "-",
        str(len(source["jobs"])),
        source["ref"] or "-",
        source["path"] or ".",
        source["url"],
    )


SOURCE: Final = NamespacedResource(
    name="source",
    route=JOB_SOURCES,
    identity="name",
    form="runbooks",
    columns=Columns(("NAME", "STATE", "COMMIT", "JOBS", "REF", "PATH", "URL"), required=3),
    row=_source_table_row,
    key_prefix="/decube/job-sources/",
)


@app.command
def add(
    name: str,
    url: str,
    /,
    *,
    options: SourceOptions = SourceOptions(),
    wait: Wait = True,
    server: JobServer = JobServer(),
    output: Output = "table",
) -> int:
    """Publish the jobs and schedules of a repository, now and after each commit.

    They are published with your rights. Runs start among the other files of the
    path. If the first sync fails, the source stays and tries again.

    For example:

        decube jobs sources add ops https://git.example.com/ops.git --path jobs
        decube jobs sources add ops git@git.example.com:ops.git -n shop --ssh-key-file key --known-hosts-file hosts
    """  # noqa: E501 - one command
    name = SOURCE.parse(name, server)
    body = {"name": name, "url": url, **options.body()}
    source = _request(server, ("POST", JOB_SOURCES), name, body, wait=wait)
    return _report_sync(source, "added", output, wait=wait)


@app.command(name="list")
def list_sources(
    *,
    all_namespaces: AllNamespaces = False,
    server: JobServer = JobServer(),
    output: Output = "table",
) -> None:
    """List the sources with their published commits.

    For example:

        decube jobs sources list --all-namespaces
    """
    query = server.list_query(all_namespaces=all_namespaces)
    SOURCE.print_listing(read_all_pages(job_client(server), JOB_SOURCES, query), output)


@app.command
def show(source: str, /, *, server: JobServer = JobServer(), output: Output = "table") -> None:
    """Show a source, what it has published, and why its latest sync failed.

    For example:

        decube jobs sources show ops
    """
    path = SOURCE.path(SOURCE.parse(source, server))
    details = job_client(server).call("GET", path)["source"]
    if output != "table":
        SOURCE.print_item(details, output)
        return
    rows = [
        *((name, details[name]) for name in ("name", "state", "url", "ref", "path", "user")),
        *((name, ", ".join(details[name])) for name in ("definitions", "adopt")),
        ("interval", f"{details['interval_seconds']}s"),
        ("prune", "yes" if details["prune"] else "no"),
        ("credential", "stored" if details["has_credential"] else ""),
        *(
            (name.replace("_", " "), details[name])
            for name in ("commit", "synced_at", "checked_at")
        ),
        *((name, ", ".join(details[name])) for name in ("jobs", "schedules")),
    ]
    print_table(("FIELD", "VALUE"), [row for row in rows if row[1]])
    _report_problems(details)


@app.command
def update(
    source: str,
    /,
    *,
    url: Annotated[
        str | None, Parameter(help="Another repository. Give its token or key again.")
    ] = None,
    options: SourceOptions = SourceOptions(),
    wait: Wait = True,
    server: JobServer = JobServer(),
    output: Output = "table",
) -> int:
    """Change the given settings of a source. It then publishes with your rights.

    For example:

        decube jobs sources update ops --ref v1.4 --prune
        decube jobs sources update ops --git-token-file new-token
    """
    name = SOURCE.parse(source, server)
    body = options.body() | ({"url": url} if url else {})
    updated = _request(server, ("PUT", _route_of(name)), name, body, wait=wait)
    return _report_sync(updated, "updated", output, wait=wait)


@app.command
def sync(
    source: str, /, *, wait: Wait = True, server: JobServer = JobServer(), output: Output = "table"
) -> int:
    """Fetch and publish a source now. A commit with an error changes nothing.

    For example:

        git push && decube jobs sources sync ops
    """
    name = SOURCE.parse(source, server)
    synced = _request(server, ("POST", f"{_route_of(name)}/sync"), name, None, wait=wait)
    return _report_sync(synced, "" if wait else "will be synced", output, wait=wait)


@app.command
def remove(
    *sources: str,
    delete_jobs: Annotated[
        bool,
        Parameter(negative=(), help="Also delete their schedules, and their jobs with secrets."),
    ] = False,
    ignore_not_found: Annotated[
        bool, Parameter(negative=(), help="Succeed also if a source does not exist.")
    ] = False,
    server: JobServer = JobServer(),
    output: Output = "table",
) -> None:
    """Remove sources. Their jobs and schedules stay, and can be changed by hand.

    For example:

        decube jobs sources remove ops --delete-jobs
    """
    client, names = job_client(server), SOURCE.parse_all(sources, server)

    def remove_one(name: str) -> bool:
        query = namespace_query(namespace_of(name)) | {"delete_jobs": str(delete_jobs).lower()}
        return bool(client.call("DELETE", _route_of(name), query=query)["deleted"])

    SOURCE.delete_each(names, remove_one, ignore_not_found=ignore_not_found, output=output)


def _route_of(name: str) -> str:
    """Return the route of a source, without the query for its namespace."""
    return SOURCE.path(short_name(name))


def _request(
    server: JobServer, route: tuple[str, str], name: str, body: Object | None, *, wait: bool
) -> Object:
    """Send a request that causes a sync, and return the source, with `wait` after that sync."""
    client = job_client(server, server.timeout.seconds + _WAIT_S * wait)
    query = namespace_query(namespace_of(name)) | {"wait": str(_WAIT_S * wait)}
    source: Object = client.call(*route, query=query, body=body)["source"]
    for _ in range(_WAITS_MAX - 1):
        if wait and source["state"] == "Pending":
            source = client.call("GET", _route_of(name), query=query)["source"]
    return source


def _report_sync(source: Object, verb: str, output: OutputFormat, *, wait: bool) -> int:
    if verb or output != "table":
        SOURCE.print_done(source, verb, output)
    if not wait:
        return 0
    if source["state"] == "Pending":
        report(f"source {source['name']} is not synced yet", "`decube doctor` checks the leader")
        return 1
    if output == "table" and source["state"] == "Synced":
        counts = (count_of(len(source[f"{noun}s"]), noun) for noun in ("job", "schedule"))
        commit = source["commit"][:_COMMIT_LENGTH]
        print_line(f"source/{source['name']} is at commit {commit}: {', '.join(counts)}")
    _report_problems(source)
    return int(source["state"] != "Synced")


def _report_problems(source: Object) -> None:
    name, commit = source["name"], source["commit"][:_COMMIT_LENGTH]
    for warning in source["warnings"]:
        report(f"warning: {escape_controls(warning)}")
    if source["left"]:
        report(
            f"warning: kept, but not in the repository: {', '.join(source['left'])}",
            f"`decube jobs sources update {name} --prune` deletes them",
        )
    if failure := source["failure"]:
        rejected = failure["commit"] and f"commit {failure['commit'][:_COMMIT_LENGTH]}: "
        report(
            f"source {name} is not synced: {rejected}{escape_controls(failure['message'])}",
            f"its jobs stay at commit {commit}"
            if commit
            else f"it tries again; `decube jobs sources update {name}` changes its settings",
        )


def _read_text(file: Path, field: str) -> str:
    name, text = InputFile.read(file)
    if not text.strip():
        raise Invalid(f"{name} is empty", field=field)
    return text
