"""Validates job definitions, and decides who may run a job. No I/O.

A job's name is a Kubernetes label value. So it can contain upper case letters, `_` and `.`, as in
Octavius, can label the pod of a run, and needs no quoting in a shell, a URL or a store key.
"""

from __future__ import annotations

import math
import re
from typing import TYPE_CHECKING, Final

import msgspec

from decube.access.users import ADMINISTRATORS, User
from decube.jobs.definitions.arguments import match_weight, validate_pattern, value_error
from decube.jobs.definitions.artifacts import (
    validate_artifacts,
    validate_file_parameter,
    validate_runtime,
)
from decube.jobs.definitions.secret_references import validate_source
from decube.jobs.namespaces import validate_qualified
from decube.jobs.types import PRIORITY_MAX, Job, JobSpec, Notification, Parameter
from decube.kit.errors import Invalid
from decube.model.job_names import validate_job_name
from decube.model.labels import validate_labels
from decube.model.names import Name, quoted
from decube.notifications.addresses import MAIL_ADDRESS, parse_webhook_url

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence


VARIABLES_MAX: Final = 200
COMMAND_WORDS_MAX: Final = 1000
GROUPS_MAX: Final = 100
TEXT_BYTES_MAX: Final = 64 << 10
EXIT_CODE_MAX: Final = 255
IMAGE_LENGTH_MAX: Final = 512
SECONDS_MAX: Final = 10 * 365 * 24 * 3600
_NUMBERS_MAX: Final = {"priority": PRIORITY_MAX, "memory_bytes": 2**63 - 1, "cpus": 1_000_000}
LABEL_LIMITS_MAX: Final = 10
"""Bounds the size of the transaction that finishes a run, together with `RECEIVERS_MAX`."""
VARIABLE_LENGTH_MAX: Final = 128
RESERVED_VARIABLES: Final = frozenset(
    {"EXECUTION_ID", "EXECUTION_NAME", "IMAGE_TAG", "JOB_NAME", "USER_EMAIL"}
)
"""Environment variables that every run gets, with Proctor's names."""
RESERVED_PREFIX: Final = "DECUBE_"
_CODE_LOADING_VARIABLES: Final = frozenset(
    {"PATH", "HOME", "SHELL", "LD_PRELOAD", "LD_LIBRARY_PATH", "LD_AUDIT", "GCONV_PATH"}
    | {"GLIBC_TUNABLES", "DYLD_INSERT_LIBRARIES", "DYLD_LIBRARY_PATH"}
    | {"BASH_ENV", "BASHOPTS", "SHELLOPTS", "PS4", "IFS", "CDPATH", "ZDOTDIR"}
    | {"PYTHONPATH", "PYTHONHOME", "PERL5LIB", "PERLLIB", "PERL5OPT", "RUBYLIB", "RUBYOPT"}
    | {"NODE_OPTIONS", "NODE_PATH", "GIT_SSH", "GIT_SSH_COMMAND"}
    | {"CLASSPATH", "JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS", "_JAVA_OPTIONS"}
)
"""Whoever sets one of these chooses code that the loader, a shell or an interpreter runs."""
_VARIABLE_NAME: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
RECEIVERS_MAX: Final = 10
"""Bounds the size of the transaction that finishes a run."""
_NOTIFY: Final = "notify"


def may_run(job: Job, user: User) -> bool:
    """Return whether the job's `authorized_groups` allow a user to run it.

    One group suffices, and an empty list allows everybody. Administrators may run every job.
    """
    groups = job.spec.authorized_groups
    return not groups or not {*groups, ADMINISTRATORS}.isdisjoint(user.groups)


def validate_job(job: Job) -> None:
    """Validate a job completely. Raises `Invalid`, naming the field as in the REST API."""
    validate_definition(job)
    validate_parameters(job.spec)
    if not job.spec.steps:
        validate_runtime(job.spec, job.spec.env_vars.args)


def validate_definition(job: Job) -> None:
    """Validate a job, except its parameters' patterns, choices and defaults. Raises `Invalid`."""
    validate_qualified_job_name(job.metadata.name)
    validate_labels(job.metadata.labels)
    spec = job.spec
    _validate_descriptive_fields(spec)
    _validate_image_and_command(spec)
    _validate_numeric_fields(spec)
    _validate_label_limits(job)
    validate_artifacts(spec)
    _validate_env_vars(spec)
    validate_receivers(spec.notify, [secret.name for secret in spec.env_vars.secrets])


def validate_parameters(spec: JobSpec) -> None:
    """Validate the parameters' patterns, choices and defaults, which can take seconds."""
    for parameter in spec.env_vars.args:
        _validate_parameter(parameter)


def parameters_weight(spec: JobSpec) -> int:
    """Estimate the CPU cost of validating a job's parameters, to decide on a worker thread."""
    weight = 0
    for parameter in spec.env_vars.args:
        weight += len(parameter.choices)
        if parameter.pattern:
            characters = sum(map(len, parameter.choices)) + len(parameter.default or "")
            weight += match_weight(parameter.pattern, characters)
    return weight


def _validate_descriptive_fields(spec: JobSpec) -> None:
    for field in ("description", "author", "contributors", "organization"):
        if len(getattr(spec, field).encode(errors="surrogatepass")) > TEXT_BYTES_MAX:
            raise Invalid(f"{field} has more than {TEXT_BYTES_MAX} bytes", field=field)
    if spec.restrict_logs and not spec.authorized_groups:
        raise Invalid(
            "restrict_logs needs authorized_groups, whose members may read the logs",
            field="restrict_logs",
        )
    if len(spec.authorized_groups) > GROUPS_MAX:
        raise Invalid(f"authorized_groups has more than {GROUPS_MAX}", field="authorized_groups")
    for group in spec.authorized_groups:
        if not group or not group.isprintable() or group != group.strip():
            raise Invalid(
                f"authorized_groups has {quoted(group)}, which is not the name of a group",
                field="authorized_groups",
            )


def _validate_image_and_command(spec: JobSpec) -> None:
    if not spec.image_name and not spec.command and not spec.steps:
        raise Invalid(
            "a job needs an image_name, a command (a list of words), or both", field="image_name"
        )
    image = spec.image_name
    if len(image) > IMAGE_LENGTH_MAX or not image.isprintable() or " " in image or image[:1] == "-":
        raise Invalid(f"image_name {quoted(image)} is not the name of an image", field="image_name")
    if spec.command and not spec.command[0]:
        raise Invalid("command begins with an empty word", field="command")
    size = sum(len(word.encode(errors="surrogatepass")) for word in spec.command)
    if len(spec.command) > COMMAND_WORDS_MAX or size > TEXT_BYTES_MAX:
        raise Invalid(
            f"command has more than {COMMAND_WORDS_MAX} words or {TEXT_BYTES_MAX} bytes: put a "
            "script into a file or an image",
            field="command",
        )
    if any("\0" in word for word in spec.command):
        raise Invalid("command has a zero character", field="command")
    validate_labels(spec.requires, "requires")


def _validate_numeric_fields(spec: JobSpec) -> None:
    retries = spec.retries
    durations = {
        "timeout_seconds": spec.timeout_seconds,
        "retries.delay_seconds": retries.delay_seconds,
        "retries.delay_seconds_max": retries.delay_seconds_max,
    }
    numbers = {
        "log_bytes_max": spec.log_bytes_max,
        "memory_bytes": spec.memory_bytes,
        "cpus": spec.cpus,
        "max_running": spec.max_running or 0,
        "retries.max": retries.max,
        "retries.lost_max": retries.losses_max,
        "priority": spec.priority,
    }
    for field, value in {**durations, **numbers}.items():
        if value < 0 or not math.isfinite(value):
            raise Invalid(f"{field} must not be negative", field=field)
    for field, seconds in durations.items():
        if seconds > SECONDS_MAX:
            raise Invalid(f"{field} {seconds} is longer than 10 years", field=field)
    for field, limit in _NUMBERS_MAX.items():
        if numbers[field] > limit:
            raise Invalid(f"{field} must be at most {limit}", field=field)
    for code in retries.exit_codes:
        if not 0 < code <= EXIT_CODE_MAX:
            raise Invalid(
                f"retries.exit_codes has {code}, which no failed command returns",
                field="retries.exit_codes",
            )


def _validate_label_limits(job: Job) -> None:
    field, limits = "max_running_by_label", job.spec.max_running_by_label
    if len(limits) > LABEL_LIMITS_MAX:
        raise Invalid(f"{field} has more than {LABEL_LIMITS_MAX} labels", field=field)
    for label, limit in limits.items():
        if label not in job.metadata.labels:
            raise Invalid(
                f"{field} has {quoted(label)}, which is not in the labels of the job: add it there",
                field=field,
            )
        if limit < 1:
            raise Invalid(f"{field}: the limit of {label} must be at least 1", field=field)


def _validate_env_vars(spec: JobSpec) -> None:
    secrets, parameters = spec.env_vars.secrets, spec.env_vars.args
    if len(secrets) + len(parameters) > VARIABLES_MAX:
        raise Invalid(f"env_vars has more than {VARIABLES_MAX} variables", field="env_vars")
    for secret in secrets:
        validate_variable_name(secret.name, "env_vars.secrets")
        validate_source(secret)
    for parameter in parameters:
        # With `choices`, the publisher decides which values are possible.
        validate = validate_variable_name if parameter.choices else validate_parameter_name
        validate(parameter.name, "env_vars.args")
    names = [*(secret.name for secret in secrets), *(parameter.name for parameter in parameters)]
    _reject_duplicate_names(names)


def _validate_parameter(parameter: Parameter) -> None:
    field = f"env_vars.args.{parameter.name}"
    if parameter.type == "file":
        validate_file_parameter(parameter)
    if parameter.pattern:
        validate_pattern(parameter.pattern, f"{field}.pattern")
    unrestricted = msgspec.structs.replace(parameter, choices=())
    for choice in parameter.choices:
        if reason := value_error(unrestricted, choice):
            raise Invalid(f"{field}.choices: {choice} {reason}", field=f"{field}.choices")
    if parameter.default is None:
        return
    if parameter.secret:
        raise Invalid(
            f"{field}.default would show a secret to everybody who can read the job: leave it out, "
            "or use a secret in env_vars.secrets",
            field=f"{field}.default",
        )
    if reason := value_error(parameter, parameter.default):
        raise Invalid(f"{field}.default {reason}", field=f"{field}.default")


def _reject_duplicate_names(names: Iterable[str]) -> None:
    seen: set[str] = set()
    for name in names:
        if name in seen:
            raise Invalid(f"env_vars has {name} twice", field="env_vars")
        seen.add(name)


def validate_qualified_job_name(name: str) -> Name:
    """Return `name` if it is a valid `NAME` or `NAMESPACE/NAME` of a job, or raise `Invalid`."""
    return validate_qualified(validate_job_name, name)


def validate_variable_name(name: str, field: str) -> None:
    """Raise `Invalid` unless `name` is a valid, unreserved environment variable name."""
    if len(name) > VARIABLE_LENGTH_MAX or not _VARIABLE_NAME.fullmatch(name):
        raise Invalid(
            f"{field} {quoted(name)} is not the name of an environment variable: use letters,"
            " digits and '_', not starting with a digit",
            field=field,
        )
    if name in RESERVED_VARIABLES or name.startswith(RESERVED_PREFIX):
        raise Invalid(
            f"{field} {name} is reserved: each run gets a variable of this name", field=field
        )


def validate_parameter_name(name: str, field: str) -> None:
    """Raise `Invalid` unless a variable of this name may get its value from a run's user."""
    validate_variable_name(name, field)
    if name in _CODE_LOADING_VARIABLES:
        raise Invalid(
            f"{field} {name} would let everybody who runs the job choose the code that it "
            "executes: use another name, or list the allowed values in choices",
            field=field,
        )


def validate_receivers(receivers: Sequence[Notification], secrets: Sequence[str]) -> None:
    """Validate a job's `notify` list, given the names of its secrets. Raises `Invalid`."""
    if len(receivers) > RECEIVERS_MAX:
        raise Invalid(f"{_NOTIFY} has more than {RECEIVERS_MAX} receivers", field=_NOTIFY)
    for receiver in receivers:
        if receiver.type == "mail":
            if receiver.secret or not MAIL_ADDRESS.fullmatch(receiver.to):
                problem = "is not a mail address like ops@example.com"
                raise Invalid(f"{_NOTIFY}: to {quoted(receiver.to)} {problem}", field=_NOTIFY)
        elif bool(receiver.to) == bool(receiver.secret):
            problem = "needs either to with a URL, or secret with the name of a secret that has it"
            raise Invalid(f"{_NOTIFY}: a {receiver.type} {problem}", field=_NOTIFY)
        elif receiver.to:
            parse_webhook_url(receiver.to, _NOTIFY)
        elif receiver.secret not in secrets:
            problem = f"the job declares no secret {quoted(receiver.secret)} in env_vars.secrets"
            raise Invalid(f"{_NOTIFY}: {problem}", field=_NOTIFY)
