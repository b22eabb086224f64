"""What a run can choose at its start: `decube jobs machines`, its options, and computed choices."""

from dataclasses import dataclass
from typing import Annotated, Final

from cyclopts import Parameter

from decube.cli.jobs.client import job_client
from decube.cli.jobs.namespaces import JobServer
from decube.cli.jobs.output import JOB
from decube.cli.options import Output
from decube.cli.resources import Object
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import format_pairs, print_line, print_object
from decube.cli.terminal.table import escape_controls, print_table
from decube.client.rest import RestClient
from decube.kit.errors import Invalid

_CHOICES_SHOWN_MAX: Final = 30


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class Machines:
    """The options that choose among the machines of a job."""

    machine: Annotated[
        tuple[str, ...],
        Parameter(negative=(), help="Run only on this executor; can be repeated, or have commas."),
    ] = ()
    machine_selector: Annotated[
        str, Parameter(help="Run only on executors with these labels: zone=a,!canary.")
    ] = ""

    def names(self) -> list[str]:
        """Return the names of the machines. Raises `Invalid`."""
        names = [name.strip() for word in self.machine for name in word.split(",")]
        if "" in names:
            raise Invalid("--machine has an empty name", field="machine")
        return list(dict.fromkeys(names))

    def body(self) -> Object:
        """Return the field of a request; none without a choice."""
        choice = {"selector": self.machine_selector, "names": self.names()}
        return {"machines": choice} if any(choice.values()) else {}


def machines(
    job: str,
    /,
    *,
    choice: Machines = Machines(),
    server: JobServer = JobServer(),
    output: Output = "table",
) -> None:
    """List the machines that a job can use, or preview a choice of them.

    It starts nothing. The exit code is 2 if `decube jobs run` would reject the choice.

    For example:

        decube jobs machines restart
        decube jobs machines restart --machine-selector zone=a
    """
    query = {"selector": choice.machine_selector, "names": ",".join(choice.names())}
    path = JOB.path(JOB.parse(job, server), "machines")
    preview = job_client(server).call("GET", path, query=query)
    chosen = [machine for machine in preview["machines"] if machine["is_chosen"]]
    if output in ("json", "yaml"):
        print_object(preview, output)
    elif output == "name":
        for machine in chosen:
            print_line(machine["name"])
    elif chosen:
        rows = [(found["name"], format_pairs(found["labels"], ",") or "-") for found in chosen]
        print_table(("NAME", "LABELS"), rows)
    if preview["error"] and choice.body():
        raise Invalid(preview["error"], field="machines")
    if not chosen and output == "table":
        report("no executor that the job can use is connected")


def parameters_with_choices(client: RestClient, job: Object) -> list[Object]:
    """Return a job's parameters with the first of their computed choices, and report failures."""
    parameters = {parameter["name"]: parameter for parameter in job["env_vars"].get("args") or ()}
    if any("choices_from" in parameter for parameter in parameters.values()):
        for computed in client.call("GET", JOB.path(job["name"], "choices"))["parameters"]:
            name, choices = computed["name"], computed["choices"]
            if not choices:
                reason = computed["error"] or f"parameter {name} has no choices now"
                report(f"warning: {escape_controls(reason)}")
            elif name in parameters:
                if (more := len(choices) - _CHOICES_SHOWN_MAX) > 0:
                    choices = [*choices[:_CHOICES_SHOWN_MAX], f"and {more} more"]
                parameters[name] = parameters[name] | {"choices": choices}
    return list(parameters.values())


def describe_machine_rules(job: Object) -> str:
    """Describe how the requester of a run can choose machines; "" if the job allows no choice."""
    if (rules := job.get("choose_machines")) is None:
        return ""
    limit = f", at most {rules['machines_max']}" if rules.get("machines_max") else ""
    need = "required" if rules.get("required") else "optional"
    return f"{need}{limit}; `decube jobs machines {job['name']}` lists them"
