"""Reads and merges kubeconfig files like client-go's `ClientConfigLoadingRules`."""

from __future__ import annotations

import os
import ssl
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from decube.kit.documents.go_base64 import decode_base64
from decube.kit.errors import Invalid, system_reason
from decube.kit.net.addresses import Address
from decube.kit.text import decode, expand_home, read_text

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

SERVICE_ACCOUNT_DIRECTORY: Final = Path("/var/run/secrets/kubernetes.io/serviceaccount")


class NoCurrentCluster(Invalid):
    """A kubeconfig selects no cluster: it does not exist, or has no current context."""


class _NoCurrentContextError(ValueError):
    """The reason of `NoCurrentCluster`, before the files are named."""


class Entry(NamedTuple):
    """A cluster, user or context, and the directory to which its file names are relative.

    The methods raise `ValueError` for a field of another type, and `OSError` for its file.
    """

    fields: Mapping[str, Any]
    directory: Path = Path()
    tries_working_directory: bool = False
    """For a file that is not in `directory`. Executors' kubeconfigs may rely on that."""

    def text(self, field: str) -> str:
        """Return a string, "" if it is absent."""
        value = self.fields.get(field)
        if isinstance(value, dict | list):
            raise ValueError(f"`{field}` has to be a string")  # noqa: TRY004 - invalid input
        return "" if value is None else str(value)

    def flag(self, field: str) -> bool:
        """Return a boolean. The string "false" must not count as true."""
        if (value := self.fields.get(field)) not in (None, True, False, "true", "false"):
            raise ValueError(f"`{field}` has to be true or false")
        return value in (True, "true")

    def file(self, field: str) -> Path:
        """Return the path that a field names."""
        return self.path(self.text(field))

    def path(self, name: str) -> Path:
        """Resolve a file name."""
        given = expand_home(Path(name))
        path = self.directory / given
        is_elsewhere = self.tries_working_directory and not path.exists() and given.exists()
        return given if is_elsewhere else path

    def pem(self, field: str) -> bytes:
        """Return the content of `FIELD-data`, or else of the file; none if both are absent."""
        if data := self.text(f"{field}-data"):
            try:
                return decode(decode_base64("".join(data.split()))).encode()
            except ValueError as error:
                raise ValueError(f"`{field}-data` is not PEM in base64: {error}") from error
        return read_text(self.file(field)).encode() if self.text(field) else b""


class Context(NamedTuple):
    """A context with the entries that it names."""

    cluster_name: str
    cluster: Entry
    user: Entry
    namespace: str


@contextmanager
def open_context(
    files: Path | str, name: str = "", *, last_entry_wins: bool = False
) -> Iterator[Context]:
    """Yield a context, by default the current one. Raises `Invalid`, also for errors in the block.

    A string is a list like `KUBECONFIG`, and the empty one means the pod's service account.
    `last_entry_wins` is for a name that one file has twice, which kubectl rejects.
    """
    is_list = isinstance(files, str) and not expand_home(Path(files)).is_file()
    title = (f"KUBECONFIG={files}" if is_list else str(files)) if files else "the service account"
    try:
        if not files:
            yield _in_cluster_context()
        else:
            paths = _existing_files(str(files)) if is_list else [expand_home(Path(files))]
            contents = [(path, _read_kubeconfig(path)) for path in paths]
            yield _find_context(contents, name, last_entry_wins=last_entry_wins)
    except _NoCurrentContextError as error:
        raise _unusable(title, str(error), NoCurrentCluster) from error
    except ssl.SSLError as error:
        raise _unusable(title, f"a certificate or key is not valid: {error}") from error
    except OSError as error:
        raise _unusable(title, f"cannot read {error.filename}: {system_reason(error)}") from error
    except (ValueError, TypeError, AttributeError) as error:
        raise _unusable(title, str(error)) from error


def parse_json_or_yaml(text: str) -> object:
    """Parse a document. DeCube's own are JSON, which saves the import of the YAML parser."""
    try:
        return msgspec.json.decode(text)
    except msgspec.DecodeError, RecursionError:
        from decube.kit.documents.yaml_reader import parse_document  # noqa: PLC0415

        return parse_document(text, repeated=[])


def _unusable(title: str, reason: str, kind: type[Invalid] = Invalid) -> Invalid:
    return kind(f"{title} cannot be used: {reason}", field="kubeconfig")


def _existing_files(paths: str) -> list[Path]:
    files = [expand_home(Path(name)) for name in paths.split(os.pathsep) if name]
    if existing := [file for file in files if os.access(file, os.F_OK)]:
        return existing
    raise NoCurrentCluster(
        f"KUBECONFIG names no file that this user can read: {paths}",
        field="kubeconfig",
        hint="unset it to use the DeCube server, or run `decube kubeconfig`",
    )


def _read_kubeconfig(file: Path) -> Mapping[str, Any]:
    try:
        document = parse_json_or_yaml(read_text(file))
    except OSError as error:
        raise Invalid(f"cannot read {file}: {system_reason(error)}", field="kubeconfig") from error
    except ValueError as error:
        raise Invalid(f"{file} is not YAML: {error}", field="kubeconfig") from error
    if document is not None and not isinstance(document, dict):
        raise Invalid(f"{file} is not a kubeconfig", field="kubeconfig")
    return document or {}


def _find_context(
    contents: Sequence[tuple[Path, Mapping[str, Any]]], name: str, *, last_entry_wins: bool
) -> Context:
    """Find a context. The first file with a current context, or an entry of some name, decides."""

    def find(kind: str, name: str) -> Entry | None:
        for file, content in contents:
            items = _items(content, kind)
            for item in reversed(items) if last_entry_wins else items:
                if Entry(item).text("name") == name:
                    if not isinstance(fields := item.get(kind) or {}, dict):
                        raise ValueError(f'its {kind} "{name}" has to be a mapping')
                    return Entry(fields, file.parent)
        return None

    current = (Entry(content).text("current-context") for _, content in contents)
    if not (name := name or next(filter(None, current), "")):
        raise _NoCurrentContextError("it has no current context: choose one")
    if (context := find("context", name)) is None:
        raise ValueError(f'it has no context "{name}"')
    if (cluster := find("cluster", cluster_name := context.text("cluster"))) is None:
        raise ValueError(f'it has no cluster "{cluster_name}"')
    # As in kubectl, a user that is not defined has no credentials.
    user = find("user", context.text("user")) or Entry({})
    return Context(cluster_name, cluster, user, context.text("namespace") or "default")


def _items(content: Mapping[str, Any], kind: str) -> list[Mapping[str, Any]]:
    items = content.get(f"{kind}s") or []
    if not isinstance(items, list) or not all(isinstance(item, dict | None) for item in items):
        raise ValueError(f"`{kind}s` has to be a list of entries with `name` and `{kind}`")
    return list(filter(None, items))


def _in_cluster_context() -> Context:
    """Like `rest.InClusterConfig`."""
    host, port = (os.environ.get(f"KUBERNETES_SERVICE_{name}") for name in ("HOST", "PORT"))
    if not host or not port:
        raise ValueError("this is not a pod: KUBERNETES_SERVICE_HOST or its port is not set")
    directory = SERVICE_ACCOUNT_DIRECTORY
    cluster = {"server": f"https://{Address(host, int(port))}", "certificate-authority": "ca.crt"}
    file = directory / "namespace"
    namespace = read_text(file).strip() if file.exists() else ""
    user = Entry({"tokenFile": "token"}, directory)
    return Context("", Entry(cluster, directory), user, namespace or "default")
