"""The commands for job definitions: create, update, delete, list, describe and template."""

import json
import shlex
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Annotated, Final, Literal

from cyclopts import Parameter

from decube.cli.jobs.choices import describe_machine_rules, parameters_with_choices
from decube.cli.jobs.client import job_client
from decube.cli.jobs.job_files import JobFile, read_jobs
from decube.cli.jobs.namespaces import (
    AllNamespaces,
    JobServer,
    namespace_query,
)
from decube.cli.jobs.output import JOB, describe_constraints, format_value
from decube.cli.options import Output
from decube.cli.other_meanings import report_empty_list
from decube.cli.parsing.values import ALLOW_EMPTY
from decube.cli.resources import Object, read_all_pages
from decube.cli.terminal.errors import exit_code_for_error, report, report_error
from decube.cli.terminal.output import OutputFormat, print_line, print_separator
from decube.cli.terminal.table import Columns, escape_controls, print_table
from decube.client.rest import RestClient
from decube.client.routes import JOBS, SCHEDULES, TRIGGERS
from decube.kit.errors import (
    AlreadyExists,
    Conflict,
    DecubeError,
    Invalid,
    NotFound,
    system_reason,
)
from decube.model.job_files import JobFromFile
from decube.model.qualified_names import beside, namespace_of

_STEP_COLUMNS: Final = Columns(("Step", "Needs", "When", "Does"), required=3, free_text="Does")
_NOT_IN_DETAILS: Final = (
    *("name", "namespace", "description", "image_name", "command", "env_vars", "steps"),
    *("created_at", "updated_at", "resource_version", "uid", "generation", "origin"),
)


def create(*, job_path: JobFile, server: JobServer = JobServer(), output: Output = "table") -> int:
    """Publish the jobs of a file. Exit code 4 if one exists.

    The file is Octavius' metadata.json, or the same as YAML. A job has a `command`,
    a list of words, an `image_name`, or both. A warning names each approval of a
    workflow that guards no step.

    For example:

        decube jobs create --job-path metadata.json
        decube jobs create -f hello.yaml
        decube jobs create -f deploy.yaml --namespace shop
    """
    if output == "table":
        print_line("Creating a new job.")
    return _create_or_update_jobs(job_path, "created", server, output)


def update(*, job_path: JobFile, server: JobServer = JobServer(), output: Output = "table") -> int:
    """Replace the definitions of jobs by those of a file. Exit code 3 if one does not exist.

    Fields that are not in the file get their defaults. Runs that exist keep the old
    definition. With a `resource_version` in the file, only that version is replaced,
    else exit code 5. A warning names each schedule that cannot start the new definition.

    For example:

        decube jobs update -f hello.yaml
        decube jobs describe hello -o yaml | sed s/old/new/ | decube jobs update -f -
    """
    return _create_or_update_jobs(job_path, "updated", server, output)


def _create_or_update_jobs(
    file: JobFile, verb: Literal["created", "updated"], server: JobServer, output: OutputFormat
) -> int:
    """Create or update each job of a file. A failure does not stop the remaining jobs."""
    jobs = [
        job.in_namespace(server.namespace if _has_namespace(job) else server.default_namespace)
        for job in read_jobs(file)
    ]
    client = job_client(server)
    codes = []
    for job in jobs:
        try:
            with job.prefix_errors_with_source():
                stored = _send_job_definition(client, job, verb)
        except AlreadyExists as error:
            report(error.message, "`decube jobs update` replaces its definition")
            codes.append(exit_code_for_error(error))
            continue
        except (Conflict, Invalid, NotFound) as error:
            codes.append(report_error(error))
            continue
        if output == "table":
            print_line(f"{stored['name']} job {verb}")
        else:
            print_separator(output, len(jobs))
            JOB.print_item(stored, output)
    return codes[0] if codes else 0


def _has_namespace(job: JobFromFile) -> bool:
    """Return whether a file says where a job belongs, which it also does by `namespace: ""`."""
    return "namespace" in job.job or bool(namespace_of(job.name))


def _send_job_definition(
    client: RestClient, job: JobFromFile, verb: Literal["created", "updated"]
) -> Object:
    if verb == "created":
        response = client.call("POST", JOB.route_for(job.name), body=job.job)
    else:
        response = client.call("PUT", JOB.path(job.name), body=job.job)
    return stored_job_of(response)


def stored_job_of(response: Object) -> Object:
    """Return the job in a response, and print its warnings."""
    for warning in response.get("warnings", ()):
        report(f"warning: {escape_controls(warning)}")
    stored: Object = response["job"]
    return stored


def _names_by_used_job(client: RestClient, path: str, namespaces: set[str]) -> dict[str, list[str]]:
    """Return the schedules, triggers or workflows that name each job, if they can be listed."""
    names: dict[str, list[str]] = {}
    with suppress(DecubeError):  # The user may not list them.
        listings = (read_all_pages(client, path, namespace_query(name)) for name in namespaces)
        for item in (item for listing in listings for item in listing.items):
            for job in {part.get("job", "") for part in item.get("steps") or [item]}:
                names.setdefault(beside(item["name"], job), []).append(item["name"])
    return names


def delete(
    *names: str,
    ignore_not_found: Annotated[
        bool, Parameter(negative=(), help="Succeed also if a job does not exist.")
    ] = False,
    server: JobServer = JobServer(),
    output: Output = "table",
) -> None:
    """Delete jobs with their secrets. Exit code 3 if one does not exist.

    Runs that exist continue; one that still needs a secret of the job fails.
    Schedules, triggers and workflows that use a deleted job stay, and are named.

    For example:

        decube jobs delete hello
    """
    identities, client = JOB.parse_all(names, server), job_client(server)
    deleted: list[str] = []

    def delete_one(name: str) -> bool:
        if existed := JOB.delete(client, name):
            deleted.append(name)
        return existed

    try:
        JOB.delete_each(identities, delete_one, ignore_not_found=ignore_not_found, output=output)
    finally:
        if deleted:
            warn_about_users_of_deleted_jobs(client, deleted)


def warn_about_users_of_deleted_jobs(client: RestClient, jobs: list[str]) -> None:
    """Name the schedules, triggers and workflows that still use some deleted jobs."""
    for path, relation, hint in (
        (SCHEDULES, "still has schedules", "`decube jobs schedule remove {}` deletes them"),
        (TRIGGERS, "still has triggers", "`decube jobs triggers remove {}` deletes them"),
        (
            JOBS,
            "is a step of workflows",
            "they cannot start until you publish the job again, or change their steps",
        ),
    ):
        names_by_job = _names_by_used_job(client, path, set(map(namespace_of, jobs)))
        for job in jobs:
            if names := names_by_job.get(job):
                message = f"job {job} is deleted, but {relation}: {', '.join(names)}"
                report(message, hint.format(" ".join(names)))


def list_jobs(
    *,
    long: Annotated[
        bool, Parameter(name=["--long", "-l"], negative=(), help="Also show descriptions.")
    ] = False,
    selector: Annotated[
        str, Parameter(help="By label: team=web,tier in (a,b),!old."), ALLOW_EMPTY
    ] = "",
    all_namespaces: AllNamespaces = False,
    server: JobServer = JobServer(),
    output: Output = "table",
) -> None:
    """List the names of the global jobs, or of those in a namespace.

    For Kubernetes' Jobs, use `decube get jobs`.

    For example:

        decube jobs list
        decube jobs list --long --selector team=web
        decube jobs list --namespace shop
    """
    query = {"label_selector": selector} if selector else {}
    query |= server.list_query(all_namespaces=all_namespaces)
    listing = read_all_pages(job_client(server), JOBS, query)
    if output == "table" and not (listing.items or listing.unreadable or query):
        report_empty_list("published jobs", "jobs list")
    if output != "table" or long or listing.unreadable:
        JOB.print_listing(listing, output)
        return
    for job in listing.items:
        print_line(job["name"])
    if not listing.items:
        print_line("No jobs available")


def describe(
    name: str = "",
    /,
    *,
    job_name: Annotated[str, Parameter(help="The name, as for Octavius.")] = "",
    server: JobServer = JobServer(),
    output: Output = "table",
) -> None:
    """Show a job, its settings and its parameters. Exit code 3 if it does not exist.

    For example:

        decube jobs describe hello
        decube jobs describe --job-name hello -o yaml
    """
    if bool(name) == bool(job_name):
        raise Invalid("name one job: `decube jobs describe NAME`", field="job_name")
    client = job_client(server)
    response = client.call("GET", JOB.path(JOB.parse(name or job_name, server)))
    if output != "table":
        JOB.print_item(response["job"], output)
        return
    job = stored_job_of(response)
    print_line(f"Job name: {job['name']}")
    print_line(f"Job Description: {_escape_multiline_text(job['description'])}")
    for title, value in _job_detail_fields(job):
        print_line(f"{title}: {_escape_multiline_text(value)}")
    parameters = parameters_with_choices(client, job)
    if parameters:
        print_line("Usage with arguments : ")
        rows = [_parameter_row(parameter) for parameter in parameters]
        print_table(("Argument", "Description", "Is Required", "Values"), rows)
    if steps := job.get("steps"):
        print_line("")
        print_table(_STEP_COLUMNS, [_step_row(step) for step in steps])
    required = [f"{parameter['name']}=..." for parameter in parameters if parameter.get("required")]
    if job.get("choose_machines", {}).get("required"):
        required.append("--machine ...")
    print_line(f"\nRun it with: decube jobs run {' '.join([job['name'], *required])}")


def _escape_multiline_text(text: str) -> str:
    """Escape the control characters in a multi-line string, for printing to a terminal."""
    return "\n".join(escape_controls(line) for line in text.splitlines())


def _job_detail_fields(job: Object) -> Iterator[tuple[str, str]]:
    """Yield the title and text of each setting that has a value, also those of a newer server."""
    settings = {
        "source": _describe_origin(job["origin"]) if "origin" in job else "",
        "image": job["image_name"],
        "command": shlex.join(job["command"]),
        "secrets": [*map(_describe_secret, job["env_vars"].get("secrets") or ())],
        **{name: value for name, value in job.items() if name not in _NOT_IN_DETAILS},
        "timeout_seconds": job["timeout_seconds"] or "no limit",
        "priority": str(job["priority"]),
        "choose_machines": describe_machine_rules(job),
    }
    for name, value in settings.items():
        title = name.replace("_", " ").capitalize()
        if name == "notify":
            yield from ((title, format_value(receiver)) for receiver in value)
        elif value:
            yield title, value if isinstance(value, str) else format_value(value)


def _describe_secret(secret: Object) -> str:
    notes = ["file"] if secret.get("as_file") else []
    if shared := secret.get("shared"):
        notes.append(f"shared secret {shared}")
    if kubernetes := secret.get("kubernetes"):
        notes.append(f"{kubernetes['key']} of Secret {kubernetes['name']}")
    if vault := secret.get("vault"):
        notes.append(f"{vault['key']} of Vault's {vault['path']}")
    return f"{secret['name']} ({'; '.join(notes)})" if notes else str(secret["name"])


def _describe_origin(origin: Object) -> str:
    states = {"left": "; no longer in the repository", "released": "; the source was removed"}
    state = states.get(origin.get("state", ""), "")
    return f"{origin['source']}, {origin['file']} of commit {origin['commit']}{state}"


def _step_row(step: Object) -> tuple[str, str, str, str]:
    if "approval" in step:
        action = f"waits for approval by {' or '.join(step['approval']['groups'])}"
    elif "job" in step:
        action = f"runs the job {step['job']}"
    else:
        action = shlex.join(step.get("command", ())) or step["image_name"]
    repetition = " (for each item)" if "for_each" in step else ""
    return (
        step["name"] + (" (on each machine)" if "fan_out" in step else repetition),
        ", ".join(step.get("needs", ())) or "-",
        step.get("when", "success") + (", with conditions" if step.get("conditions") else ""),
        step.get("description") or action,
    )


def _parameter_row(parameter: Object) -> tuple[str, str, str, str]:
    return (
        parameter["name"],
        parameter.get("description") or "-",
        "YES" if parameter.get("required") else "NO",
        describe_constraints(parameter) or "-",
    )


def template(
    name: str,
    file: Annotated[
        Path | None, Parameter(help="The new file; without one, the template is printed.")
    ] = None,
    /,
    *,
    server: JobServer = JobServer(),
) -> None:
    """Write a YAML file with the parameters of a job, to fill in. Exit code 4 if it exists.

    A parameter without a value is not given to the job.

    For example:

        decube jobs template hello hello-values.yaml
    """
    job = job_client(server).call("GET", JOB.path(JOB.parse(name, server)))["job"]
    text = "".join(f"{line}\n" for line in _parameter_template_lines(job))
    if file is None:
        sys.stdout.write(text)
        return
    try:
        with file.open("x", encoding="utf-8") as created:
            created.write(text)
    except FileExistsError as error:
        raise AlreadyExists(f"{file} exists already: name a new file") from error
    except OSError as error:
        raise Invalid(f"cannot write {file}: {system_reason(error)}", field="file") from error
    print_line(f"{file} written")


def _parameter_template_lines(job: Object) -> Iterator[str]:
    yield f"# Parameters of the job {job['name']}. Text that is not a word needs quotes."
    for parameter in job["env_vars"].get("args") or ():
        yield ""
        for line in (parameter.get("description") or "").splitlines():
            yield f"# {escape_controls(line)}".rstrip()
        constraints = ["required"] if parameter.get("required") else []
        constraints += [accepted] if (accepted := describe_constraints(parameter)) else []
        if constraints:
            yield f"# ({escape_controls('; '.join(constraints))})"
        default = parameter.get("default")
        # JSON's strings and Python's escapes are valid in YAML.
        value = "" if default is None else f" {json.dumps(default, ensure_ascii=False)}"
        yield f"{parameter['name']}:{escape_controls(value)}"
