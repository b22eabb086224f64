"""Finds the manager of this machine, and talks to it through the socket in its directory."""

import contextlib
import http.client
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

from decube.cli.cluster.file import FILE_DEFAULT, read_text_of
from decube.client.responses import decode_response, error_from_response
from decube.kit.errors import DecubeError, Denied, Invalid, Unavailable, system_reason
from decube.kit.http.connections import new_connection

ANSWER_S_MAX: Final = 60.0
# A change can begin with a backup.
CHANGE_S_MAX: Final = 3600.0
# In the data directory of `decube cluster run`, and of `decube up` with the backend `cluster`.
_SOCKETS: Final = ("manager/manager.sock", "cluster/manager/manager.sock")
_SYSTEM_FILE: Final = Path("/etc/decube/cluster.yaml")
_OK_BELOW: Final = 300


def find_manager(config: str, data_dir: Path | None) -> "ManagerClient":
    """Return a client for the manager of a file or directory, or in the usual places.

    Raises `Unavailable` if none runs, and `Invalid` for a file that cannot be read.
    """
    places = list(dict.fromkeys(_places(config, data_dir)))
    closed: list[Path] = []
    for place in places:
        for name in _SOCKETS:
            try:
                if (place / name).is_socket():
                    return ManagerClient(place / name)
            except PermissionError:
                closed.append(place)
    if closed:
        raise _of_another_user(closed[0])
    raise _absent(" or ".join(map(str, places)))


def _places(config: str, data_dir: Path | None) -> Iterator[Path]:
    if data_dir is not None:
        yield data_dir
        return
    if config:
        yield _data_dir_of(config)
        return
    for path in (Path(FILE_DEFAULT), _SYSTEM_FILE):
        if path.exists():
            yield _data_dir_of(str(path))
    yield Path("data")
    from decube.daemon import data_directory

    yield data_directory.choose(os.environ.get("DECUBE_NODE_DATA_DIR", ""), os.environ)


def _data_dir_of(config: str) -> Path:
    """Return the data directory in a file for `decube cluster run` or for `decube up`."""
    from decube.parts.etcd_clusters.configuration.file import read_cluster_file

    text, name = read_text_of(config)
    try:
        return Path(read_cluster_file(text, name).data_dir).expanduser()
    except Invalid as error:
        from decube.config.load import load
        from decube.daemon import data_directory

        try:
            settings = load(file=Path(config), environment=os.environ).settings
        except DecubeError:
            raise error from None
        return data_directory.choose(settings.node.data_dir, os.environ)


def _absent(places: str) -> Unavailable:
    return Unavailable(
        f"no manager runs on {places}",
        hint="`decube cluster run -c FILE` starts it; -c FILE or --data-dir DIR selects another",
    )


def _of_another_user(place: Path) -> Denied:
    return Denied(
        f"the data directory {place} belongs to another user",
        hint="run this command as that user, or with sudo",
    )


class ManagerClient:
    """Calls one manager. Each call has its own connection."""

    def __init__(self, path: Path, timeout_s: float | None = None) -> None:
        self._path = path
        self._timeout_s = timeout_s

    def within(self, timeout_s: float) -> "ManagerClient":
        """Return a client that waits only for this time."""
        return ManagerClient(self._path, timeout_s)

    def call(self, method: str, path: str, body: object = None) -> Any:  # noqa: ANN401 - any JSON
        """Make a request and return the answer. Raises the error in it."""
        with self._answer(method, path, body) as answer:
            return decode_response(answer.read(), answer.status)

    def lines(self, path: str, body: object) -> Iterator[Any]:
        """Start a long operation and yield what it reports. Raises the error that ends it."""
        with self._answer("POST", path, body) as answer:
            for line in answer:
                yield decode_response(line, answer.status)

    @contextlib.contextmanager
    def _answer(self, method: str, path: str, body: object) -> Iterator[http.client.HTTPResponse]:
        import json

        place = self._path.parent.parent
        usual_s = ANSWER_S_MAX if method == "GET" else CHANGE_S_MAX
        connection = new_connection(self._path, timeout_s=self._timeout_s or usual_s)
        try:
            content = None if body is None else json.dumps(body)
            connection.request(method, path, body=content)
            answer = connection.getresponse()
            if answer.status >= _OK_BELOW:
                raise error_from_response(answer.status, answer.read())
            yield answer
        except TimeoutError as error:
            raise Unavailable(f"the manager on {place} does not answer") from error
        except PermissionError as error:
            raise _of_another_user(place) from error
        except http.client.HTTPException as error:
            raise Unavailable(f"the manager on {place} stopped during the call") from error
        except OSError as error:
            raise _absent(f"{place} ({system_reason(error)})") from error
        finally:
            connection.close()
