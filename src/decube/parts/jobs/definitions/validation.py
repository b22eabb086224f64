"""The rules of a published job. Pure."""

from __future__ import annotations

import math
import re
from typing import TYPE_CHECKING, Final

import msgspec

from decube.access.users import ADMINISTRATORS
from decube.kit.errors import Invalid
from decube.model.labels import check_labels
from decube.model.labels import value_fault as label_value_fault
from decube.model.names import Name, shown
from decube.parts.jobs.definitions.arguments import check_pattern, match_weight, value_fault
from decube.parts.jobs.definitions.webhook_urls import read_url
from decube.parts.jobs.types import PRIORITY_MAX

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from decube.access.users import User
    from decube.parts.jobs.types import Job, JobSpec, Notification, Parameter

VARIABLES_MAX: Final = 200
WORDS_MAX: Final = 1000
GROUPS_MAX: Final = 100
TEXT_BYTES_MAX: Final = 64 << 10
EXIT_CODE_MAX: Final = 255
IMAGE_LENGTH_MAX: Final = 512
SECONDS_MAX: Final = 10 * 365 * 24 * 3600
LIMITS_MAX: Final = 10
"""The transaction that ends a run has room for these, with all receivers of notifications."""
VARIABLE_LENGTH_MAX: Final = 128
RESERVED: Final = frozenset(
    {"EXECUTION_ID", "EXECUTION_NAME", "IMAGE_TAG", "JOB_NAME", "USER_EMAIL"}
)
"""Variables that each run gets, as in Proctor."""
RESERVED_PREFIX: Final = "DECUBE_"
_VARIABLE: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
RECEIVERS_MAX: Final = 10
"""The transaction that ends a run has room for these."""
_FIELD: Final = "notify"
_MAIL_ADDRESS: Final = re.compile(r"[A-Za-z0-9!#$%&'*+/=?^_`{|}~.-]{1,64}@[A-Za-z0-9.-]{1,253}")


def may_run(job: Job, user: User) -> bool:
    """Return whether a user who may create runs may run this job.

    One of its groups is enough. Without any, everybody may run it. Administrators always may.
    """
    groups = job.spec.authorized_groups
    return not groups or not {*groups, ADMINISTRATORS}.isdisjoint(user.groups)


def check_job(job: Job) -> None:
    """Raise `Invalid` with the field of the flat form if a job breaks a rule."""
    check_definition(job)
    check_parameters(job.spec)


def check_definition(job: Job) -> None:
    """Check everything but the patterns, choices and defaults of parameters. Raises `Invalid`."""
    check_job_name(job.metadata.name)
    check_labels(job.metadata.labels)
    spec = job.spec
    _check_texts(spec)
    _check_task(spec)
    _check_numbers(spec)
    _check_limits(job)
    _check_variables(spec)
    check_receivers(spec.notify, [secret.name for secret in spec.env_vars.secrets])


def check_parameters(spec: JobSpec) -> None:
    """Check the patterns, choices and defaults, which can take seconds. Raises `Invalid`."""
    for parameter in spec.env_vars.args:
        _check_parameter(parameter)


def parameters_weight(spec: JobSpec) -> int:
    """Return the weight of `check_parameters`, for `kit.offload`."""
    weight = 0
    for parameter in spec.env_vars.args:
        weight += len(parameter.choices)
        if parameter.pattern:
            characters = sum(map(len, parameter.choices)) + len(parameter.default or "")
            weight += match_weight(parameter.pattern, characters)
    return weight


def _check_texts(spec: JobSpec) -> None:
    for field in ("description", "author", "contributors", "organization"):
        if len(getattr(spec, field).encode(errors="surrogatepass")) > TEXT_BYTES_MAX:
            raise Invalid(f"{field} has more than {TEXT_BYTES_MAX} bytes", field=field)
    if len(spec.authorized_groups) > GROUPS_MAX:
        raise Invalid(f"authorized_groups has more than {GROUPS_MAX}", field="authorized_groups")
    for group in spec.authorized_groups:
        if not group or not group.isprintable() or group != group.strip():
            raise Invalid(
                f"authorized_groups has {shown(group)}, which is not the name of a group",
                field="authorized_groups",
            )


def _check_task(spec: JobSpec) -> None:
    if not spec.image_name and not spec.command:
        raise Invalid(
            "a job needs an image_name, a command (a list of words), or both", field="image_name"
        )
    image = spec.image_name
    if len(image) > IMAGE_LENGTH_MAX or not image.isprintable() or " " in image or image[:1] == "-":
        raise Invalid(f"image_name {shown(image)} is not the name of an image", field="image_name")
    if spec.command and not spec.command[0]:
        raise Invalid("command begins with an empty word", field="command")
    size = sum(len(word.encode(errors="surrogatepass")) for word in spec.command)
    if len(spec.command) > WORDS_MAX or size > TEXT_BYTES_MAX:
        raise Invalid(
            f"command has more than {WORDS_MAX} words or {TEXT_BYTES_MAX} bytes: put a script into "
            "a file or an image",
            field="command",
        )
    if any("\0" in word for word in spec.command):
        raise Invalid("command has a zero character", field="command")
    check_labels(spec.requires, "requires")


def _check_numbers(spec: JobSpec) -> None:
    retries = spec.retries
    times = {
        "timeout_seconds": spec.timeout_seconds,
        "retries.delay_seconds": retries.delay_seconds,
        "retries.delay_seconds_max": retries.delay_seconds_max,
    }
    numbers = {
        "log_bytes_max": spec.log_bytes_max,
        "memory_bytes": spec.memory_bytes,
        "cpus": spec.cpus,
        "max_running": spec.max_running,
        "retries.max": retries.max,
        "retries.lost_max": retries.lost_max,
        "priority": spec.priority,
    }
    for field, value in {**times, **numbers}.items():
        if value < 0 or not math.isfinite(value):
            raise Invalid(f"{field} must not be negative", field=field)
    for field, seconds in times.items():
        if seconds > SECONDS_MAX:
            raise Invalid(f"{field} {seconds} is longer than 10 years", field=field)
    if spec.priority > PRIORITY_MAX:
        raise Invalid(f"priority must be at most {PRIORITY_MAX}", field="priority")
    for code in retries.exit_codes:
        if not 0 < code <= EXIT_CODE_MAX:
            raise Invalid(
                f"retries.exit_codes has {code}, which no failed command returns",
                field="retries.exit_codes",
            )


def _check_limits(job: Job) -> None:
    field, limits = "max_running_by_label", job.spec.max_running_by_label
    if len(limits) > LIMITS_MAX:
        raise Invalid(f"{field} has more than {LIMITS_MAX} labels", field=field)
    for label, number in limits.items():
        if label not in job.metadata.labels:
            raise Invalid(
                f"{field} has {shown(label)}, which is not in the labels of the job: add it there",
                field=field,
            )
        if number < 1:
            raise Invalid(f"{field}: the limit of {label} must be at least 1", field=field)


def _check_variables(spec: JobSpec) -> None:
    secrets, parameters = spec.env_vars.secrets, spec.env_vars.args
    if len(secrets) + len(parameters) > VARIABLES_MAX:
        raise Invalid(f"env_vars has more than {VARIABLES_MAX} variables", field="env_vars")
    for secret in secrets:
        check_variable(secret.name, "env_vars.secrets")
    for parameter in parameters:
        check_variable(parameter.name, "env_vars.args")
    names = [*(secret.name for secret in secrets), *(parameter.name for parameter in parameters)]
    _refuse_repeated(names)


def _check_parameter(parameter: Parameter) -> None:
    field = f"env_vars.args.{parameter.name}"
    if parameter.pattern:
        check_pattern(parameter.pattern, f"{field}.pattern")
    unrestricted = msgspec.structs.replace(parameter, choices=())
    for choice in parameter.choices:
        if reason := value_fault(unrestricted, choice):
            raise Invalid(f"{field}.choices: {choice} {reason}", field=f"{field}.choices")
    if parameter.default is None:
        return
    if parameter.secret:
        raise Invalid(
            f"{field}.default would show a secret to everybody who can read the job: leave it out, "
            "or use a secret in env_vars.secrets",
            field=f"{field}.default",
        )
    if reason := value_fault(parameter, parameter.default):
        raise Invalid(f"{field}.default {reason}", field=f"{field}.default")


def _refuse_repeated(names: Iterable[str]) -> None:
    seen: set[str] = set()
    for name in names:
        if name in seen:
            raise Invalid(f"env_vars has {name} twice", field="env_vars")
        seen.add(name)


# MERGED Names of jobs, and of the environment variables that a job gets.
# MERGED
# MERGED A job's name is a label value of Kubernetes. So it can have upper case letters, `_` and `.`, as in
# MERGED Octavius, can label the pod of a run, and needs no quotes in a shell, a URL or a key of the store.


def check_job_name(text: str) -> Name:
    """Return a valid name of a job. Raises `Invalid`."""
    if not text:
        raise Invalid("name is empty", field="name")
    if label_value_fault(text):
        raise Invalid(
            f"name {shown(text)} is not a name of a job: use up to 63 letters, digits, '-', '_' and"
            " '.', starting and ending with a letter or digit",
            field="name",
        )
    return Name(text)


def check_variable(text: str, field: str) -> None:
    """Raise `Invalid` unless a parameter or secret can have this name."""
    if len(text) > VARIABLE_LENGTH_MAX or not _VARIABLE.fullmatch(text):
        raise Invalid(
            f"{field} {shown(text)} is not the name of an environment variable: use letters, digits"
            " and '_', not starting with a digit",
            field=field,
        )
    if text in RESERVED or text.startswith(RESERVED_PREFIX):
        raise Invalid(
            f"{field} {text} is reserved: each run gets a variable of this name", field=field
        )


# MERGED The rules of receivers, which are checked before a job is published or a run is queued. Pure.


def check_receivers(receivers: Sequence[Notification], secrets: Sequence[str]) -> None:
    """Raise `Invalid` if a notification could never be sent. `secrets` are those of the job."""
    if len(receivers) > RECEIVERS_MAX:
        raise Invalid(f"{_FIELD} has more than {RECEIVERS_MAX} receivers", field=_FIELD)
    for receiver in receivers:
        if receiver.type == "mail":
            if receiver.secret or not _MAIL_ADDRESS.fullmatch(receiver.to):
                text = "is not a mail address like ops@example.com"
                raise Invalid(f"{_FIELD}: to {shown(receiver.to)} {text}", field=_FIELD)
        elif bool(receiver.to) == bool(receiver.secret):
            text = "needs either to with a URL, or secret with the name of a secret that has it"
            raise Invalid(f"{_FIELD}: a {receiver.type} {text}", field=_FIELD)
        elif receiver.to:
            read_url(receiver.to, _FIELD)
        elif receiver.secret not in secrets:
            text = f"the job declares no secret {shown(receiver.secret)} in env_vars.secrets"
            raise Invalid(f"{_FIELD}: {text}", field=_FIELD)
