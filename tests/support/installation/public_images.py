"""Stand-ins for the public images of PostgreSQL, Redis and nginx, made of Debian's programs.

They have the volumes, users, signals and variables of the originals.
"""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING, Final

from tests.support.installation.shop import copy_program, write_postgres_root
from tests.support.nodes.images import Image
from tests.support.tools import require

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

_DATA: Final = "/var/lib/postgresql/data"
_START_POSTGRES: Final = f"""set -e
if [ "$(id -u)" = 0 ]; then
  chown 70:70 {_DATA}; chmod 700 {_DATA}; chmod 1777 /tmp
  exec /usr/bin/setpriv --reuid 70 --regid 70 --clear-groups sh "$0"
fi
if [ ! -s {_DATA}/PG_VERSION ]; then
  echo "${{POSTGRES_PASSWORD:?}}" > /tmp/password
  initdb -D {_DATA} --auth password --pwfile /tmp/password --no-sync --wal-segsize 1
  echo 'host all all all password' >> {_DATA}/pg_hba.conf
fi
exec postgres -D {_DATA} -h '*' -k ''
"""
_NGINX_FILES: Final = {
    "etc/passwd": "root:x:0:0::/:/bin/sh\nnginx:x:101:101::/:/bin/sh\n",
    "etc/group": "root:x:0:\nnginx:x:101:\n",
    "etc/nginx/nginx.conf": "user nginx; error_log stderr; pid /tmp/pid; events {}\n"
    "http { access_log off; include /etc/nginx/conf.d/*.conf; }\n",
    "etc/nginx/conf.d/default.conf": "server { listen 80; }\n",
    "var/lib/nginx/.keep": "",
}


def write_public_images(directory: Path, scratch: Path) -> None:
    """Write archives of `postgres:15`, `redis:7` and `nginx:1` for a node's image directory."""
    directory.mkdir(parents=True, exist_ok=True)
    for name, build in (("postgres:15", _postgres), ("redis:7", _redis), ("nginx:1", _nginx)):
        short_name = name.partition(":")[0]
        archive = build(scratch / short_name).archive(f"docker.io/library/{name}")
        (directory / f"{short_name}.tar").write_bytes(archive)


def write_base_context(context: Path) -> None:
    """Write the build context of an image with `psql` and `redis-cli`, an application's base."""
    programs, root = require("PostgreSQL").parent, context / "root"
    Image().unpack(root)
    copy_program(programs / "psql", root)
    _copy_unpacked("usr/bin/redis-cli", root)
    steps = f"FROM scratch\nCOPY root /\nENV PATH=/bin:/usr/bin:{programs}\n"
    (context / "Dockerfile").write_text(steps)


def _postgres(root: Path) -> Image:
    programs = write_postgres_root(root)
    copy_program(require("setpriv"), root)
    settings = {
        "Cmd": ["sh", "/start"],
        "Env": [f"PATH=/bin:{programs}"],
        "Volumes": {_DATA: {}},
        "StopSignal": "SIGINT",
    }
    return _image(root, settings, {"start": _START_POSTGRES})


def _redis(root: Path) -> Image:
    for program in ("usr/bin/redis-server", "usr/bin/redis-cli"):
        _copy_unpacked(program, root)
    settings = {
        "Cmd": ["redis-server", "--protected-mode", "no"],
        "Env": ["PATH=/bin:/usr/bin"],
        "Volumes": {"/data": {}},
        "WorkingDir": "/data",
    }
    return _image(root, settings)


def _nginx(root: Path) -> Image:
    _copy_unpacked("usr/sbin/nginx", root)
    settings = {"Cmd": ["/usr/sbin/nginx", "-g", "daemon off;"], "StopSignal": "SIGQUIT"}
    return _image(root, settings, _NGINX_FILES)


def _copy_unpacked(program: str, root: Path) -> None:
    """Add a program of packages that are not installed, with their libraries and the machine's."""
    packages = require("nginx and Redis")
    copy_program(packages / program, root)
    (root / program).parent.mkdir(parents=True, exist_ok=True)
    (root / packages.relative_to("/") / program).rename(root / program)
    for libraries in packages.glob("usr/lib/*-linux-gnu"):
        shutil.copytree(libraries, root / libraries.relative_to(packages), dirs_exist_ok=True)
        for library in libraries.iterdir():
            copy_program(library, root)


def _image(root: Path, settings: Mapping[str, object], texts: Mapping[str, str] = {}) -> Image:
    paths = (path for path in root.rglob("*") if path.is_file(follow_symlinks=False))
    files = {str(path.relative_to(root)): path.read_bytes() for path in paths}
    files |= {name: text.encode() for name, text in texts.items()}
    return Image(settings=dict(settings), files=files)
