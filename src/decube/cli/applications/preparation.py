"""Loads a project with what its application remembers, for a deployment, a dry run or a plan."""

import os
import sys
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self

import msgspec

from decube.applications.compose.files import read_local_paths
from decube.applications.compose.inputs import Inputs
from decube.applications.compose.loader import Source, load_project
from decube.applications.compose.options import read_options
from decube.applications.compose.project import Findings, Project
from decube.applications.compose.project_name import find_project_directory, guess_project_name
from decube.applications.compose.translation import translate
from decube.applications.objects import Application
from decube.applications.origin import Origin
from decube.applications.projects.types import Location, Lookup, Memory
from decube.applications.variables.client import read_variables
from decube.cli.applications.project_identity import read_identity
from decube.cli.applications.selection import locate
from decube.cli.applications.variables import choose_preference, show_variables
from decube.cli.terminal.table import escape_controls
from decube.kit.errors import Invalid, NotFound
from decube.kit.presence import path_exists

if TYPE_CHECKING:
    from decube.applications.variables.types import StoredVariables
    from decube.cli.applications.deploy_options import DeployOptions
    from decube.cli.kubernetes.options import Session
    from decube.client.kubernetes.resource import Object


@dataclass(frozen=True)
class Preparation:
    """A loaded project. Its `inputs` include the `flags`, which a revision keeps with `origin`."""

    namespace: str
    inputs: Inputs
    flags: dict[str, Any]
    origin: Origin

    def application(self, session: Session) -> Application:
        """Return its application."""
        return Application(session.api, self.namespace, self.inputs.project.name)


async def find_location(session: Session, options: DeployOptions, namespace: str) -> Location:
    """Return the application that the options mean. Raises `DecubeError`."""
    return await locate(session, _lookup_of(options, namespace))


async def prepare(
    session: Session, options: DeployOptions, namespace: str, location: Location
) -> Preparation:
    """Load the project of an application, and print the warnings. Raises `DecubeError`."""
    loading = await _Loading.start(session, options, location)
    project = loading.load(options.name)
    if project.name != location.name:
        if loading.keeps_files or (options.environment and location.memory):
            project = loading.load(location.name)
        else:  # Only the loader knows a name for sure.
            named = replace(options, name=project.name)
            location = await find_location(session, named, namespace)
            loading = await _Loading.start(session, options, location)
            project = loading.load(project.model["name"])
    if preference := choose_preference(project):
        loading.preference = preference
        project = loading.load(project.model["name"])
    show_variables(project)
    application = Application(session.api, loading.location.namespace, project.name)
    return loading.finish(project, await application.claims_in_namespace())


def prepare_without_server(options: DeployOptions, namespace: str) -> Preparation:
    """Load the project with only these options, and print the warnings. Raises `DecubeError`."""
    loading = _Loading(options, Location("", ""))
    preparation = loading.finish(loading.load(options.name), None)
    name, environment = preparation.inputs.project.name, options.environment
    lookup = Lookup(name=name, namespace=namespace, environment=environment)
    lookup.validate()
    return replace(preparation, namespace=lookup.default_namespace)


def objects_of(inputs: Inputs) -> list[Object]:
    """Return the objects of a project, without printing its warnings again. Raises `Invalid`."""
    return translate(inputs, Findings())


def warnings_of(inputs: Inputs) -> list[str]:
    """Return the warnings of a project's translation. Raises `Invalid`."""
    translate(inputs, findings := Findings())
    return findings.warnings


def print_warnings(warnings: Iterable[str]) -> None:
    """Print each warning once."""
    for warning in dict.fromkeys(warnings):
        print(f"warning: {escape_controls(warning)}", file=sys.stderr)


class _Loading:
    """The options of one call, together with those that its application keeps."""

    def __init__(self, options: DeployOptions, location: Location) -> None:
        self.location, self.preference = location, options.variables
        self._stored: StoredVariables | None = None
        self._options = options
        self._earlier = earlier = location.memory or Memory()
        self._flags = options.flags(earlier.flags)
        self._findings = Findings()
        self._kept_files = () if options.files() or options.no_file else earlier.origin.files
        self._kept_env_files = earlier.origin.env_files
        if options.env_file or options.no_env_file:
            self._kept_env_files = ()
        self._kept_profiles = () if options.profiles() else self._flags.get("profiles", ())

    @classmethod
    async def start(cls, session: Session, options: DeployOptions, location: Location) -> Self:
        """Return one that also has the application's variables."""
        loading = cls(options, location)
        with suppress(NotFound):  # A server without them accepts no deployment, but has dry runs.
            application = Application(session.api, location.namespace, location.name)
            loading._stored = await read_variables(application)
        return loading

    @property
    def keeps_files(self) -> bool:
        return bool(self._kept_files or self._kept_env_files)

    def load(self, name: str) -> Project:
        options, directory = self._options, _directory_of(self._options)
        for file in self._kept_files:
            if not path_exists(directory / file):
                raise NotFound(
                    f"{self.location.name} was deployed with {file}, which is not here",
                    hint="change to its directory, or name the files with --file; --no-file "
                    "returns to the default ones, and --name chooses another application",
                )
        source = Source(
            files=options.file or [directory / file for file in self._kept_files],
            env_files=options.env_file or [directory / file for file in self._kept_env_files],
            profiles=options.profile or self._kept_profiles,
            name=name,
            stored=self._stored,
            preference=self.preference,
        )
        self._findings = Findings()
        return load_project(source, Path.cwd(), self._findings)

    def finish(self, project: Project, claims: dict[str, str] | None) -> Preparation:
        self._print_what_is_kept()
        print_warnings([*self._findings.warnings, *self._check_profiles(project)])
        overrides = {key: value for key, value in self._flags.items() if key != "profiles"}
        options = msgspec.structs.replace(read_options(project), **overrides)
        inputs = Inputs(project, options, read_local_paths(project), {}, stored_claims=claims)
        print_warnings(warnings_of(inputs))
        return Preparation(self.location.namespace, inputs, self._flags, self._origin(project))

    def _origin(self, project: Project) -> Origin:
        options, directory = self._options, _directory_of(self._options)
        return Origin(
            files=_relative(options.files(), directory) or self._kept_files,
            env_files=_relative(options.env_file, directory) or self._kept_env_files,
            environment=options.environment or self._earlier.origin.environment,
            project=read_identity(directory, project.services),
        )

    def _print_what_is_kept(self) -> None:
        for flag, values in (
            ("file", self._kept_files),
            ("env-file", self._kept_env_files),
            ("profile", self._kept_profiles),
        ):
            if values:
                words = " ".join(f"--{flag} {value}" for value in values)
                note = f"keeping {words}; --no-{flag} forgets that"
                print(escape_controls(note), file=sys.stderr)

    def _check_profiles(self, project: Project) -> list[str]:
        """Warn about profiles without services. Raises `Invalid` if they replace others.

        Docker accepts any name, but here a typo would delete the services of the kept profile.
        """
        used = {name for s in project.services for name in s.model.get("profiles") or ()}
        named, kept = set(self._options.profiles()), set(self._earlier.flags.get("profiles", ()))
        unknown, dropped = named - used - {"*"}, kept - named
        if not unknown:
            return []
        message = f"no service has the profile {', '.join(sorted(unknown))}"
        if unknown - kept and dropped and "*" not in named:
            raise Invalid(
                f"{message}, and the services of {', '.join(sorted(dropped))} would be deleted",
                field="profile",
                hint="correct the name; to delete them, leave it out, or use --no-profile for all",
            )
        return [message]


def _lookup_of(options: DeployOptions, namespace: str) -> Lookup:
    source = Source(options.file, options.env_file, name=options.name)
    return Lookup(
        name=guess_project_name(source, Path.cwd()),
        namespace=namespace,
        environment=options.environment,
        project=read_identity(_directory_of(options)),
        # The files of an environment may give it another name.
        is_name_guessed=bool(options.environment) and not (options.name or options.files()),
    )


def _directory_of(options: DeployOptions) -> Path:
    """Return the directory in which a later `decube deploy` needs no --file."""
    current = Path.cwd()
    if files := options.files():
        first = Path(os.path.normpath(current / files[0])).parent
        if find_project_directory(current) != current or not first.is_relative_to(current):
            return first
    return current


def _relative(files: Sequence[Path], directory: Path) -> tuple[str, ...]:
    """Return paths as other copies of the project find them. A pipe cannot be read again."""
    names = []
    for path in (Path(os.path.normpath(Path.cwd() / file)) for file in files):
        if path.is_fifo():
            names.append(os.devnull)
        elif path.anchor == directory.anchor:
            names.append(path.relative_to(directory, walk_up=True).as_posix())
        else:  # on another drive
            names.append(str(path))
    return tuple(names)
