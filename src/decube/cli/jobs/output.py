"""The table columns, the name syntax and the field values of jobs in the CLI."""

from typing import Final

from decube.cli.jobs.namespaces import NamespacedResource
from decube.cli.resources import Object
from decube.cli.terminal.table import Columns, escape_controls
from decube.client.routes import JOBS
from decube.model.job_names import validate_job_name

_COLUMNS: Final = ("NAME", "DESCRIPTION", "GROUPS", "UPDATED", "VERSION")


def _job_table_row(job: Object) -> list[str]:
    description = str(job.get("description") or "-").partition("\n")[0]
    groups = ",".join(job.get("authorized_groups") or ()) or "-"
    return [job["name"], description, groups, job["updated_at"], job["resource_version"]]


JOB: Final = NamespacedResource(
    name="job",
    route=JOBS,
    check_identity=validate_job_name,
    identity="name",
    form="NAME",
    columns=Columns(_COLUMNS, required=1, free_text="DESCRIPTION"),
    row=_job_table_row,
    key_prefix="/decube/jobs/",
)


def format_value(value: object) -> str:
    """Format a field of a job or run as one printable line."""
    if isinstance(value, dict):
        return ", ".join(f"{name}={escape_controls(str(item))}" for name, item in value.items())
    return escape_controls(", ".join(map(str, value)) if isinstance(value, list) else str(value))


def describe_machines(owner: Object) -> str:
    """Describe the machines that a run, schedule or trigger has chosen; "" without a choice."""
    choice = owner.get("machines", {})
    names, selector = ", ".join(choice.get("names", ())), choice.get("selector", "")
    return escape_controls(f"{names} ({selector})" if names and selector else names or selector)


def _describe_source(source: Object) -> str:
    if "job" in source:
        return f"output {source['output']} of job {source['job']}"
    field, selector = source.get("field", ""), source.get("selector", "")
    return f"{field and f'{field} of '}{source['kind']}{selector and f' with {selector}'}"


def describe_constraints(parameter: Object) -> str:
    """Describe the values that a parameter accepts; "" if it accepts any string."""
    kind = parameter.get("type", "string")
    constraints = [] if kind == "string" else [kind]
    if choices := parameter.get("choices"):
        constraints.append(f"one of {', '.join(choices)}")
    if source := parameter.get("choices_from"):
        constraints.append(f"from {_describe_source(source)}")
    if pattern := parameter.get("pattern"):
        constraints.append(f"must match {pattern}")
    if parameter.get("secret"):
        constraints.append("secret")
    if (default := parameter.get("default")) is not None:
        constraints.append(f"default {default!r}")
    return "; ".join(constraints)
