"""Completes the arguments of `decube jobs`: names, ids of runs, parameters and namespaces."""

import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any, Final, Protocol
from urllib.parse import quote

from decube.client.local_token import with_local_token
from decube.client.rest import RestClient
from decube.client.routes import JOB_SOURCES, JOBS, RUNS, SCHEDULES, SHARED_SECRETS, TRIGGERS
from decube.kit.errors import Denied, Invalid
from decube.model.names import ALL_NAMESPACES
from decube.model.qualified_names import namespace_of, qualify, short_name

Candidates = Iterator[tuple[str, str]]

_ITEMS_MAX: Final = 1000
_RUNS_MAX: Final = 50
_OPTIONS: Final = {
    "--namespace": "namespace",
    **dict.fromkeys(("--job", "--job-name"), "job"),
    **dict.fromkeys(("--step", "--from-step"), "step"),
    "--job-id": "run",
    "--args": "parameter",
    "--upload": "file parameter",
    "--from-payload": "parameter name",
    "--machine": "machine",
    "--machine-selector": "machine label",
}
ARGUMENTS: Final = {
    "run": "job parameter...",
    "delete": "job...",
    **dict.fromkeys(("describe", "template", "machines", "secrets list"), "job"),
    **dict.fromkeys(("secrets set", "secrets remove"), "job secret"),
    **dict.fromkeys(("shared-secrets set", "shared-secrets remove"), "shared"),
    **dict.fromkeys(("status", "logs", "files", "download", "steps"), "run"),
    "approve": "run decision...",
    "reject": "run approval",
    **dict.fromkeys(("cancel", "retry"), "run..."),
    "schedule create": "new job parameter...",
    "schedule remove": "schedule...",
    **{f"schedule {verb}": "schedule" for verb in ("describe", "pause", "resume", "trigger")},
    **{f"sources {verb}": "source" for verb in ("show", "sync", "update")},
    "sources remove": "source...",
    "triggers create": "new job parameter...",
    "triggers update": "trigger job parameter...",
    "triggers remove": "trigger...",
    **{f"triggers {verb}": "trigger" for verb in ("describe", "pause", "resume", "rotate")},
}
"""What the positional arguments of each command are. `...` repeats the last one."""


class _CommandLine(Protocol):
    """The words before the cursor, as `completion_candidates` parses them."""

    current: str
    arguments: list[str]
    options: dict[str, str]
    option: str

    def client(self) -> RestClient: ...


def job_candidates(line: _CommandLine) -> Candidates:
    """Yield the candidates for the last word, with descriptions. Raises `DecubeError`."""
    words = line.arguments[1:]
    depth = 2 if " ".join(words[:2]) in ARGUMENTS else 1
    kinds, given = ARGUMENTS.get(" ".join(words[:depth]), "").split(), words[depth:]
    first = given[0].removeprefix("run/") if given else line.options.get("--job-id", "")
    run = first if first.isdigit() else ""
    job = dict(zip(kinds, given, strict=False)).get("job") or line.options.get("--job-name", "")
    if line.option:
        kind, given = _OPTIONS.get(line.option, ""), []
    elif kinds and not line.current.startswith("-"):
        has_room = len(given) < len(kinds) or kinds[-1].endswith("...")
        kind = kinds[min(len(given), len(kinds) - 1)].removesuffix("...") if has_room else ""
    else:
        return
    if kind in ("", "new"):
        return
    for candidate, description in _Sources(line, job, run).of(kind):
        is_new = not any(word.partition("=")[0] == candidate.partition("=")[0] for word in given)
        if kind == "job" and "job..." not in kinds:
            is_new = True  # A schedule is often named after its job.
        if candidate.startswith(line.current) and is_new and candidate.isprintable():
            yield candidate, description.partition("\n")[0]


class _Sources:
    """Reads the candidates of each kind. `job` and `run` are what the command names so far."""

    def __init__(self, line: _CommandLine, job: str, run: str) -> None:
        self._client = with_local_token(line.client())
        self._current = line.current
        self._option = line.options.get("--namespace", "")
        self._job = job.removeprefix("job/")
        self._run = run

    def of(self, kind: str) -> Candidates:
        sources: dict[str, Callable[[], Candidates]] = {
            "job": lambda: self._names(JOBS, "description"),
            "schedule": lambda: self._names(SCHEDULES, "job"),
            "trigger": lambda: self._names(TRIGGERS, "job"),
            "source": lambda: self._names(JOB_SOURCES, "url"),
            "shared": lambda: self._names(SHARED_SECRETS, "updated_at"),
            "run": self._runs,
            "parameter": lambda: self._parameters(self._variables("args")),
            "parameter name": lambda: self._parameter_names(is_file=False),
            "file parameter": lambda: self._parameter_names(is_file=True),
            "machine": self._machines,
            "machine label": self._machine_labels,
            "step": lambda: ((step["name"], step["state"]) for step in self._steps()),
            "approval": lambda: self._approvals(has_values=False),
            "decision": lambda: self._approvals(has_values=True),
            "secret": self._secrets,
            "namespace": self._namespaces,
        }
        return sources[kind]()

    def _list(self, route: str, namespace: str, limit: int = _ITEMS_MAX) -> list[dict[str, Any]]:
        query = {"limit": str(limit)} | ({"namespace": namespace} if namespace else {})
        return list(self._client.call("GET", route, query=query)[re.split("[/-]", route)[-1]])

    def _names(self, route: str, described_by: str) -> Candidates:
        typed = namespace_of(self._current)
        for item in self._list(route, typed or self._option):
            yield item["name"] if typed else short_name(item["name"]), item[described_by]

    def _runs(self) -> Candidates:
        for run in self._list(RUNS, self._option, _RUNS_MAX):
            yield run["id"], f"{run['job']} {run['state']}"

    def _read_job(self, subresource: str = "") -> Any:  # noqa: ANN401 - JSON
        if not self._job:
            raise Invalid("the command names no job yet")
        name = qualify(self._option or namespace_of(self._job), self._job)
        query = {"namespace": namespace} if (namespace := namespace_of(name)) else {}
        path = f"{JOBS}/{quote(short_name(name), safe='')}{subresource}"
        return self._client.call("GET", path, query=query)

    def _variables(self, kind: str) -> list[dict[str, Any]]:
        return list(self._read_job()["job"]["env_vars"].get(kind, ()))

    def _machines(self) -> Candidates:
        if self._run:
            used = {entry["executor"] for step in self._steps() for entry in step["runs"]}
            yield from ((name, "") for name in sorted(used) if name)
            return
        for machine in self._read_job("/machines")["machines"]:
            yield machine["name"], ",".join(map("=".join, machine["labels"].items()))

    def _machine_labels(self) -> Candidates:
        earlier = "".join(self._current.rpartition(",")[:2])
        machines = self._read_job("/machines")["machines"]
        labels = {label for machine in machines for label in machine["labels"].items()}
        yield from ((f"{earlier}{key}={value}", "") for key, value in sorted(labels))

    def _parameter_names(self, *, is_file: bool) -> Candidates:
        for parameter in self._variables("args"):
            if (parameter.get("type") == "file") == is_file:
                yield f"{parameter['name']}=", parameter.get("description", "")

    def _steps(self) -> list[dict[str, Any]]:
        return self._client.call("GET", f"{RUNS}/{self._run}/steps")["steps"] if self._run else []

    def _approvals(self, *, has_values: bool) -> Candidates:
        for step in self._steps():
            if step["state"] == "AWAITING_APPROVAL":
                yield step["name"], step["state"]
                if has_values:
                    yield from self._parameters(step["approval"].get("parameters", []))

    def _parameters(self, declared: list[dict[str, Any]]) -> Candidates:
        for parameter in declared:
            prefix, description = f"{parameter['name']}=", parameter.get("description", "")
            if not self._current.startswith(prefix):
                yield prefix, description
            elif parameter.get("type") == "boolean":
                yield from ((prefix + value, "") for value in ("true", "false"))
            elif "choices_from" in parameter:
                for computed in self._read_job("/choices")["parameters"]:
                    if computed["name"] == parameter["name"]:
                        yield from ((prefix + value, "") for value in computed["choices"])
            else:
                yield from ((prefix + value, "") for value in parameter.get("choices", ()))

    def _secrets(self) -> Candidates:
        for secret in self._variables("secrets"):
            yield secret["name"], secret.get("description", "")

    def _namespaces(self) -> Candidates:
        with suppress(Denied, Invalid):  # The user is in a team.
            names = {namespace_of(job["name"]) for job in self._list(JOBS, ALL_NAMESPACES)}
            yield from ((name, "") for name in sorted(names) if name)
