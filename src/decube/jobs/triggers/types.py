"""Triggers as stored at `/decube/triggers/NAME`, and the records of their deliveries."""

from __future__ import annotations

from functools import partial
from typing import Final, Literal

import msgspec

from decube.access.users import Method, User
from decube.jobs.namespaces import namespace_of_object, validate_qualified
from decube.jobs.triggers.payloads import parse_path
from decube.jobs.types import NO_CHOICE, MachineChoice
from decube.kit.errors import Invalid
from decube.model.metadata import Resource
from decube.model.names import validate_name
from decube.objects.kind import Kind

Scheme = Literal["standard", "github"]
"""How deliveries are signed; see `webhook_signatures`."""
Result = Literal["started", "duplicate", "ignored", "failed"]
"""What became of a correctly signed delivery."""

FROM_PAYLOAD_MAX: Final = 50
CONDITIONS_MAX: Final = 20
PATTERNS_MAX: Final = 20
PATTERN_LENGTH_MAX: Final = 256


class PayloadCondition(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Holds if the payload has a value at `path` that matches one of `patterns`.

    In a pattern, `*` stands for any text.
    """

    path: str
    patterns: tuple[str, ...]


class TriggerSpec(msgspec.Struct, frozen=True, omit_defaults=True):
    """Specifies which job a trigger runs, for which deliveries, and with which arguments.

    `from_payload` maps parameters to paths in the payload. Runs belong to `user`, who last changed
    the trigger or its secret, with the `groups` that the user had then. `earlier_users` did so
    before: they may have chosen its arguments or know its secret, so they count as requesters.

    `secrets` is the ciphertext of the signing secret, and of the previous one, which is valid until
    `previous_secret_expires_at`. It is "" after a rollback that would have undone its revocation.
    `secret_id` changes with the secret, unlike the ciphertext, which a key rotation changes too.
    """

    job: str = ""
    scheme: Scheme = "standard"
    arguments: dict[str, str] = {}
    from_payload: dict[str, str] = {}
    conditions: tuple[PayloadCondition, ...] = ()
    machines: MachineChoice = NO_CHOICE
    paused: bool = False
    user: str = ""
    groups: tuple[str, ...] = ()
    method: Method = "token"
    earlier_users: tuple[str, ...] = ()
    secrets: str = ""
    secret_id: str = ""
    secret_created_at: str = ""
    previous_secret_expires_at: str = ""

    @property
    def owner(self) -> User:
        """The user on whose behalf the trigger's runs are queued."""
        return User(name=self.user, groups=self.groups, method=self.method)


class TriggerStatus(msgspec.Struct, frozen=True, omit_defaults=True):
    """The latest correctly signed delivery that was no duplicate, and the latest run.

    A rollback has lost the records of deliveries that were signed before `not_before_s`.
    """

    last_time: str = ""
    last_result: Result | Literal[""] = ""
    last_reason: str = ""
    last_run: str = ""
    not_before_s: int = 0


class Trigger(Resource, frozen=True, rename="camel", omit_defaults=True):
    """A URL that starts a run of a job for each signed webhook."""

    spec: TriggerSpec = TriggerSpec()
    status: TriggerStatus = TriggerStatus()


def validate_trigger(trigger: Trigger) -> None:
    """Validate what does not depend on a trigger's job. Raises `Invalid`."""
    validate_qualified(validate_name, trigger.metadata.name)
    spec = trigger.spec
    if not spec.job:
        raise Invalid("job is required", field="job")
    _validate_length("from_payload", len(spec.from_payload), FROM_PAYLOAD_MAX)
    for name, path in spec.from_payload.items():
        parse_path(path, "from_payload")
        if name in spec.arguments:
            raise Invalid(f"parameter {name} is in both arguments and from_payload", field=name)
    _validate_length("conditions", len(spec.conditions), CONDITIONS_MAX)
    for index, condition in enumerate(spec.conditions):
        parse_path(condition.path, f"conditions[{index}].path")
        field = f"conditions[{index}].patterns"
        if not condition.patterns:
            raise Invalid(f"{field} is empty, so no delivery would match", field=field)
        _validate_length(field, len(condition.patterns), PATTERNS_MAX)
        if max(map(len, condition.patterns)) > PATTERN_LENGTH_MAX:
            raise Invalid(f"{field} may have {PATTERN_LENGTH_MAX} characters each", field=field)


def _validate_length(field: str, length: int, length_max: int) -> None:
    if length > length_max:
        raise Invalid(
            f"{field} has {length} entries, at most {length_max} are allowed", field=field
        )


TRIGGERS: Final = Kind(
    "triggers",
    "trigger",
    Trigger,
    validate_trigger,
    is_namespaced=False,
    check_name=partial(validate_qualified, validate_name),
    fields={"namespace": namespace_of_object},
    namespace_of=namespace_of_object,
)
