"""Builds the image of the demo from files that every machine with DeCube has.

It contains this Python with the few modules that the application imports, a shell with some tools
for `exec`, and their libraries. All keep their paths, so they find each other as on the machine.
"""

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from decube.cri.image_import import image_archive, tar_archive
from decube.kit.architecture import cpu_architecture
from decube.kit.errors import Unavailable

_IMPORTS: Final = "import os, signal, socket, socketserver, sys"
_APPLICATION: Final = f'''\
"""Responds to each HTTP request with a greeting and the name of its pod."""
{_IMPORTS}


class Greeter(socketserver.StreamRequestHandler):
    timeout = 10

    def handle(self):
        if not (request := self.rfile.readline(8192).decode("latin-1").strip()):
            return  # the readiness probe
        while self.rfile.readline(8192).strip():
            pass
        print(self.client_address[0], request, flush=True)
        body = f"{{greeting}} from {{socket.gethostname()}}\\n".encode()
        head = b"HTTP/1.0 200 OK\\r\\nContent-Type: text/plain; charset=utf-8\\r\\n\\r\\n"
        self.wfile.write(head + body)


if not (greeting := os.environ.get("GREETING")):
    sys.exit("error: the variable GREETING is not set")
signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
socketserver.ThreadingTCPServer.allow_reuse_address = True
with socketserver.ThreadingTCPServer(("", 8080), Greeter) as server:
    print("listening on port 8080", flush=True)
    server.serve_forever()
'''
_APPLICATION_FILE: Final = "/hello.py"
_LIST_MODULES: Final = f"""\
{_IMPORTS}, encodings.latin_1
for module in list(sys.modules.values()):
    print(getattr(module, "__file__", None) or "")
"""
_TOOLS: Final = ("sh", "cat", "env", "hostname", "ls", "sleep", "true", "false")
_PYTHON_OPTIONS: Final = ("-I", "-S", "-B", "-Xutf8")
_LOADER_CACHE: Final = "/etc/ld.so.cache"


def build_demo_image(name: str) -> bytes:
    """Return the image as an OCI archive. Raises `Unavailable`."""
    python = os.path.realpath(sys.executable)
    modules = _output_of(python, *_PYTHON_OPTIONS, "-c", _LIST_MODULES).splitlines()
    tools = {
        f"/bin/{tool}": path for tool in _TOOLS if (path := shutil.which(tool, path=os.defpath))
    }
    programs = [python, *tools.values(), *(file for file in modules if file.endswith(".so"))]
    copied = (python, *modules, *_find_libraries(programs), _LOADER_CACHE)
    sources = {os.path.normpath(path): path for path in copied if Path(path).is_file()} | tools
    files = {target.lstrip("/"): Path(source).read_bytes() for target, source in sources.items()}
    files[_APPLICATION_FILE.lstrip("/")] = _APPLICATION.encode()
    # Python finds its compiled modules by this directory, and warns if it does not exist.
    files[f"{_extension_directory(python)}/.keep".lstrip("/")] = b""
    command = (python, *_PYTHON_OPTIONS, _APPLICATION_FILE)
    return image_archive(name, tar_archive(files), cpu_architecture(), command)


def _extension_directory(python: str) -> str:
    return _output_of(python, *_PYTHON_OPTIONS, "-c", "import sys; print(sys.path[-1], end='')")


def _find_libraries(programs: Iterable[str]) -> list[str]:
    """Return the shared libraries of programs, with the dynamic loader."""
    return re.findall(
        r"^\s+(?:\S+ => )?(/.*) \(0x\w+\)$", _output_of("ldd", *programs), re.MULTILINE
    )


def _output_of(*command: str) -> str:
    """Return the output, whatever the exit code: `ldd` fails if one program is static."""
    try:
        return subprocess.run(  # noqa: S603 - programs of this machine
            command, capture_output=True, text=True, check=False, env={"PATH": os.defpath}
        ).stdout
    except OSError as error:
        raise Unavailable(
            f"cannot build the image of the demo: {command[0]} does not run",
            hint="with --simulated, the demo needs no image",
        ) from error
