"""Locates this machine's manager, and calls its API over the Unix socket in its directory."""

import contextlib
import json
import os
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

from decube.cli.cluster.file import FILE_DEFAULT, read_config_file
from decube.client.responses import decode_response, error_from_response
from decube.config.cluster_paths import MANAGER_DIRECTORY, MANAGER_SOCKET, SERVER_MANAGER_DIRECTORY
from decube.kit.errors import DecubeError, Denied, Invalid, Unavailable, system_reason
from decube.kit.http.connections import BlockingConnection, BlockingResponse
from decube.kit.http.messages import MalformedMessage
from decube.kit.text import expand_home

_READ_S_MAX: Final = 60.0
# A change can begin with a backup.
CHANGE_S_MAX: Final = 3600.0
_SYSTEM_FILE: Final = Path("/etc/decube/cluster.yaml")
_FAILED_HINT: Final = "read its log; `decube cluster status` on another machine shows the cluster"


def find_manager(config: str, data_dir: Path | None) -> ManagerClient:
    """Return a client for the manager of a configuration file, a data directory, or the default.

    Raises `Unavailable` if none runs, and `Invalid` for a file that cannot be read.
    """
    directories = list(dict.fromkeys(_candidate_data_directories(config, data_dir)))
    forbidden: list[Path] = []
    for directory in directories:
        for name in (MANAGER_DIRECTORY, SERVER_MANAGER_DIRECTORY):
            socket = directory / name / MANAGER_SOCKET
            try:
                if stat.S_ISSOCK(socket.stat().st_mode):
                    return ManagerClient(socket)
            except PermissionError:
                forbidden.append(directory)
            except OSError:  # an impossible name
                continue
    if forbidden:
        raise _permission_denied_error(forbidden[0])
    raise _manager_not_running_error(" or ".join(map(str, directories)))


def _candidate_data_directories(config: str, data_dir: Path | None) -> Iterator[Path]:
    if data_dir is not None:
        yield data_dir
        return
    if config:
        yield _read_data_dir_setting(config)
        return
    for path in (Path(FILE_DEFAULT), _SYSTEM_FILE):
        if path.exists():
            yield _read_data_dir_setting(str(path))
    yield Path("data")
    from decube.config.data_path import choose_path

    yield choose_path(os.environ.get("DECUBE_NODE_DATA_DIR", ""), os.environ)


def _read_data_dir_setting(config: str) -> Path:
    """Return the data directory in a file for `decube cluster run` or for `decube up`."""
    from decube.etcd_clusters.configuration.file import read_cluster_file

    text, name = read_config_file(config)
    try:
        return expand_home(Path(read_cluster_file(text, name).data_dir))
    except Invalid as error:
        from decube.config.data_path import choose_path
        from decube.config.load import load

        try:
            settings = load(file=Path(name), environment=os.environ).settings
        except DecubeError:
            raise error from None
        return choose_path(settings.node.data_dir, os.environ)


def _manager_not_running_error(directories: str) -> Unavailable:
    return Unavailable(
        f"no manager runs on {directories}",
        hint="`decube cluster run -c FILE` starts it; -c FILE or --data-dir DIR selects another; "
        "`decube cluster` is only about etcd: see `decube status` and `decube nodes list`",
    )


def _permission_denied_error(directory: Path) -> Denied:
    return Denied(
        f"the data directory {directory} belongs to another user",
        hint="run this command as that user, or with sudo",
    )


class ManagerClient:
    """A client of a manager's HTTP API on its Unix socket, with one connection per call."""

    def __init__(self, path: Path, timeout_s: float | None = None) -> None:
        self._path = path
        self._timeout_s = timeout_s

    @property
    def is_of_server(self) -> bool:
        """Whether the manager is a part of `decube up`, so that its etcd has DeCube's data."""
        return self._path.parent.match(SERVER_MANAGER_DIRECTORY)

    def with_timeout(self, timeout_s: float) -> ManagerClient:
        """Return a copy of this client with another timeout."""
        return ManagerClient(self._path, timeout_s)

    def call(self, method: str, path: str, body: object = None) -> Any:  # noqa: ANN401 - any JSON
        """Send a request and return the decoded JSON response. Raises `DecubeError`."""
        with self._send_request(method, path, body) as response:
            return decode_response(response.read(), response.status)

    def lines(self, path: str, body: object) -> Iterator[Any]:
        """POST a request, and yield the JSON lines that it streams back. Raises `DecubeError`."""
        with self._send_request("POST", path, body) as response:
            for line in response.lines():
                yield decode_response(line, response.status)

    @contextlib.contextmanager
    def _send_request(self, method: str, path: str, body: object) -> Iterator[BlockingResponse]:
        directory = self._path.parent.parent
        default_s = _READ_S_MAX if method == "GET" else CHANGE_S_MAX
        connection = BlockingConnection(self._path, timeout_s=self._timeout_s or default_s)
        try:
            content = b"" if body is None else json.dumps(body).encode()
            response = connection.request(method, path, content)
            if not response.is_success:
                raise error_from_response(response.status, response.read())
            yield response
        except TimeoutError as error:
            raise Unavailable(
                f"the manager on {directory} does not respond", hint=_FAILED_HINT
            ) from error
        except PermissionError as error:
            raise _permission_denied_error(directory) from error
        except (EOFError, MalformedMessage) as error:
            raise Unavailable(
                f"the manager on {directory} stopped during the call", hint=_FAILED_HINT
            ) from error
        except OSError as error:
            raise _manager_not_running_error(f"{directory} ({system_reason(error)})") from error
        finally:
            connection.close()
