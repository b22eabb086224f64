"""The rule for the names of jobs, which the server and the command both check."""

from __future__ import annotations

from decube.kit.errors import Invalid
from decube.model.labels import label_value_error
from decube.model.names import Name, quoted


def validate_job_name(name: str) -> Name:
    """Return `name` if it is a valid job name, or raise `Invalid`."""
    if not name:
        raise Invalid("name is empty", field="name")
    if label_value_error(name):
        raise Invalid(
            f"name {quoted(name)} is not a name of a job: use up to 63 letters, digits, '-', '_'"
            " and '.', starting and ending with a letter or digit",
            field="name",
        )
    return Name(name)
