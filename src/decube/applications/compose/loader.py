"""Loads a project with the specification's own loader, or makes one for a lone Dockerfile.

Interpolation, `.env`, override files, profiles, `extends` and `include` are all the loader's work.
`variables` gives it the values that only the cluster has.
"""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.applications.compose.env_files import read_env_files
from decube.applications.compose.loader_process import MissingVariables
from decube.applications.compose.outline import EnvFile
from decube.applications.compose.project import Project
from decube.applications.compose.variables import ProjectVariables
from decube.applications.names import object_name
from decube.applications.variables.precedence import Decision
from decube.applications.variables.types import StoredVariables
from decube.kit.errors import Invalid, NotFound, system_reason
from decube.kit.presence import file_exists, path_exists
from decube.kit.text import decode

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.applications.compose.project import Findings
    from decube.applications.variables.precedence import Preference

_FILE_NAMES: Final = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
_DOCKERFILE_NAMES: Final = ("Dockerfile", "Containerfile")
_EXPOSE: Final = re.compile(
    r"^[ \t]*EXPOSE[ \t]+([0-9]{1,5})(?:/tcp)?(?!\S)", re.IGNORECASE | re.MULTILINE
)
_STAGE: Final = re.compile(r"^[ \t]*FROM\s", re.IGNORECASE | re.MULTILINE)


class Source(NamedTuple):
    """What to load, as Compose's options of the same names say it."""

    files: Sequence[Path] = ()
    env_files: Sequence[Path] = ()
    profiles: Sequence[str] = ()
    name: str = ""
    stored: StoredVariables | None = None
    """The variables of the cluster, if it was asked."""
    preference: Preference | None = None


def default_files(directory: Path) -> list[Path]:
    """Return the Compose file of a directory with its override file, if it has them."""
    for file in (directory / name for name in _FILE_NAMES):
        if file_exists(file):
            overrides = (directory / f"{file.stem}.override{end}" for end in (".yaml", ".yml"))
            return [file, *[override for override in overrides if file_exists(override)][:1]]
    return []


def load_project(source: Source, directory: Path, findings: Findings) -> Project:
    """Return the project of `source`, or else of a directory. Raises `DecubeError`."""
    has_file = any(path_exists(directory / name) for name in _FILE_NAMES)
    if source.files or has_file or os.environ.get("COMPOSE_FILE"):
        return _project_of_compose_files(source, directory, findings)
    above = (parent / name for parent in directory.parents for name in _FILE_NAMES)
    outer = next(filter(os.path.isfile, above), None)
    for name in _DOCKERFILE_NAMES:
        if file_exists(directory / name):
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


def _project_of_compose_files(source: Source, directory: Path, findings: Findings) -> Project:
    files = [Path(os.path.normpath(directory / file)) for file in source.files]
    root = files[0].parent if files else directory
    paths = [directory / file for file in source.env_files] or [root / ".env"]
    decision = Decision(source.stored or StoredVariables(), source.preference)
    if source.env_files and (missing := [path for path in paths if not path_exists(path)]):
        if not decision.values():
            raise MissingVariables(f"{missing[0]} does not exist", field="env_file")
        findings.warn(str(missing[0]), "it does not exist, so the cluster's variables are used")
    if source.env_files and (other := next((p for p in paths if p.is_dir() or p.is_fifo()), None)):
        raise Invalid(f"--env-file needs a file, which {other} is not", field="env_file")
    contents = _read_variable_files(paths, findings)
    settings = {name: text for found in contents.values() for name, text in found.items()}
    settings |= os.environ
    if not files and (listed := settings.get("COMPOSE_FILE")):
        separator = settings.get("COMPOSE_PATH_SEPARATOR") or os.pathsep
        files = [Path(os.path.normpath(directory / file)) for file in listed.split(separator)]
        if not source.env_files and files[0].parent != root:
            contents = _read_variable_files([files[0].parent / ".env"], findings) | contents
    files = files or default_files(directory) or [directory / _FILE_NAMES[0]]
    variables = ProjectVariables(files, contents, decision, findings)
    options = [f"--profile={profile}" for profile in source.profiles]
    options += [f"--project-name={source.name}"] if source.name else []
    model = variables.load_model(options, directory)
    return Project(model, root.resolve(), decision, variables.keys_with_values())


def _read_variable_files(paths: Sequence[Path], findings: Findings) -> dict[Path, dict[str, str]]:
    """Return the variables of `.env`, or of the files of `--env-file`. A missing one has none."""
    files = [EnvFile(str(path), Path(os.path.normpath(path))) for path in paths]
    contents = read_env_files([files], os.environ, findings)
    return {file.path: contents.get(file.name, {}) for file in files}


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
        stages = _STAGE.split(decode(file.read_bytes(), errors="replace"))
    except OSError as error:
        raise Invalid(f"cannot read {file}: {system_reason(error)}") from error
    ports = [port for stage in reversed(stages) for port in _EXPOSE.findall(stage)][:1]
    if not ports:
        findings.warn(file.name, "it has no EXPOSE with a number, so no port is published")
    directory = file.parent.resolve()
    decision = Decision(source.stored or StoredVariables())
    service = {
        "build": {"context": str(directory), "dockerfile": file.name},
        "ports": [{"target": int(port), "published": port} for port in ports],
        "environment": {name: text for name, text in decision.values().items() if ":" not in name},
    }
    name = source.name or object_name(directory.name)
    return Project({"name": name, "services": {"web": service}}, directory, decision)
