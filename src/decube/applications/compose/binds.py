"""Decides which claim keeps what services write to a bind mount. Pure.

    bind-DIRECTORY        starts empty, and never gets files of the project
    copy-of-PATH          gets the project's files at each deployment; has the mounts below it too
    source-of-DIRECTORY   likewise for a build context, whose files come from the image if it can

A claim that exists wins over what is on the user's machine, so that nothing there displaces data.
"""

from __future__ import annotations

import re
from pathlib import PurePath, PurePosixPath
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.applications.compose.files import dockerfile_of
from decube.applications.compose.mounts import mounts_of_service
from decube.applications.names import object_name
from decube.kit.text import decode
from decube.kube.unnamed_volumes import protocol

if TYPE_CHECKING:
    from decube.applications.compose.files import LocalPath
    from decube.applications.compose.inputs import Inputs
    from decube.applications.compose.project import Model, Project, Service

PLACEHOLDERS: Final = frozenset({".gitignore", ".gitkeep", ".keep"})
"""These only keep an empty directory in Git."""
_CONFIGURATION_ENDINGS: Final = (
    *(".conf", ".config", ".cfg", ".cnf", ".ini", ".toml", ".yaml", ".yml", ".properties", ".hcl"),
    *(".env", ".template", ".vcl", ".sh", ".sql", ".html", ".css", ".js", "caddyfile", "corefile"),
)
_DATA_ENDINGS: Final = (".db", ".sqlite", ".sqlite3")
_CONFIGURATION_DIRECTORIES: Final = ("/etc", "/usr/local/etc", "/usr/share")
_PRIVATE_NAMES: Final = frozenset({".ssh", "ssh", ".gnupg", ".pgpass", "acme.json"})
"""The programs that read these reject what others may read, as SSH does with its keys anywhere."""
_SSH_KEY: Final = b"BEGIN OPENSSH"
_SERVED: Final = frozenset({"media", "public", "static", "staticfiles", "storage", "uploads"})
"""Other directories in the code, such as a database's, keep volumes of their own."""
_COMMENT: Final = re.compile(r"^[ \t]*#.*\n?", re.MULTILINE)
_CONTINUATION: Final = re.compile(r"\\[ \t\r]*\n")
_NO_CODE: Final = re.compile(
    r"(.*/)?(gemfile|pipfile|go\.(mod|sum)|[^/]*\.(txt|lock|toml|json|ya?ml|ini|conf|sh))\*?"
)
"""What a Dockerfile copies to install dependencies and to set up a container."""
_HOME: Final = re.compile(r"/root|(\w:)?/(home|Users)/[^/]+")


class BindClaim(NamedTuple):
    """A claim, the path that it stands for, and a mount's path below that."""

    name: str
    origin: str
    path: str = ""
    gets_files: bool = True


def shown_path(project: Project, source: PurePath) -> str:
    """Return a path as the file most likely has it."""
    is_inside = source.is_relative_to(project.directory)
    return f"./{source.relative_to(project.directory)}" if is_inside else str(source)


def is_source_code(project: Project, service: Service, source: PurePath) -> bool:
    """Return whether a service's image is built from a path."""
    if (context := (service.model.get("build") or {}).get("context")) is None:
        return False
    is_inside = source.is_relative_to(project.directory)
    return source == PurePath(context) or (is_inside and PurePath(context).is_relative_to(source))


def image_lacks(inputs: Inputs, service: Service, source: PurePath) -> bool:
    """Return whether a service gets its source code only from a mount, as in development."""
    build = service.model["build"]
    if source in PurePath(build["context"]).parents:
        return True
    file = inputs.local_paths.get(dockerfile_of(service))
    text = build.get("dockerfile_inline", "")
    if file and file.state == "file":
        text = decode(file.files[""].content, errors="replace")
    return bool(text) and not _copies_code(text, build.get("target", ""))


def _copies_code(dockerfile: str, target: str) -> bool:
    """Return whether a stage, or one that it builds on, may have more than its dependencies."""
    has_code: dict[str, bool] = {}
    stage, number = "", -1
    for line in _CONTINUATION.sub(" ", _COMMENT.sub("", dockerfile)).lower().splitlines():
        instruction, *words = re.findall(r'[^\s",\[\]]+', line) or [""]
        paths = [word for word in words if not word.startswith("--")]
        if instruction == "from" and paths:
            number += 1
            stage = paths[-1] if len(paths) > 1 else str(number)
            # A base image can copy the code, and a variable can name any stage.
            has_code[stage] = has_code.get(paths[0], "onbuild" in paths[0] or "$" in paths[0][:1])
        elif instruction in ("copy", "add") and stage:
            others = [word.removeprefix("--from=") for word in words if word.startswith("--from=")]
            if others:
                has_code[stage] |= has_code.get(others[0], others[0].isdecimal())
            else:
                has_code[stage] |= not all(map(_NO_CODE.fullmatch, paths[:-1]))
    return has_code.get(target.lower() or stage, True)


def is_configuration(path: str) -> bool:
    """Return whether a file's name says that its author is a person, and not the service."""
    name = PurePosixPath(path).name.lower()
    is_named = name.startswith(("config.", "settings.")) and not name.endswith(_DATA_ENDINGS)
    return is_named or name.endswith(_CONFIGURATION_ENDINGS)


def is_only_configuration(local: LocalPath, source: PurePath, target: str) -> bool:
    """Return whether two pods can have a mount at a time, because it is no place for data."""
    is_usual = any(map(PurePosixPath(target).is_relative_to, _CONFIGURATION_DIRECTORIES))
    return (local.state == "file" or is_usual) and has_only_configuration(local, source)


def has_only_configuration(local: LocalPath, source: PurePath) -> bool:
    """Return whether a path has files, and all have the names of configuration."""
    paths = (path or source.name for path in local.files)
    names = [path for path in paths if PurePosixPath(path).name not in PLACEHOLDERS]
    return bool(names) and all(map(is_configuration, names))


def readable_by_all(local: LocalPath, target: str) -> LocalPath:
    """Return files with modes that let any user of a container read them."""

    def widened(path: str, mode: int, content: bytes = b"") -> int:
        is_private = not _PRIVATE_NAMES.isdisjoint(PurePosixPath(target, path).parts)
        if is_private or _SSH_KEY in content.partition(b"\n")[0]:
            return mode
        return mode | (0o555 if mode & 0o100 else 0o444)

    files = {
        path: file._replace(mode=widened(path, file.mode, file.content))
        for path, file in local.files.items()
    }
    directories = {path: widened(path, mode) for path, mode in local.directories.items()}
    return local._replace(files=files, directories=directories)


def is_stored(inputs: Inputs, claim: str) -> bool:
    """Return whether the application has a claim already."""
    return (inputs.stored_claims or {}).get(claim) == inputs.project.name


def claim_name_of(prefix: str, project: Project, source: PurePath) -> str:
    """Return a name that is the same in each checkout of a project."""
    if source == project.directory:
        return f"{prefix}-of-project"
    is_inside = source.is_relative_to(project.directory)
    path = source.relative_to(project.directory) if is_inside else f"outside-{source.name}"
    return object_name(f"{prefix}-of-{path}")


def stored_plain_claim(inputs: Inputs, source: PurePath) -> BindClaim | None:
    """Return the claim of a directory that has become a volume while it had no files."""
    claim = _plain_claim(inputs.project, source)
    is_written = any(
        mount["type"] == "bind" and PurePath(mount["source"]) == source
        for service in inputs.project.services
        for mount in mounts_of_service(inputs.project, service)
        if not mount.get("read_only")
    )
    if not is_written:
        return None
    name = claim.name if is_stored(inputs, claim.name) else _claim_of_other_checkout(inputs, source)
    return claim._replace(name=name) if name else None


def _claim_of_other_checkout(inputs: Inputs, source: PurePath) -> str:
    """Return the claim that `../data` or `~/data` got where it was another absolute path, or ""."""
    project = inputs.project
    if source.is_relative_to(project.directory):
        return ""
    tops = (top for top in source.parents[:-1] if _is_base_of_paths(project, top))
    if (top := next(tops, None)) is None:
        return ""
    pattern = re.compile(f"bind-.+-{object_name(str(source.relative_to(top)))}")
    taken = {_plain_claim(project, path).name for path in _written_by_source(project)}
    names = [
        name
        for name in inputs.stored_claims or {}
        if pattern.fullmatch(name) and is_stored(inputs, name) and name not in taken
    ]
    return names[0] if len(names) == 1 else ""


def _is_base_of_paths(project: Project, directory: PurePath) -> bool:
    return directory in project.directory.parents or bool(_HOME.fullmatch(directory.as_posix()))


def find_claim(inputs: Inputs, source: PurePath, local: LocalPath) -> BindClaim | None:
    """Return the claim of a path, or None if no service may write to any part of it."""
    project, written = inputs.project, _written_by_source(inputs.project)

    def is_below_project(path: PurePath) -> bool:
        return project.directory in path.parents

    def copy_of(top: PurePath) -> BindClaim:
        name, path = claim_name_of("copy", project, top), source.relative_to(top).parts
        return BindClaim(name, shown_path(project, top), "/".join(path))

    outer = [
        path
        for path in source.parents
        if is_below_project(path) and not stored_plain_claim(inputs, path)
    ]
    inner = [
        path
        for path in written
        if source in path.parents and is_below_project(source)
        if not stored_plain_claim(inputs, path)
    ]
    if not any(written.get(path) for path in (source, *outer, *inner)):
        return None
    for claim in map(copy_of, (source, *outer)):
        if is_stored(inputs, claim.name):
            return claim
    if mounted := [path for path in outer if path in written]:
        return copy_of(mounted[-1])
    if inner or local.files.keys() - PLACEHOLDERS or local.directories.keys() - {""}:
        return copy_of(source)
    return _plain_claim(project, source)


def find_claim_of_code(
    inputs: Inputs, service: Service, source: PurePath, local: LocalPath
) -> BindClaim | None:
    """Return the claim of another service's code, if a path is that or a public part of it.

    So nginx with `./media` serves what a service with `.:/app` has written there.
    """
    project = inputs.project
    if local.state not in ("directory", "missing", "too large"):
        return None
    if (own := find_claim(inputs, source, local)) and is_stored(inputs, own.name):
        return None
    for owner in project.services:
        mounts = [mount for mount in mounts_of_service(project, owner) if mount["type"] == "bind"]
        # The innermost mount decides where the owner's writes go.
        around = [mount for mount in mounts if source.is_relative_to(mount["source"])]
        mount = max(around, key=lambda mount: len(mount["source"]), default=None)
        if mount is None or not _is_code_in_a_claim(project, owner, mount):
            continue
        top = PurePath(mount["source"])
        parts = source.relative_to(top).parts
        # Only the owner's image can bring that many files, so its pod must start first.
        is_filled = not parts and owner.key in (service.model.get("depends_on") or ())
        if (local.state != "too large" or is_filled) and (not parts or _SERVED & set(parts)):
            name = claim_name_of("source", project, top)
            return BindClaim(name, shown_path(project, top), "/".join(parts))
    return None


def _is_code_in_a_claim(project: Project, service: Service, mount: Model) -> bool:
    is_scratch = protocol.normalized(mount["target"]) in protocol.scratch_paths(service.annotations)
    is_kept = not mount.get("read_only") and not is_scratch
    return is_kept and is_source_code(project, service, PurePath(mount["source"]))


def find_outer_mount(inputs: Inputs, source: PurePath) -> PurePath | None:
    """Return a missing directory above a path, through which another service would not see it."""
    project = inputs.project
    if source.is_relative_to(project.directory):
        return None
    for service in project.services:
        paths = [m["source"] for m in mounts_of_service(project, service) if m["type"] == "bind"]
        # A service that mounts the path itself too finds the files there.
        for path in paths if source not in map(PurePath, paths) else ():
            if PurePath(path) in source.parents and inputs.local_paths[path].state == "missing":
                return PurePath(path)
    return None


def _plain_claim(project: Project, source: PurePath) -> BindClaim:
    shown = shown_path(project, source)
    return BindClaim(object_name(f"bind-{shown}"), shown, gets_files=False)


def _written_by_source(project: Project) -> dict[PurePath, bool]:
    """Return the sources of all bind mounts but source code, each with whether one may write."""
    written: dict[PurePath, bool] = {}
    for service in project.services:
        for mount in mounts_of_service(project, service):
            source = PurePath(mount.get("source") or "")
            if mount["type"] == "bind" and not is_source_code(project, service, source):
                written[source] = written.get(source, False) or not mount.get("read_only")
    return written
