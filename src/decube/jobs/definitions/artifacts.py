"""Validates what a job declares about outputs and files. No I/O."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from decube.jobs.file_names import file_name_error
from decube.jobs.types import FILES_MAX, OUTPUT_NAME, OUTPUTS_MAX
from decube.kit.errors import Invalid
from decube.model.names import quoted

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.jobs.types import Parameter, Task

_VARIABLES: Final = {"outputs": "DECUBE_OUTPUTS", "results": "DECUBE_RESULTS"}


def validate_artifacts(task: Task) -> None:
    """Validate the `outputs` and `results` of a job or a step. Raises `Invalid`."""
    for field, limit in (("outputs", OUTPUTS_MAX), ("results", FILES_MAX)):
        declared, variable = getattr(task, field), _VARIABLES[field]
        if len(declared) > limit:
            raise Invalid(f"{field} has more than {limit} names", field=field)
        # Without the variable, `cp app $DECUBE_RESULTS/` would write to the root directory.
        use = re.compile(rf"\$({variable}\b|\{{{variable}\}})")
        if not declared and any(use.search(word) for word in task.command):
            raise Invalid(
                f"command uses ${variable}, which is set only if {field} lists what it writes",
                field=field,
            )
    for name in task.outputs:
        if not OUTPUT_NAME.fullmatch(name):
            raise Invalid(
                f"outputs {quoted(name)} is not the name of a variable: use letters, digits and "
                "'_', not starting with a digit",
                field="outputs",
            )
    for pattern in task.results:
        if reason := file_name_error(pattern):
            raise Invalid(f"results {quoted(pattern)} {reason}", field="results")


def validate_runtime(
    task: Task, parameters: Iterable[Parameter], files: Iterable[str] = ()
) -> None:
    """Raise `Invalid` if a task requires a runtime that has no images, or no files, for it.

    It gets `parameters`, and the `files` of earlier steps.
    """
    if task.image_name and task.requires.get("runtime") == "process":
        raise Invalid(
            f"image_name {quoted(task.image_name)} cannot run on the runtime process: require the "
            "runtime container, or remove the image to run the command on the machine itself",
            field="requires",
        )
    if task.requires.get("runtime") != "kubernetes":
        return
    uses = [f"the result {quoted(name)}" for name in task.results]
    uses += [f"the file parameter {given.name}" for given in parameters if given.type == "file"]
    uses += [f"the input file {quoted(name)}" for name in files]
    if uses:
        raise Invalid(
            f"{uses[0]} cannot be transferred on the runtime kubernetes: require the runtime "
            "container or process, or pass a URL in a parameter or an output",
            field="requires",
        )


def validate_file_parameter(parameter: Parameter) -> None:
    """Reject the options that a parameter of the type `file` cannot have. Raises `Invalid`."""
    prefix = f"env_vars.args.{parameter.name}"
    if parameter.secret:
        raise Invalid(
            f"{prefix} cannot be secret, because files are not encrypted: use a string instead",
            field=f"{prefix}.secret",
        )
    for option in ("choices", "pattern", "default"):
        if getattr(parameter, option) not in ((), "", None):
            raise Invalid(f"{prefix} is a file, which has no {option}", field=f"{prefix}.{option}")
