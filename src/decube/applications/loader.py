"""Loads a project with the specification's own loader, or makes one for a lone Dockerfile.

Interpolation, `.env`, override files, profiles, `extends` and `include` are all the loader's work.
A release has it as `decube-compose`; elsewhere the user's Docker Compose prints the same.
"""

from __future__ import annotations

import codecs
import json
import os
import re
import shutil
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

import yaml

from decube.applications.keys import closest_key
from decube.applications.names import object_name
from decube.applications.project import EXTENSION, Project
from decube.kit.errors import Invalid, NotFound, Unavailable, system_reason

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.applications.project import Findings, Model

_FILE_NAMES: Final = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
_DOCKERFILE_NAMES: Final = ("Dockerfile", "Containerfile")
_TIMEOUT_S: Final = 60
_SEPARATOR: Final = "\n---\n"
_LOG_LINE: Final = re.compile(r'time="[^"]*" level=\w+ msg=("(?:[^"\\]|\\.)*"|\S+).*')
_EXPOSE: Final = re.compile(
    r"^[ \t]*EXPOSE[ \t]+([0-9]{1,5})(?:/tcp)?(?!\S)", re.IGNORECASE | re.MULTILINE
)
_STAGE: Final = re.compile(r"^[ \t]*FROM\s", re.IGNORECASE | re.MULTILINE)
_QUOTED_INPUT: Final = re.compile(r"(unterminated quoted value|in variable name) .*", re.DOTALL)
"""The loader's errors about `.env` quote the rest of the line, which can be a password."""
_UNKNOWN_KEY: Final = re.compile(
    r"validating (?P<file>.+): +(?P<path>\S*?)"
    r"(?:\.?(?P<key>[^.\s]+) false schema| ?additional properties '(?P<other>[^']+)' not allowed)"
)
_REQUIRED_VARIABLE: Final = re.compile(r"required variable (\w+) is missing a value")


class Source(NamedTuple):
    """What to load, as Compose's options of the same names say it."""

    files: Sequence[Path] = ()
    env_files: Sequence[Path] = ()
    profiles: Sequence[str] = ()
    name: str = ""


def default_files(directory: Path) -> list[Path]:
    """Return the Compose file of a directory with its override file, if it has them."""
    for file in (directory / name for name in _FILE_NAMES):
        if file.is_file():
            overrides = (directory / f"{file.stem}.override{end}" for end in (".yaml", ".yml"))
            return [file, *[override for override in overrides if override.is_file()][:1]]
    return []


def load_project(source: Source, directory: Path, findings: Findings) -> Project:
    """Return the project of `source`, or else of a directory. Raises `DecubeError`."""
    has_file = any((directory / name).exists() for name in _FILE_NAMES)
    if source.files or has_file or os.environ.get("COMPOSE_FILE"):
        root = (directory / source.files[0]).parent if source.files else directory
        _check_env_files([directory / file for file in source.env_files] or [root / ".env"])
        return Project(_load_model(source, directory, findings), root.resolve())
    above = (parent / name for parent in directory.parents for name in _FILE_NAMES)
    outer = next(filter(os.path.isfile, above), None)
    for name in _DOCKERFILE_NAMES:
        if (directory / name).is_file():
            # Docker Compose would find that file, so its users expect the whole application.
            if outer and not source.name:
                text = f"it becomes an application of its own; --file {outer} deploys that file"
                findings.warn(name, text)
            return _project_of_dockerfile(directory / name, source, findings)
    raise NotFound(
        f"{directory} has neither a compose.yaml nor a Dockerfile",
        hint=f"change to {outer.parent}, which has a {outer.name}"
        if outer
        else "change to the directory of the application, or name its Compose file with --file",
    )


def _check_env_files(env_files: Sequence[Path]) -> None:
    """Reject the forms that the loader would misread, or reject without naming the cause."""
    for file in env_files:
        if file.is_file() and os.access(file, os.R_OK):
            with file.open("rb") as stream:
                start = stream.read(1 << 16)
            if start.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
                raise Invalid(f"{file} is in UTF-16: save it as UTF-8")
            if b"\r" in start and b"\n" not in start:
                raise Invalid(f"the lines of {file} end with CR alone: save it with LF")


def _load_model(source: Source, directory: Path, findings: Findings) -> Model:
    """Return the loader's JSON. It lacks nested extensions, so ours come from its YAML."""
    as_json, _, as_yaml = _run_loader(source, directory, findings).partition(_SEPARATOR)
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


def _run_loader(source: Source, directory: Path, findings: Findings) -> str:
    options = [f"--file={file}" for file in source.files]
    options += [f"--env-file={file}" for file in source.env_files]
    options += [f"--profile={profile}" for profile in source.profiles]
    options += [f"--project-name={source.name}"] if source.name else []
    try:
        runs = [_run(command, directory) for command in _loader_commands(options)]
    except subprocess.TimeoutExpired as error:
        raise Unavailable(f"the Compose file was not loaded within {_TIMEOUT_S} s") from error
    except OSError as error:
        raise Unavailable(f"cannot start the loader of Compose: {system_reason(error)}") from error
    done, others = next((run for run in runs if run.returncode != 0), runs[0]), []
    for line in filter(None, done.stderr.decode(errors="replace").splitlines()):
        if not (logged := _LOG_LINE.fullmatch(line)):
            others.append(line.strip())
        elif (message := logged[1].strip('" ').replace('\\"', '"')) not in findings.warnings:
            findings.warnings.append(message)
    if done.returncode != 0:
        raise _loader_error(_QUOTED_INPUT.sub(r"\1", " ".join(others)))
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
        hint = f"set {names} in .env beside the Compose file, or in the environment"
        reason = reason.replace(" error while interpolating", "; error while interpolating")
        return Invalid(f"cannot load the Compose file: {reason}", hint=hint)
    return Invalid(f"cannot load the Compose file: {reason}")


def _loader_commands(options: list[str]) -> list[list[str]]:
    """Return the commands that print a project as JSON and as YAML. Our loader prints both."""
    if own := shutil.which("decube-compose"):
        return [[own, *options]]
    for program, *words in (("docker", "compose"), ("docker-compose",)):
        if path := shutil.which(program):
            version = _run([path, *words, "version", "--short"], Path.cwd())
            # Version 1 has no JSON, and predates the specification.
            if version.returncode == 0 and not version.stdout.startswith(b"1."):
                config = [path, *words, *options, "config"]
                return [[*config, "--format=json"], [*config, "--format=yaml"]]
    raise NotFound(
        "reading a Compose file needs Docker Compose 2 or later, which is not installed",
        hint="install the package docker-compose-plugin or docker-compose (it needs no Docker "
        "daemon), or use the `decube` of a release, which has its own loader",
    )


def _run(command: list[str], directory: Path) -> subprocess.CompletedProcess[bytes]:
    return subprocess.run(  # noqa: S603 - the loader, without a shell
        command,
        cwd=directory,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        timeout=_TIMEOUT_S,
        check=False,
    )


def _project_of_dockerfile(file: Path, source: Source, findings: Findings) -> Project:
    """Return a project with the service `web`, which publishes the first port of `EXPOSE`."""
    if source.profiles:
        raise Invalid(
            "--profile needs a Compose file",
            field="profile",
            hint="--no-profile forgets an earlier one",
        )
    if source.env_files:
        raise Invalid("--env-file needs a Compose file, with `env_file`", field="env_file")
    try:
        stages = _STAGE.split(file.read_text(encoding="utf-8-sig", errors="replace"))
    except OSError as error:
        raise Invalid(f"cannot read {file}: {system_reason(error)}") from error
    ports = [port for stage in reversed(stages) for port in _EXPOSE.findall(stage)][:1]
    if not ports:
        findings.warn(file.name, "it has no EXPOSE with a number, so no port is published")
    directory = file.parent.resolve()
    service = {
        "build": {"context": str(directory), "dockerfile": file.name},
        "ports": [{"target": int(port), "published": port} for port in ports],
    }
    name = source.name or object_name(directory.name)
    return Project({"name": name, "services": {"web": service}}, directory)
