"""The operations on the outputs and files of runs, for users and for executors.

An executor uploads the files of an attempt, then records them and the outputs in the run's status,
and only then reports the result. So a finished run lists only files that were stored.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, NamedTuple

import structlog
from msgspec.structs import replace

from decube.access.users import ADMINISTRATORS
from decube.jobs.artifacts.storage import uploads_of, validate_digest
from decube.jobs.definitions.steps import directory_of
from decube.jobs.file_names import file_name_error
from decube.jobs.namespaces import namespace_of
from decube.jobs.runs.states import StaleAttempt, can_be_adopted, is_dispatched
from decube.jobs.runs.storage import RunUpdate
from decube.jobs.runs.visibility import require_visible_to
from decube.jobs.scripts import scripts_key
from decube.jobs.types import (
    FILES_MAX,
    OUTPUT_NAME,
    OUTPUTS_BYTES_MAX,
    OUTPUTS_MAX,
    UPLOAD_PREFIX,
    InputFile,
    StoredFile,
)
from decube.kit.errors import DecubeError, Invalid, NotFound
from decube.model.names import quoted, validate_namespace
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence

    from decube.access.users import ExecutorLabels, User
    from decube.jobs.admission import NamespaceAdmission
    from decube.jobs.artifacts.storage import FileStorage
    from decube.jobs.protocol import Artifacts
    from decube.jobs.runs.storage import RunStorage
    from decube.jobs.runs.types import Run
    from decube.jobs.types import Job

_log = structlog.get_logger("decube.jobs.files")


class RunFile(NamedTuple):
    """A file, and the id of the run that produced it, or the folder of an upload.

    The scripts of a run come from the store, with their `content`.
    """

    run: str
    file: StoredFile
    content: bytes | None = None


class ArtifactService:
    """Stores, lists and reads what runs get and produce.

    `environment` builds the environment variables of a run, with its secrets.
    """

    def __init__(
        self,
        files: FileStorage,
        runs: RunStorage,
        environment: Callable[[Run], Awaitable[Mapping[str, str]]],
    ) -> None:
        self._files = files
        self._runs = runs
        self._environment = environment
        self.admission: NamespaceAdmission | None = None
        self.grants_namespace: Callable[[ExecutorLabels, str], bool] = lambda *_: True

    async def upload(
        self,
        user: User,
        sha256: str,
        chunks: AsyncIterator[bytes],
        expected_bytes: int,
        namespace: str = "",
    ) -> int:
        """Store a user's file for a parameter, and return its size. Raises like `FileStorage`."""
        if namespace and self.admission is not None:
            await self.admission.admit(validate_namespace(namespace))
        folder, chunks = uploads_of(user.name, namespace), self._charged(namespace, chunks)
        return await self._files.write(folder, sha256, chunks, expected_bytes)

    def _charged(self, namespace: str, chunks: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        if not namespace or self.admission is None:
            return chunks
        return self.admission.quotas.admit_file(namespace, chunks)

    async def inputs_of(
        self, job: Job, arguments: Mapping[str, str], user: User, retried: Sequence[InputFile]
    ) -> tuple[InputFile, ...]:
        """Return the uploads that the valid arguments of a job name. Raises `Invalid`.

        A digest finds only the user's own files, and the inputs of a run that is `retried`.
        """
        inputs = []
        for parameter in job.spec.env_vars.args:
            name = parameter.name
            if parameter.type != "file" or name not in arguments:
                continue
            folders = [entry.run for entry in retried if entry.variable == name]
            scopes = dict.fromkeys((namespace_of(job.metadata.name), ""))
            folders += [uploads_of(user.name, scope) for scope in scopes]
            if ADMINISTRATORS in user.groups:
                folders.append("")  # the uploads of earlier releases, whose users are unknown
            found = await self._find_upload(name, arguments[name], folders)
            if found is None:
                raise Invalid(
                    f"the file of parameter {name} was not uploaded, has expired, or is "
                    "another user's",
                    field=name,
                    hint=f"`decube jobs run {job.metadata.name} --upload {name}=PATH` sends it",
                )
            inputs.append(found)
        return tuple(inputs)

    async def _find_upload(
        self, name: str, argument: str, folders: Sequence[str]
    ) -> InputFile | None:
        sha256 = argument.removeprefix(UPLOAD_PREFIX)
        for folder in folders:
            with contextlib.suppress(NotFound):
                size = await self._files.size(folder, sha256)
                return InputFile(name, StoredFile(name, sha256, size), folder, name)
        return None

    async def list_files(self, run_id: str) -> list[RunFile]:
        """Return the result files of a run. Raises `Invalid` and `NotFound`.

        Those of a workflow are named `STEP/FILE`, or with a fan-out `STEP/MACHINE/FILE`.
        """
        return await self._collect_files(await self._runs.get(run_id), "", "")

    async def _collect_files(self, run: Run, prefix: str, name: str) -> list[RunFile]:
        """Return the files of a run and its steps; only of those that can have `name`, if set."""
        run_id = run.metadata.name
        entries = [
            RunFile(run_id, replace(file, name=prefix + file.name)) for file in run.status.files
        ]
        for directory, child_id in _producers_of(run):
            if not name or name.startswith(prefix + directory):
                with contextlib.suppress(NotFound):  # it is older than the history
                    child = await self._runs.get(child_id)
                    entries += await self._collect_files(child, prefix + directory, name)
        return entries

    async def find_file(self, run_id: str, name: str) -> RunFile:
        """Return one result file of a run. Raises `Invalid` and `NotFound`."""
        for entry in await self._collect_files(await self._runs.get(run_id), "", name):
            if entry.file.name == name:
                return entry
        raise NotFound(
            f"run {run_id} has no file {quoted(name)}",
            hint=f"`decube jobs files {run_id}` lists its files",
        )

    def read(self, entry: RunFile, start: int, end: int) -> AsyncIterator[bytes]:
        """Yield a byte range of a file. Raises like `FileStorage.read`."""
        if entry.content is not None:
            return _as_chunks(entry.content[start:end])
        return self._files.read(entry.run, entry.file.sha256, start, end)

    async def find_input(
        self, executor: str, run_id: str, sha256: str, granted: ExecutorLabels = ()
    ) -> RunFile:
        """Return an input of a run that an executor has. Raises `Conflict` and `NotFound`."""
        run = await self._runs.get(run_id)
        _require_executor(run, executor)
        if not self.grants_namespace(granted, namespace_of(run.spec.job)):
            raise StaleAttempt(f"the token of executor {executor} no longer grants run {run_id}")
        for entry in run.spec.inputs:
            if entry.file.sha256 == sha256:
                return RunFile(entry.run, entry.file)
        if (origin := run.spec.origin) and origin.scripts and origin.scripts.sha256 == sha256:
            read = RangeRequest(range=KeyRange(scripts_key(run.spec.job, sha256)))
            if rows := (await self._runs.store.range(read)).kvs:
                return RunFile("", origin.scripts, rows[0].value)
            raise NotFound(f"the scripts of commit {origin.commit} are not stored any more")
        raise NotFound(f"run {run_id} has no input {quoted(sha256)}")

    async def store_result(
        self,
        executor: str,
        run_id: str,
        sha256: str,
        chunks: AsyncIterator[bytes],
        expected_bytes: int,
    ) -> int:
        """Store a result file of a run that an executor has, and return its size."""
        _require_executor(run := await self._runs.get(run_id), executor)
        chunks = self._charged(namespace_of(run.spec.job), chunks)
        return await self._files.write(run_id, sha256, chunks, expected_bytes)

    async def record(self, executor: str, run_id: str, artifacts: Artifacts) -> None:
        """Write the outputs and the list of files into a run's status. Idempotent.

        Raises `Invalid`, `TooLarge`, and `Conflict` if the attempt is over.
        """
        require_visible_to(executor, await self._runs.get(run_id))
        outputs = await self._admit(run_id, artifacts)

        def with_artifacts(run: Run) -> Run:
            _require_executor(run, executor)
            if run.status.attempt != artifacts.attempt:
                raise StaleAttempt(f"attempt {artifacts.attempt} of run {run_id} is over")
            return _with_artifacts(run, artifacts, outputs)

        await self._runs.update(RunUpdate(run_id, with_artifacts))

    async def restore(self, run_id: str, artifacts: Artifacts) -> None:
        """Record outputs and files again, for a run that a rollback of the store left in doubt.

        Never raises: the executor's registration must succeed, and a step that lacks them says so.
        """
        try:
            outputs = await self._admit(run_id, artifacts)

            def with_artifacts(run: Run) -> Run:
                if not can_be_adopted(run, artifacts.attempt):
                    return run
                return _with_artifacts(run, artifacts, outputs)

            await self._runs.update(RunUpdate(run_id, with_artifacts))
        except DecubeError as error:
            _log.warning("the outputs and files of a run are lost", run=run_id, error=error.message)

    async def _admit(self, run_id: str, artifacts: Artifacts) -> dict[str, str]:
        """Validate what an executor reports, and return the masked outputs."""
        _validate_outputs(artifacts.outputs)
        _validate_files(artifacts.files)
        self._files.validate_size(sum(file.size_bytes for file in artifacts.files), "the files are")
        return await self._mask_secrets(run_id, artifacts.outputs)

    async def _mask_secrets(self, run_id: str, outputs: dict[str, str]) -> dict[str, str]:
        """Mask a run's secrets once more: an executor forgets them when it is restarted."""
        if not outputs:
            return outputs
        run = await self._runs.get(run_id)
        if not run.spec.secret_names:
            return outputs
        from decube.jobs.executor.transfers.outputs import mask_values  # noqa: PLC0415 - rare

        variables = await self._environment(run)
        return mask_values(outputs, [variables.get(name, "") for name in run.spec.secret_names])


async def _as_chunks(content: bytes) -> AsyncIterator[bytes]:
    yield content


def _with_artifacts(run: Run, reported: Artifacts, outputs: dict[str, str]) -> Run:
    """Return a run with what its executor has reported. `outputs` were masked once more."""
    masked = None
    if reported.masked_outputs is not None:
        known = set(reported.masked_outputs)
        masked = tuple(
            name for name in outputs if name in known or outputs[name] != reported.outputs[name]
        )
    status = replace(run.status, outputs=outputs, files=reported.files, masked_outputs=masked)
    return replace(run, status=status)


def _producers_of(workflow: Run) -> Iterator[tuple[str, str]]:
    """Yield the directory and the id of each run of a step that can have result files."""
    for step, status in zip(workflow.spec.steps, workflow.status.steps, strict=False):
        for index, child in enumerate(status.runs):
            if child.id and (step.results or step.job):
                yield f"{step.name}/{directory_of(step, index, child.executor)}", child.id


def _require_executor(run: Run, executor: str) -> None:
    require_visible_to(executor, run)
    if not is_dispatched(run) or run.status.executor != executor:
        raise StaleAttempt(f"run {run.metadata.name} is not active on executor {executor}")


def _validate_outputs(outputs: Mapping[str, str]) -> None:
    size = sum(len(name) + len(value.encode()) for name, value in outputs.items())
    if len(outputs) > OUTPUTS_MAX or size > OUTPUTS_BYTES_MAX:
        raise Invalid(
            f"outputs has more than {OUTPUTS_MAX} values or {OUTPUTS_BYTES_MAX} bytes",
            field="outputs",
        )
    for name, value in outputs.items():
        if not OUTPUT_NAME.fullmatch(name) or "\0" in value:
            raise Invalid(f"output {quoted(name)} cannot be a variable", field="outputs")


def _validate_files(files: tuple[StoredFile, ...]) -> None:
    if len(files) > FILES_MAX:
        raise Invalid(f"files has more than {FILES_MAX} entries", field="files")
    if len({file.name for file in files}) < len(files):
        raise Invalid("files has a name twice", field="files")
    for file in files:
        validate_digest(file.sha256)
        if reason := file_name_error(file.name):
            raise Invalid(f"file {quoted(file.name)} {reason}", field="files")
        if file.size_bytes < 0:
            raise Invalid(f"file {quoted(file.name)} has a negative size", field="files")
