"""Joins the variables of this machine with the cluster's, and gives the result to the loader.

The cluster's values reach the loader in a private file, never in its environment: there, a name
such as `LD_PRELOAD` would let whoever sets variables run code on a colleague's machine.
"""

from __future__ import annotations

import json
import os
import tempfile
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.applications.compose.env_files import (
    is_committed,
    names_used_in,
    read_env_files,
    write_env_file,
)
from decube.applications.compose.labels import key_of_label
from decube.applications.compose.loader_process import MissingVariables, load_model
from decube.applications.compose.outline import EnvFile, Outline, interpolate, uses_in
from decube.applications.compose.variable_recovery import (
    find_doubtful,
    recover_env_files,
    recover_variables,
)
from decube.applications.names import content_hash
from decube.applications.variables.types import Variable

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.applications.compose.project import Findings, Model
    from decube.applications.variables.precedence import Decision

_OF_THE_MACHINE: Final = frozenset(
    {"HOME", "HOSTNAME", "LOGNAME", "PATH", "PWD", "SHELL", "TMPDIR", "USER", "USERPROFILE"}
)
"""Each shell has its own, so they are not stored."""


class ProjectVariables:
    """Completes a `Decision` for a project. All methods raise `DecubeError`."""

    def __init__(
        self,
        files: Sequence[Path],
        variable_files: Mapping[Path, Mapping[str, str]],
        decision: Decision,
        findings: Findings,
    ) -> None:
        """Decide. `variable_files` has the contents of `.env`, or of those of `--env-file`."""
        self._files, self._variable_files = files, variable_files
        self._decision, self._findings = decision, findings
        self._is_committed = cache(is_committed)
        self._in_files = {
            name: self._of_file(path, value)
            for path, content in variable_files.items()
            for name, value in content.items()
        }
        local = {name: str(found.value) for name, found in self._in_files.items()}
        self._outline = Outline(files, local | os.environ | decision.values())
        self._used = self._find_used_names()
        self._decide_variables()
        if decision.changes:  # Paths can have variables.
            self._outline = Outline(files, self._environment() | self._values())
            self._used = self._find_used_names()
        self._local_contents: dict[str, dict[str, str]] = {}
        self._known_files: set[str] = set()
        self._decide_env_files()
        self._warn_about_unused()

    def load_model(self, options: list[str], directory: Path) -> Model:
        """Return the project as the loader resolves it with these variables."""
        replaced = {
            key: service.env_files
            for key, service in self._outline.services.items()
            if any(self._is_replaced(file) for file in service.env_files)
        }
        options = [*(f"--file={file}" for file in self._files), *options]
        with tempfile.TemporaryDirectory(prefix="decube-variables-") as name:
            write_env_file(Path(name, "variables"), self._values())
            options.append(f"--env-file={Path(name, 'variables')}")
            if replaced:
                resets = (f"  {json.dumps(key)}: {{env_file: !reset []}}\n" for key in replaced)
                Path(name, "reset.yaml").write_text("services:\n" + "".join(resets), "utf-8")
                options.append(f"--file={Path(name, 'reset.yaml')}")
            model = load_model(options, directory, self._environment(), self._findings)
        for key, service in (model.get("services") or {}).items():
            if key in replaced:
                stated = service.get("environment") or {}
                service["environment"] = self._join(key, replaced[key]) | stated
        values = self._values() | self._environment()
        for section in ("secrets", "configs"):  # Docker Compose does not print their values.
            for definition in (model.get(section) or {}).values():
                if definition.get("environment") in values:
                    definition.setdefault("content", values[definition["environment"]])
        return model

    def keys_with_values(self) -> frozenset[tuple[str, str]]:
        """Return each service or volume with each of its keys that has a variable's value."""
        values = self._values() | self._environment()
        templates = [
            (name, key, template)
            for name, service in self._outline.services.items()
            for key, template in service.templates
        ]
        for owner, name, text in self._outline.labels:
            key = key_of_label(interpolate(name, values).partition("=")[0])
            templates.append((owner, key, f"{name}={text}"))
        return frozenset(
            (owner, key)
            for owner, key, template in templates
            if any(values.get(used) for used, _ in uses_in(template))
        )

    def _decide_variables(self) -> None:
        decision, used = self._decision, self._used
        names = used | {name for file in self._env_files() for name in self._whole(file) or ()}
        local = self._of_includes() | self._in_files
        local = {name: found for name, found in local.items() if self._is_taken(found)}
        for name in used & os.environ.keys():
            if name not in local or local[name].value != os.environ[name]:
                local[name] = Variable(os.environ[name], "shell")
        local = {name: local[name] for name in sorted(names & local.keys()) if self._is_kept(name)}
        # A script that passes a value in its shell did so before, too.
        passed = {name for name, found in local.items() if found.origin == "shell" and found.value}
        if running := decision.stored.services:
            self._adopt(recover_variables(self._outline, running), passed)
            for name, content in self._recover_env_files({}).items():
                if any(file.name == name and self._is_whole(file) for file in self._env_files()):
                    self._adopt(content, passed)
        known = set(decision.variables)
        decision.offer(local)
        if running and decision.preference != "local":
            values = self._values() | self._environment()
            has_file = any(map(self._is_taken, self._in_files.values()))
            doubtful = find_doubtful(self._outline, running, values, has_file=has_file)
            decision.doubtful += sorted(filter(self._is_kept, doubtful - known - passed))

    def _decide_env_files(self) -> None:
        decision = self._decision
        lists = [service.env_files for service in self._outline.services.values()]
        contents = read_env_files(lists, self._environment(), self._findings, self._values())
        self._local_contents, recovered = contents, self._recover_env_files(contents)
        self._known_files = contents.keys() | recovered.keys()
        for file in {file.name: file for file in self._env_files()}.values():
            local = contents.get(file.name, {})
            if self._is_whole(file):
                # Under these names, the Compose file can get other values than the services.
                local = {
                    name: value
                    for name, value in (self._whole(file) or {}).items()
                    if self._is_from_elsewhere(name)
                }
            else:
                self._adopt(_scoped(file, recovered.get(file.name, {})), set())
            is_in_git = bool(local) and self._is_committed(file.path)
            offered = {
                name: self._of_file(file.path, value)
                for name, value in _scoped(file, local).items()
            }
            if is_in_git or decision.preference != "cluster" or not self._content(file):
                decision.offer(offered)
            if file.name in contents:
                self._warn_about_removed(file)

    def _warn_about_removed(self, file: EnvFile) -> None:
        variables = self._decision.variables
        lacking = self._content(file).keys() - self._local_contents[file.name].keys()
        names = (scoped if (scoped := f"{file.name}:{n}") in variables else n for n in lacking)
        if kept := sorted(name for name in names if variables[name].origin != "set"):
            text = f"the cluster still has {', '.join(kept)}; `decube apps env unset` removes that"
            self._findings.warn(file.name, text)

    def _recover_env_files(self, contents: dict[str, dict[str, str]]) -> dict[str, dict[str, str]]:
        if not (running := self._decision.stored.services):
            return {}
        lists = [service.env_files for service in self._outline.services.values()]
        contents = contents or read_env_files(lists, self._environment(), self._findings)
        return recover_env_files(self._outline, running, contents)

    def _adopt(self, values: Mapping[str, str], skipped: set[str]) -> None:
        decision = self._decision
        for name in sorted(values.keys() - decision.variables.keys() - skipped):
            if self._is_kept(name):
                decision.changes[name] = Variable(values[name], "file")

    def _warn_about_unused(self) -> None:
        used, variables = set(self._used), self._decision.variables
        for file in self._env_files():
            used |= {*_scoped(file, self._content(file))}
            used |= self._content(file).keys() if self._is_main(file) else set()
        is_set = {name for name in self._decision.values() if variables[name].origin == "set"}
        if unused := sorted(is_set - used):
            text = "name it in `environment`, or give a service `env_file: .env`"
            self._findings.warn(", ".join(unused), f"no service gets this variable; {text}")

    def _of_includes(self) -> dict[str, Variable]:
        """Return the variables that included projects have for themselves."""
        local = {}
        for paths, names in self._outline.includes:
            files = [EnvFile(str(path), path) for path in paths]
            for path, content in read_env_files([files], os.environ, self._findings).items():
                for name in names & content.keys():
                    local[name] = self._of_file(Path(path), content[name])
        return local

    def _of_file(self, path: Path, value: str) -> Variable:
        """Mark a file without its machine, since each job of a pipeline can have another one."""
        mark = content_hash([self._decision.stored.user, str(path.absolute())])
        return Variable(value, "git" if self._is_committed(path) else "file", files=(mark,))

    def _values(self) -> dict[str, str]:
        """Return the variables of the Compose file, except those that only the shell has."""
        local = {
            name: str(found.value)
            for name, found in self._in_files.items()
            if self._is_taken(found) or not self._is_kept(name)
        }
        return local | {
            name: text for name, text in self._decision.values().items() if ":" not in name
        }

    def _environment(self) -> dict[str, str]:
        """Return the loader's environment, which would override any file."""
        decided = self._decision.values().keys() & self._used
        return {name: value for name, value in os.environ.items() if name not in decided}

    def _content(self, file: EnvFile) -> dict[str, str]:
        """Return the variables that an `env_file` gives to its services."""
        variables, values = self._decision.variables, self._decision.values()
        prefix, plain = f"{file.name}:", [name for name in values if ":" not in name]
        content = {}
        if self._is_whole(file):
            content = {name: values[name] for name in plain if not self._is_from_elsewhere(name)}
        content |= {n.removeprefix(prefix): values[n] for n in values if n.startswith(prefix)}
        if self._is_main(file):
            content |= {name: values[name] for name in plain if variables[name].origin == "set"}
        return content

    def _is_replaced(self, file: EnvFile) -> bool:
        return self._content(file) != self._local_contents.get(file.name)

    def _join(self, service: str, files: Sequence[EnvFile]) -> dict[str, str]:
        joined: dict[str, str] = {}
        for file in files:
            content = self._content(file)
            if file.is_required and not content and file.name not in self._known_files:
                option = "" if self._is_main(file) else f" --env-file {file.name}"
                raise MissingVariables(
                    f"services.{service}.env_file: neither this machine nor the cluster has "
                    f"the variables of {file.name}",
                    hint=f"create the file, or run `decube apps env import FILE{option}`",
                )
            joined |= content
        return joined

    def _find_used_names(self) -> set[str]:
        paths = {file.path for file in self._env_files() if not self._is_whole(file)}
        return self._outline.names.union(*map(names_used_in, paths))

    def _env_files(self) -> list[EnvFile]:
        return [file for service in self._outline.services.values() for file in service.env_files]

    def _whole(self, file: EnvFile) -> Mapping[str, str] | None:
        return self._variable_files.get(file.path) if self._is_whole(file) else None

    def _is_whole(self, file: EnvFile) -> bool:
        """Return whether an `env_file` is also the only file of the Compose file's variables."""
        return [file.path] == list(self._variable_files) and not file.format

    def _is_main(self, file: EnvFile) -> bool:
        """Return whether an `env_file` gets the variables of `decube apps env set`."""
        return file.name == ".env" or file.path in self._variable_files

    def _is_from_elsewhere(self, name: str) -> bool:
        """Return whether the shell or an included project, and not `.env`, defines a variable."""
        variable = self._decision.variables.get(name)
        is_included = any(name in include.names for include in self._outline.includes)
        is_of_shell = variable is not None and variable.origin == "shell"
        return is_included or is_of_shell or not self._is_kept(name)

    def _is_taken(self, variable: Variable) -> bool:
        return self._decision.preference != "cluster" or variable.origin != "file"

    def _is_kept(self, name: str) -> bool:
        is_of_the_machine = name in _OF_THE_MACHINE and name in os.environ
        return not is_of_the_machine and not name.startswith("COMPOSE_")


def _scoped(file: EnvFile, values: Mapping[str, str]) -> dict[str, str]:
    return {f"{file.name}:{name}": value for name, value in values.items()}
