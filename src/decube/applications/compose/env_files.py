"""Reads and writes files of variables. The loader parses them, so they mean what Docker reads."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.applications.compose.loader_process import load_model
from decube.applications.compose.outline import FILE_BYTES_MAX, EnvFile, uses_in
from decube.applications.compose.project import Findings
from decube.kit.errors import Invalid, system_reason
from decube.kit.presence import file_exists
from decube.kit.text import encoding_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence


_GIT_TIMEOUT_S: Final = 20
_LONE_CR: Final = re.compile(rb"\r(?!\r*\n)")
_COMMENT: Final = re.compile(rb"""^\s*#.*|\s#[^"']*$""")
_BARE_NAME: Final = re.compile(r"^[ \t]*(\w+)[ \t\r]*$", re.MULTILINE)
_UNSET: Final = re.compile(r'The "(\w+)" variable is not set')
_FOR_THE_LOADER: Final = (
    "PATH",
    "HOME",
    "DOCKER_CONFIG",
    "USERPROFILE",
    "SYSTEMROOT",
    "PROGRAMFILES",
)
_ESCAPES: Final = str.maketrans({"\\": "\\\\", '"': '\\"', "$": "$$", "\n": "\\n", "\r": "\\r"})


def read_env_files(
    lists: Iterable[Sequence[EnvFile]],
    environment: Mapping[str, str],
    findings: Findings,
    values: Mapping[str, str] | None = None,
) -> dict[str, dict[str, str]]:
    """Return the variables of each file that exists, by its name. Raises `DecubeError`.

    A file can refer to `environment`, to `values`, and to the files before it in its list.
    """
    chains: dict[str, list[EnvFile]] = {}
    for files in lists:
        existing = [file for file in files if file_exists(file.path)]
        for index, file in enumerate(existing):
            chains.setdefault(file.name, existing[: index + 1])
    if not chains:
        return {}
    services = {}
    for index, chain in enumerate(chains.values()):
        _check_form(chain[-1].path)
        # Alone, a file shows which names are its own.
        services[f"alone{index}"] = {"image": "x", "env_file": [_entry(chain[-1])]}
        services[f"chain{index}"] = {"image": "x", "env_file": list(map(_entry, chain))}
    with tempfile.TemporaryDirectory(prefix="decube-variables-") as name:
        directory = Path(name)
        (directory / "compose.yaml").write_text(json.dumps({"services": services}), "utf-8")
        write_env_file(directory / ".env", values or {})
        options = ["--file=compose.yaml", "--project-name=variables"]
        loaded = load_model(options, directory, environment, findings)["services"]
    return {
        name: {
            key: loaded[f"chain{index}"]["environment"][key]
            for key in loaded[f"alone{index}"].get("environment") or ()
        }
        for index, name in enumerate(chains)
    }


def parse_variables(name: str, text: str) -> dict[str, str]:
    """Return the variables in the text of a file, except Compose's settings. Raises `Invalid`.

    No value comes from the shell. A reference to another variable must be to one of the file, since
    a `$` in a password would otherwise silently cut it off.
    """
    environment = {key: os.environ[key] for key in _FOR_THE_LOADER if key in os.environ}
    with tempfile.TemporaryDirectory(prefix="decube-variables-") as directory:
        file = EnvFile(name, Path(directory, "file"))
        file.path.write_text(text, encoding="utf-8", newline="")
        try:
            values = read_env_files([[file]], environment, findings := Findings())[name]
        except Invalid as error:
            message = error.message.replace("cannot load the Compose file: ", "")
            raise Invalid(message.replace(str(file.path), name), field="file") from error
    for warning in findings.warnings:
        if unset := _UNSET.search(warning):
            line = re.split(rf"\$\{{?{unset[1]}", text)[0].count("\n") + 1
            raise Invalid(
                f"{name}:{line}: a $ refers to a variable that the file does not set",
                hint="write a value with a $ in single quotes",
            )
    if not (values := {key: v for key, v in values.items() if not key.startswith("COMPOSE_")}):
        raise Invalid(f"{name} has no line NAME=VALUE", field="file")
    return values


def names_used_in(path: Path) -> set[str]:
    """Return the variables to which a file may refer. Raises `Invalid`."""
    text = _check_form(path).decode(errors="replace") if file_exists(path) else ""
    return {name for name, _ in uses_in(text)} | set(_BARE_NAME.findall(text))


def write_env_file(path: Path, values: Mapping[str, str]) -> None:
    """Write a file from which the loader reads exactly these values."""
    lines = (f'{name}="{value.translate(_ESCAPES)}"\n' for name, value in values.items())
    path.write_text("".join(lines), encoding="utf-8", errors="surrogateescape", newline="")


def is_committed(path: Path) -> bool:
    """Return whether Git has a file as it is, so that the whole team has the same one."""
    if not (git := shutil.which("git")):
        return False
    checks = (["ls-files", "--error-unmatch"], ["diff", "--quiet", "--no-ext-diff", "HEAD"])
    try:
        for words in checks:
            subprocess.run(  # noqa: S603 - Git, without a shell
                [git, "--literal-pathspecs", *words, "--", path.resolve().name],
                cwd=path.resolve().parent,
                env=os.environ | {"GIT_OPTIONAL_LOCKS": "0"},
                stdin=subprocess.DEVNULL,
                capture_output=True,
                timeout=_GIT_TIMEOUT_S,
                check=True,
            )
    except OSError, subprocess.SubprocessError:
        return False
    return True


def _entry(file: EnvFile) -> object:
    path = str(file.path).replace("$", "$$")
    return {"path": path, "format": file.format} if file.format else path


def _check_form(path: Path) -> bytes:
    """Return a file, unless the loader would misread it, or reject it without naming the cause."""
    try:
        with path.open("rb") as stream:
            content = stream.read(FILE_BYTES_MAX + 1)
    except OSError as error:
        raise Invalid(f"cannot read {path}: {system_reason(error)}") from error
    if len(content) > FILE_BYTES_MAX:
        raise Invalid(f"{path} has more than {FILE_BYTES_MAX >> 20} MiB")
    if not (encoding := encoding_of(content)).startswith("utf-8"):
        raise Invalid(f"{path} is in {encoding.upper()}: save it as UTF-8")
    if _LONE_CR.search(content):
        raise Invalid(f"the lines of {path} end with CR alone: save it with LF")
    for number, line in enumerate(content.splitlines(), 1):
        try:
            _COMMENT.sub(b"", line).decode()
        except UnicodeDecodeError:  # The loader would put another character into a password.
            raise Invalid(f"line {number} of {path} is not in UTF-8: save it as UTF-8") from None
    return content
