"""The definition of a job, a superset of the `metadata.json` of the job runner Octavius.

Job files, the APIs and the stored `spec` use the same field names.
"""

from __future__ import annotations

import re
from typing import Final, Literal

import msgspec

from decube.model.metadata import Resource

OnLost = Literal["retry", "fail", "keep"]
"""The policy for a run whose executor is lost; see `Task.on_lost`."""
ParameterType = Literal["string", "integer", "number", "boolean", "file"]

TIMEOUT_S_DEFAULT: Final = 3600
APPROVAL_TIMEOUT_S_DEFAULT: Final = 24 * 3600
APPROVAL_VALID_S_DEFAULT: Final = 24 * 3600
LOSSES_MAX_DEFAULT: Final = 5
PRIORITY_DEFAULT: Final = 50
PRIORITY_MAX: Final = 100
OUTPUTS_MAX: Final = 100
OUTPUTS_BYTES_MAX: Final = 32 << 10
FILES_MAX: Final = 100
"""The limits of what one run produces: its status holds the values, and lists the files."""
UPLOAD_PREFIX: Final = "sha256:"
OUTPUT_NAME: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,127}")


class ChoiceSource(msgspec.Struct, frozen=True, omit_defaults=True):
    """Where the choices of a parameter come from: the cluster's objects, or another job.

    With a `kind`, they are the values of `field`, a JSONPath that is by default the name, in the
    objects that match `selector`. These are in the job's namespace; a global job names one.

    With a `job`, they are the items of `output` in its latest successful run, read like the list of
    a `ForEach`. That run can be `max_age_seconds` old; 0 means no limit.
    """

    kind: str = ""
    selector: str = ""
    field: str = ""
    namespace: str = ""
    job: str = ""
    output: str = ""
    separator: str = ""
    max_age_seconds: int = 0


class MachineRules(msgspec.Struct, frozen=True, omit_defaults=True):
    """Lets the requester of a run choose among the executors that the job `requires`.

    If a choice is `required`, no run starts without one. The steps of a workflow with `fan_out` use
    at most `machines_max` machines in all, also without a choice; 0 means no limit.
    """

    required: bool = False
    machines_max: int = 0


class MachineChoice(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """The executors that match a label `selector`, and have one of `names` if there are any."""

    selector: str = ""
    names: tuple[str, ...] = ()


NO_CHOICE: Final = MachineChoice()


class Parameter(msgspec.Struct, frozen=True, omit_defaults=True):
    """A parameter of a job, passed to it as an environment variable of the same name.

    `pattern` must match the whole value. The value of a `secret` parameter is treated like the
    job's secrets: encrypted, masked in logs, and never returned. The argument for a `file` is
    `sha256:` and the digest of an upload, and the variable holds the path of a copy.
    `choices_from` computes the choices whenever a run starts.
    """

    name: str
    description: str = ""
    required: bool = False
    type: ParameterType = "string"
    choices: tuple[str, ...] = ()
    pattern: str = ""
    default: str | None = None
    secret: bool = False
    choices_from: ChoiceSource | None = None


class KubernetesKey(msgspec.Struct, frozen=True):
    """A `key` of the Kubernetes Secret `name`, in the job's namespace."""

    name: str
    key: str


class VaultKey(msgspec.Struct, frozen=True):
    """A `key` of the secret at `path` in the server's Vault, as written for `vault kv get`."""

    path: str
    key: str


class SecretName(msgspec.Struct, frozen=True, omit_defaults=True):
    """Declares a secret that the job needs. With `as_file`, its variable has the path of a file.

    The value is that of the `shared` secret with this name, or is read from `kubernetes` or
    `vault`. Without such a source, `decube jobs secrets set` sets it.
    """

    name: str
    description: str = ""
    as_file: bool = False
    shared: str = ""
    kubernetes: KubernetesKey | None = None
    vault: VaultKey | None = None

    @property
    def source(self) -> str:
        """Where its value is, for messages; "" if the job has its own."""
        if self.vault:
            return f"the Vault path {self.vault.path}"
        if self.kubernetes:
            return f"the Kubernetes Secret {self.kubernetes.name}"
        return self.shared and f"the shared secret {self.shared}"


class EnvVars(msgspec.Struct, frozen=True, omit_defaults=True):
    """The secrets and parameters that a job receives as environment variables."""

    secrets: tuple[SecretName, ...] = ()
    args: tuple[Parameter, ...] = ()

    @property
    def secret_options(self) -> tuple[SecretName, ...]:
        """The secrets of which a run needs more than the name: those with a source, and files."""
        return tuple(
            msgspec.structs.replace(secret, description="")
            for secret in self.secrets
            if secret.as_file or secret.source
        )


class Retries(msgspec.Struct, frozen=True, omit_defaults=True):
    """The retry policy of a run, for failures and for lost executors.

    If `exit_codes` is set, only failures with these codes are retried. The delay doubles with each
    retry, up to `delay_seconds_max`. After `lost_max` lost executors, by default 5, a run with
    `on_lost: retry` ends as LOST, because the job may be what kills them; 0 means no limit. The
    first loss has no delay.
    """

    max: int = 0
    lost_max: int | None = None
    exit_codes: tuple[int, ...] = ()
    delay_seconds: int = 10
    delay_seconds_max: int = 600

    @property
    def losses_max(self) -> int:
        """The number of lost executors that ends a run; 0 means no limit."""
        return LOSSES_MAX_DEFAULT if self.lost_max is None else self.lost_max

    @property
    def covers_losses(self) -> bool:
        """Whether it says that the job can be repeated, however an attempt has ended."""
        return self.lost_max is not None or (self.max > 0 and not self.exit_codes)


class Notification(msgspec.Struct, frozen=True, omit_defaults=True):
    """A receiver that is notified when a run of the job finishes, or a step awaits `approval`.

    `to` is a URL, or an address for `mail`. A confidential URL, such as a Slack webhook, can be
    kept in one of the job's secrets; `secret` is then the name of that secret.
    """

    type: Literal["webhook", "slack", "mail"]
    to: str = ""
    secret: str = ""
    when: Literal["always", "failure", "success", "approval"] = "always"


class StoredFile(msgspec.Struct, frozen=True):
    """A file of a run. `name` is a relative path, and `sha256` the hex digest of its content."""

    name: str
    sha256: str
    size_bytes: int
    is_executable: bool = False


class InputFile(msgspec.Struct, frozen=True, omit_defaults=True):
    """A file that a run gets at `path` below `$DECUBE_INPUTS`.

    `run` is the run that produced it, or the folder of an upload. The environment variable
    `variable`, if one is named, holds its absolute path.
    """

    path: str
    file: StoredFile
    run: str = ""
    variable: str = ""


class Task(msgspec.Struct, frozen=True, omit_defaults=True):
    """The fields of a job that an executor needs. A run copies them when it is queued.

    A `process` executor runs `command`; a `container` or `kubernetes` executor runs `image_name`,
    and `command` overrides the image's entry point. `requires` selects executors by label.
    `timeout_seconds` 0 means no limit. `on_lost` applies when the executor is lost: `retry` stops
    the job there and requeues the run; `fail` stops it, and the run ends as LOST; `keep` lets it
    continue, and no new attempt starts until its executor reports or an administrator decides.
    The default is `fail`, or `retry` if `retries` has `lost_max`, or `max` for all exit codes.
    `log_bytes_max` 0 means the server's limit; `memory_bytes` and `cpus` 0 mean no limit.

    `outputs` names the values that a successful run writes to the file `$DECUBE_OUTPUTS`, and
    `results` the files that it leaves in the directory `$DECUBE_RESULTS`.

    With a `service_account`, each run gets a token and a kubeconfig for that account of the
    cluster. It is in the job's namespace; a global job writes `NAMESPACE/NAME`.
    """

    image_name: str = ""
    command: tuple[str, ...] = ()
    requires: dict[str, str] = {}
    timeout_seconds: int = TIMEOUT_S_DEFAULT
    on_lost: OnLost | None = None
    retries: Retries = Retries()
    log_bytes_max: int = 0
    memory_bytes: int = 0
    cpus: float = 0.0
    outputs: tuple[str, ...] = ()
    results: tuple[str, ...] = ()
    service_account: str = ""

    @property
    def loss_policy(self) -> OnLost:
        """`on_lost`, or its default. Only the job's author knows whether it can run twice."""
        return self.on_lost or ("retry" if self.retries.covers_losses else "fail")


class StepInput(msgspec.Struct, frozen=True, omit_defaults=True):
    """Something that a step takes: a `value` or `file` of an earlier `step`, or a `parameter`.

    A value or parameter becomes a variable, which `name` renames. `file` is a file, directory or
    pattern, and appears below `$DECUBE_INPUTS`; with `name`, that variable holds its path. From a
    step with `fan_out`, a value is a JSON object by machine, and each machine's files are in a
    directory with its name. From a loop, it is an object by item, and the directories are the
    items' indexes. The values of an approval are its `parameters`. The step fails if an input is
    missing, unless that is `optional`.
    """

    step: str = ""
    value: str = ""
    file: str = ""
    parameter: str = ""
    name: str = ""
    optional: bool = False


class StepCondition(msgspec.Struct, frozen=True, omit_defaults=True):
    """A test that must hold for a step to run.

    `equals` or `not_equals` compares a `parameter`, or a `value` of an earlier `step`; a missing
    one is "". Parameters of the types integer and number are compared as numbers. `states` or
    `exit_codes` lists the accepted results of an earlier `step`.
    """

    step: str = ""
    value: str = ""
    parameter: str = ""
    equals: str | None = None
    not_equals: str | None = None
    states: tuple[str, ...] = ()
    exit_codes: tuple[int, ...] = ()


class FanOut(msgspec.Struct, frozen=True, omit_defaults=True):
    """Runs a step once on each executor that has the labels of its `requires` when it starts.

    Known executors that are down count too, unless `connected_only` is set. With `machines_of`,
    the machines are instead those on which that earlier step ran. The step fails if fewer than
    `machines_min` are connected for `wait_seconds`. `parallel_max` limits how many run at once; 0
    means no limit. After more than `failures_max` failures no further machine starts, and the step
    fails. A machine fails if its executor stays disconnected for `wait_seconds`.
    """

    parallel_max: int = 0
    failures_max: int = 0
    machines_min: int = 1
    machines_of: str = ""
    wait_seconds: int = 60
    connected_only: bool = False


class ForEach(msgspec.Struct, frozen=True, omit_defaults=True):
    """Runs a step once for each item of a list, with the item in the variable `name`.

    The list is `items`, a `parameter`, the `value` of an earlier `step`, or the items that the
    earlier loop `items_of` has started. A text is a JSON array or has one item in each line, unless
    there is a `separator`. `parallel_max` and `failures_max` are as in `FanOut`.
    """

    items: tuple[str, ...] = ()
    parameter: str = ""
    step: str = ""
    value: str = ""
    items_of: str = ""
    separator: str = ""
    name: str = "ITEM"
    parallel_max: int = 0
    failures_max: int = 0

    @property
    def index_name(self) -> str:
        """The variable with the position of the item, from 0."""
        return f"{self.name}_INDEX"


class Approval(msgspec.Struct, frozen=True, omit_defaults=True):
    """Makes a step wait until a member of one of `groups` approves or rejects it.

    The user who started the run cannot decide, unless `allow_requester` is set. `message` is shown
    to approvers. `timeout_seconds` limits the wait for the decision. If no step that it guards has
    started `valid_seconds` after that, also in a retry, it is requested again. 0 means no limit.

    In the message, `${NAME}` stands for a parameter, and `${STEP.NAME}` for a value of an earlier
    step. The approver gives the arguments for `parameters`, which become the values of this step.
    """

    groups: tuple[str, ...] = ()
    message: str = ""
    timeout_seconds: int = APPROVAL_TIMEOUT_S_DEFAULT
    allow_requester: bool = False
    valid_seconds: int = APPROVAL_VALID_S_DEFAULT
    parameters: tuple[Parameter, ...] = ()


class Step(msgspec.Struct, frozen=True, omit_defaults=True):
    """A step of a workflow: a `command` or `image_name`, another `job`, or an `approval`.

    It starts when all steps in `needs` have ended, if `when` and all `conditions` hold. `success`:
    each of them succeeded, has `allow_failure`, or was skipped by its own conditions. `failure`:
    one of them failed. Without `needs`, a step that runs on `failure` or `always` waits for all
    steps that run on `success`. A step that runs on `success` also needs all approvals before it.

    `undoes` names the earlier steps that a retry must repeat once this one has run. By default, a
    step that runs on `failure` undoes the step in `machines_of`, or else all steps before it.

    Its variables are the workflow's parameters, its own `arguments` and its `inputs`; a `job` gets
    those that it declares as parameters. `outputs` and `results` are as in `Task`. The last fields
    override those of the workflow, or of the `job`; `requires` adds to its labels. A command can
    have another `service_account`, or with "" none; a `job` always has its own.
    """

    name: str
    description: str = ""
    command: tuple[str, ...] = ()
    image_name: str = ""
    job: str = ""
    approval: Approval | None = None
    needs: tuple[str, ...] = ()
    when: Literal["success", "failure", "always"] = "success"
    conditions: tuple[StepCondition, ...] = ()
    allow_failure: bool = False
    fan_out: FanOut | None = None
    arguments: dict[str, str] = {}
    inputs: tuple[StepInput, ...] = ()
    outputs: tuple[str, ...] = ()
    results: tuple[str, ...] = ()
    requires: dict[str, str] = {}
    timeout_seconds: int | None = None
    on_lost: OnLost | None = None
    retries: Retries | None = None
    log_bytes_max: int | None = None
    memory_bytes: int | None = None
    cpus: float | None = None
    undoes: tuple[str, ...] | None = None
    for_each: ForEach | None = None
    service_account: str | None = None


class JobSpec(Task, frozen=True, omit_defaults=True):
    """The specification of a job: its task, parameters, permissions and concurrency limits.

    Members of `authorized_groups` may run it; if that is empty, everybody who may create runs.
    With `restrict_logs`, only they may read its logs and result files.
    `max_running` limits how many of its runs are active at once; the others wait. 0 means no limit.
    The default is 1 for a workflow with an approval or a fan-out, and otherwise 0.
    `max_running_by_label` limits the runs of all jobs that share the value of a label: with
    `{"database": 1}` and the label `database=orders`, one run at a time works on `orders`. The job
    must have these labels.

    A job with `steps` is a workflow. It has no `command`, and its other task fields are the
    defaults of its steps. `workflow_timeout_seconds` limits all of its run, except the steps that
    clean up; 0 means no limit.
    """

    description: str = ""
    env_vars: EnvVars = EnvVars()
    authorized_groups: tuple[str, ...] = ()
    author: str = ""
    contributors: str = ""
    organization: str = ""
    notify: tuple[Notification, ...] = ()
    priority: int = PRIORITY_DEFAULT
    max_running: int | None = None
    max_running_by_label: dict[str, int] = {}
    steps: tuple[Step, ...] = ()
    workflow_timeout_seconds: int = 0
    restrict_logs: bool = False
    choose_machines: MachineRules | None = None

    @property
    def log_groups(self) -> tuple[str, ...]:
        """The groups that alone may read its logs; empty if they are not restricted."""
        return self.authorized_groups if self.restrict_logs else ()


class Origin(msgspec.Struct, frozen=True, omit_defaults=True):
    """The `source` that has published a job, and the `commit` and `file` of its definition.

    `scripts` is the archive of the files beside the definitions, if there are any. Only its source
    changes a `managed` job. One that has `left` the repository, or that the removal of its source
    has `released`, keeps its last commit until somebody changes it.
    """

    source: str
    commit: str
    file: str = ""
    scripts: StoredFile | None = None
    state: Literal["managed", "left", "released"] = "managed"


class StepJob(msgspec.Struct, frozen=True, omit_defaults=True):
    """A job that a step names, as it was published when the workflow's run was queued."""

    spec: JobSpec
    labels: dict[str, str] = {}
    origin: Origin | None = None


class Job(Resource, frozen=True, rename="camel", omit_defaults=True):
    """A published job, stored at `/decube/jobs/NAME`. The name is qualified; see `namespaces`."""

    spec: JobSpec = JobSpec()
    origin: Origin | None = None
