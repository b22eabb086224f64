"""Runs the specification's loader within limits of time and memory, and words its errors.

A release has it as `decube-compose`; elsewhere the user's Docker Compose prints the same.
"""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import sys
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Final

import yaml

from decube.applications.compose.keys import closest_key
from decube.applications.compose.project import EXTENSION
from decube.kit.documents.limits import shorten_for_message
from decube.kit.errors import Invalid, NotFound, Unavailable, system_reason

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.applications.compose.project import Findings, Model

_TIMEOUT_S: Final = 60
_CPU_S_MAX: Final = 30
_MEMORY_BYTES_MAX: Final = 1 << 30
_OUTPUT_BYTES_MAX: Final = 16 << 20
_TOO_SLOW: Final = "the Compose file takes too long to load"
_TOO_SLOW_HINT: Final = "remove from `depends_on` and `links` what another dependency implies"
_TOO_LARGE: Final = "the project is too large once its variables are filled in"
_TOO_LARGE_HINT: Final = "look for variables that repeat other variables"
_OUT_OF_MEMORY: Final = re.compile(rb"(?m)^(fatal error|runtime): .*(out of|allocate) memory")
_SEPARATOR: Final = "\n---\n"
_LOG_LINE: Final = re.compile(r'time="[^"]*" level=\w+ msg=("(?:[^"\\]|\\.)*"|\S+).*')
_QUOTED_INPUT: Final = re.compile(r"(unterminated quoted value|in variable name) .*", re.DOTALL)
"""The loader's errors about `.env` quote the rest of the line, which can be a password."""
_UNKNOWN_KEY: Final = re.compile(
    r"validating (?P<file>.+): +(?P<path>\S*?)"
    r"(?:\.?(?P<key>[^.\s]+) false schema| ?additional properties '(?P<other>[^']+)' not allowed)"
)
_REQUIRED_VARIABLE: Final = re.compile(r"required variable (\w+) is missing a value")


class MissingVariables(Invalid):
    """A project lacks values that the cluster could have."""


def load_model(
    options: list[str], directory: Path, environment: Mapping[str, str], findings: Findings
) -> Model:
    """Return the loader's JSON. Raises `DecubeError`.

    It lacks nested extensions, so ours come from its YAML.
    """
    output = _run_loader(options, directory, environment, findings)
    as_json, _, as_yaml = output.partition(_SEPARATOR)
    model: Model = json.loads(as_json)
    if f" {EXTENSION}:" in as_yaml:
        _copy_extensions(yaml.safe_load(as_yaml), model)
    return model


def _copy_extensions(source: object, target: object) -> None:
    if isinstance(source, list) and isinstance(target, list):
        for pair in zip(source, target, strict=False):
            _copy_extensions(*pair)
    elif isinstance(source, dict) and isinstance(target, dict):
        for key, value in source.items():
            if key == EXTENSION:
                target.setdefault(key, value)
            else:
                _copy_extensions(value, target.get(key))


def _run_loader(
    options: list[str], directory: Path, environment: Mapping[str, str], findings: Findings
) -> str:
    try:
        runs = [_run(command, directory, environment) for command in _loader_commands(options)]
    except subprocess.TimeoutExpired as error:
        raise Invalid(_TOO_SLOW, hint=_TOO_SLOW_HINT) from error
    except OSError as error:
        raise Unavailable(f"cannot start the loader of Compose: {system_reason(error)}") from error
    done, others = next((run for run in runs if run.returncode != 0), runs[0]), []
    if _OUT_OF_MEMORY.search(done.stderr) or len(done.stdout) > _OUTPUT_BYTES_MAX:
        raise Invalid(_TOO_LARGE, hint=_TOO_LARGE_HINT)
    for line in filter(None, done.stderr.decode(errors="replace").splitlines()):
        if not (logged := _LOG_LINE.fullmatch(line)):
            others.append(line.strip())
        elif (message := logged[1].strip('" ').replace('\\"', '"')) not in findings.warnings:
            findings.warnings.append(message)
    if done.returncode != 0 and not others:  # A signal has ended it, as at the limit of CPU time.
        reason = f"{_TOO_SLOW}, or its loader was stopped (exit code {done.returncode})"
        raise Invalid(reason, hint=_TOO_SLOW_HINT)
    if done.returncode != 0:
        raise _loader_error(shorten_for_message(_QUOTED_INPUT.sub(r"\1", " ".join(others)), 4096))
    # Go writes this escape only in place of bytes that are not UTF-8.
    if re.search(rb"(?<!\\)\\ufffd", done.stdout):
        raise Invalid("a variable or a file of variables is not in UTF-8: save it as UTF-8")
    # The output is a Compose file again, in which each $ is doubled.
    return _SEPARATOR.join(run.stdout.decode() for run in runs).replace("$$", "$")


def _loader_error(reason: str) -> Invalid:
    """Return the loader's error. It reports a misspelled key in the terms of JSON Schema."""
    if unknown := _UNKNOWN_KEY.fullmatch(reason):
        key = unknown["key"] or unknown["other"]
        path, meant = f"{unknown['path']}.{key}".lstrip("."), closest_key(unknown["path"], key)
        return Invalid(
            f"{unknown['file']}: unknown key {path}",
            hint=f"did you mean `{meant}`?"
            if meant
            else "check its spelling and indentation; see `decube manual compose-keys`",
        )
    if names := ", ".join(dict.fromkeys(_REQUIRED_VARIABLE.findall(reason))):
        hint = f"set {names} in .env beside the Compose file, or with `decube apps env set`"
        reason = reason.replace(" error while interpolating", "; error while interpolating")
        return MissingVariables(f"cannot load the Compose file: {reason}", hint=hint)
    return Invalid(f"cannot load the Compose file: {reason}")


def _loader_commands(options: list[str]) -> list[list[str]]:
    """Return the commands that print a project as JSON and as YAML. Our loader prints both."""
    if own := shutil.which("decube-compose"):
        return [[own, *options]]
    config = [*_docker_compose(shutil.which("docker"), shutil.which("docker-compose")), *options]
    return [[*config, "config", "--format=json"], [*config, "config", "--format=yaml"]]


@cache
def _docker_compose(docker: str | None, standalone: str | None) -> list[str]:
    for path, words in ((docker, ["compose"]), (standalone, [])):
        if path:
            version = _run([path, *words, "version", "--short"], Path.cwd(), None)
            # Version 1 has no JSON, and predates the specification.
            if version.returncode == 0 and not version.stdout.startswith(b"1."):
                return [path, *words]
    raise NotFound(
        "reading a Compose file needs Docker Compose 2 or later, which is not installed",
        hint="install the package docker-compose-plugin or docker-compose (it needs no Docker "
        "daemon), or use the `decube` of a release, which has its own loader",
    )


def _run(
    command: list[str], directory: Path, environment: Mapping[str, str] | None
) -> subprocess.CompletedProcess[bytes]:
    with subprocess.Popen(  # noqa: S603 - the loader, without a shell
        command,
        cwd=directory,
        env=environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    ) as process:
        try:
            _set_limits(process.pid)
            stdout, stderr = process.communicate(timeout=_TIMEOUT_S)
        finally:
            process.kill()
    return subprocess.CompletedProcess(command, process.returncode, stdout, stderr)


def _set_limits(pid: int) -> None:
    """Limit a process, and the plugin that `docker` starts. Only Linux can do that from outside."""
    if sys.platform == "linux":
        import resource  # noqa: PLC0415 - Windows lacks it

        limits = {resource.RLIMIT_DATA: _MEMORY_BYTES_MAX, resource.RLIMIT_CPU: _CPU_S_MAX}
        for kind, limit in limits.items():
            with suppress(OSError):  # It has ended, or has a lower limit.
                resource.prlimit(pid, kind, (limit, limit))
