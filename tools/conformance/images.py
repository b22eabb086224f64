"""Stand-ins for the images of Kubernetes' e2e specs, so that a lab needs no registry.

They have the names of `test/utils/image/manifest.go` and follow the Dockerfiles of `test/images`.
Their programs are built from Kubernetes' source, or taken from Debian's packages, not Alpine's.
"""

from __future__ import annotations

import re
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING, Final

from tools.conformance import image_store
from tools.conformance.image_store import Directory, File, ImageStore, Link, shared_libraries
from tools.dist.layers import BuildError, ensure_layer, run
from tools.servers import PEERS, ROOT

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from tools.conformance.image_store import Descriptor, Entries

MODULE: Final = ROOT / "tools" / "peers" / "kubernetes_specs"
ADDED_IMAGES: Final = (ROOT / "target" / "conformance" / "images").resolve()
"""The store of `add_program_image`, which all labs serve."""

_PACKAGES: Final = (
    *("bind9-dnsutils", "bind9-host", "busybox", "conntrack", "curl", "iperf", "iproute2"),
    *("netcat-openbsd", "nginx", "socat", "stress"),
)
_TOOLS: Final = (
    *("bash", "curl", "dig", "findmnt", "getent", "host", "ip", "ipcmk", "ipcs", "iperf"),
    *("nc.openbsd", "nsenter", "nslookup", "printenv", "socat", "ss"),
)
_COREDNS: Final = ROOT / "tools" / "peers" / "programs" / "bin" / "coredns"
"""Of `make programs`. Only specs outside of Conformance run it."""
_HOST_PATH_MANIFEST: Final = "storage-csi/hostpath/hostpath/csi-hostpath-plugin.yaml"
_USERS: Final = b"root:x:0:0::/root:/bin/sh\nnobody:x:65534:65534::/:/bin/false\n"
_GROUPS: Final = b"root:x:0:\nnogroup:x:65534:\n"
_AGNHOST_USER: Final = b"user-defined-in-image:x:1000:1000::/home:/bin/sh\n"
_AGNHOST_GROUPS: Final = (
    b"user-defined-in-image:x:1000:\ngroup-defined-in-image:x:50000:user-defined-in-image\n"
)
# The spec of image volumes looks for the name of the original's distribution in this file.
_OS_RELEASE: Final = b'PRETTY_NAME="Debian packages that stand in for Alpine Linux"\n'
_NGINX_CONFIG: Final = b"""user nobody nogroup; pid /run/nginx.pid; error_log stderr; events {}
http { access_log /dev/stdout; server { listen 80; root /usr/share/nginx/html; } }
"""
# The wget of Debian's busybox crashes with a timeout option.
_WGET: Final = b"""#!/bin/sh
for word; do
  shift
  case $last/$word in -T/*|*/-T*|--timeout/*|*/--timeout*) ;; *) set -- "$@" "$word";; esac
  last=$word
done
exec timeout 30 busybox wget "$@"
"""
# Its shell drops variables with names such as `data-1`, and bash has other error messages.
_SH: Final = b"""#!/usr/bin/bash
[ "$*" = "-c env" ] && exec env
exec -a /bin/sh /bin/busybox "$@"
"""


def ensure_e2e_images() -> Path:
    """Return the directory of a store with the images of the specs."""
    inputs: list[Path | str] = [Path(__file__), Path(image_store.__file__), MODULE / "go.mod"]
    inputs.append(str(_COREDNS.exists()))
    return ensure_layer("e2e-images", inputs, lambda store: _E2EImages(store).build()).resolve()


def add_program_image(
    name: str, files: Mapping[str, Path], config: Mapping[str, object], top: Entries | None = None
) -> None:
    """Make an image of busybox and some files, with their libraries, available to all labs.

    `files` maps paths in the image to files or directories of this machine. `top` is a last layer.
    """
    entries: Entries = {}
    for target, source in files.items():
        for file in filter(Path.is_file, (source, *source.rglob("*"))):
            entries[str(Path(target.lstrip("/"), file.relative_to(source)))] = File(file)
            if file.stat().st_mode & 0o111:
                entries |= shared_libraries(file)
    store = ImageStore(ADDED_IMAGES)
    layers = [store.add_layer(layer) for layer in (_busybox(), entries, top) if layer]
    store.add_image(name, layers, config)


class _E2EImages:
    """Builds the images. They share layers, so that a node unpacks each program once."""

    def __init__(self, directory: Path) -> None:
        self._store = ImageStore(directory)
        location = run("go", "list", "-m", "-f", "{{.Dir}}", "k8s.io/kubernetes", cwd=MODULE)
        self._source = Path(location.strip())
        self._names = _image_names((self._source / "test/utils/image/manifest.go").read_text())

    def build(self) -> None:
        layer, add = self._store.add_layer, self._add
        shell = [layer(_busybox())]
        links = {f"bin/{name}": Link(f"/usr/bin/{name}") for name in ("bash", "ip", "nc")}
        tools = [*shell, layer(_debian_programs(*_TOOLS) | links)]
        coredns = [layer({"coredns": File(_COREDNS)})] if _COREDNS.exists() else []
        self._add_agnhosts([*tools, *coredns], self._add_pause())
        nginx = [*tools, layer(_nginx())]
        for key in ("Nginx", "NginxNew"):
            add(key, nginx, Cmd=["nginx", "-g", "daemon off;"], StopSignal="SIGQUIT")
        sh = layer(_debian_programs("bash") | {"bin/sh": File(_SH)})
        add("BusyBox", [*shell, sh], Cmd=["sh"])
        gnu_dd = layer(_debian_programs("dd"))  # Specs of block volumes need its `oflag=nocache`.
        add("GlibcDnsTesting", [*tools, *coredns, gnu_dd], Cmd=["bash"])
        add("IpcUtils", tools, Cmd=["sh"])
        add("NonRoot", shell, Cmd=["sh"], User="1234")
        add("DistrolessIptables", [*tools, layer(_debian_programs("conntrack"))], Cmd=["sh"])
        setuid = layer({"usr/local/bin/nnp": File(PEERS / "nonewprivs", 0o6755)})
        add("Nonewprivs", [*shell, setuid], Cmd=["nnp"])
        add("Etcd", [*shell, layer(_built("server", "usr/local/bin/etcd"))], Cmd=["etcd"])
        consumer = _built("resource-consumer", "consumer") | _debian_programs("stress")
        consumer |= _built("consume-cpu", "consume-cpu/consume-cpu")
        add("ResourceConsumer", [*shell, layer(consumer)], Entrypoint=["/consumer"])
        for key, name in (
            ("APIServer", "sample-apiserver"),
            ("RegressionIssue74839", "regression-issue-74839"),
        ):
            add(key, [*shell, layer(_built(name, name))], Entrypoint=[f"/{name}"])
        self._add_device_drivers(shell)

    def _add_device_drivers(self, shell: Sequence[Descriptor]) -> None:
        """Add the images that manifests name, with other tags than `manifest.go`."""
        manifests = self._source / "test/e2e/testing-manifests"
        for manifest, program, target in (
            ("sample-device-plugin/sample-device-plugin.yaml", "sample-device-plugin", "plugin"),
            (_HOST_PATH_MANIFEST, "socket-proxy", "hostpathplugin"),
        ):
            name = re.findall(rf"image: (\S+{target}:\S+)", (manifests / manifest).read_text())[0]
            entries = _built(program, target) | {"var/run": Link("/run")}
            layers = [*shell, self._store.add_layer(entries)]
            self._store.add_image(name, layers, {"Entrypoint": [f"/{target}"]})

    def _add(self, key: str, layers: Sequence[Descriptor], **config: object) -> list[str]:
        return self._store.add_image(self._names[key], layers, config)

    def _add_pause(self) -> list[str]:
        with tempfile.TemporaryDirectory() as directory:
            program = Path(directory, "pause")
            source = self._source / "build/pause/linux/pause.c"
            run("cc", "-Os", "-static", "-s", "-o", program, source)
            layer = self._store.add_layer({"pause": File(program)})
        return self._add("Pause", [layer], Entrypoint=["/pause"], User="65535:65535")

    def _add_agnhosts(self, base: Sequence[Descriptor], pause_digests: list[str]) -> None:
        sources = self._source / "test" / "images"
        entries = _built("agnhost", "agnhost") | self._fake_registry(pause_digests)
        entries |= {file.name: File(file) for file in sources.glob("agnhost/porter/localhost.*")}
        entries |= {
            "agnhost-2": Link("agnhost"),
            "uploads": Directory(),
            "var/run": Link("/run"),
            "etc/os-release": File(_OS_RELEASE),
            "etc/passwd": File(_USERS + _AGNHOST_USER),
            "etc/group": File(_GROUPS + _AGNHOST_GROUPS),
        }
        layers = [*base, self._store.add_layer(entries)]
        for key in ("Agnhost", "AgnhostPrev"):
            self._add(key, layers, Entrypoint=["/agnhost"], Cmd=["pause"])
        for key in ("Kitten", "Nautilus"):
            pages = (sources / key.lower() / "html").iterdir()
            site = self._store.add_layer({page.name: File(page) for page in pages})
            self._add(key, [*layers, site], Entrypoint=["/agnhost"], Cmd=["test-webserver"])

    def _fake_registry(self, digests: list[str]) -> Entries:
        """Return the files from which `agnhost fake-registry-server` serves `pause:testing`."""
        entries: Entries = {"var/registry/pause/manifests/testing": File(digests[0].encode())}
        for digest in digests:
            kind, hashed = "manifests" if digest == digests[0] else "blobs", digest.split(":")[1]
            path = f"var/registry/pause/{kind}/sha256/{hashed[:2]}/{hashed}/data"
            entries[path] = File(self._store.blob_file(digest))
        return entries


def _image_names(manifest: str) -> dict[str, str]:
    """Return the full names of the images by their constants in Go, such as `BusyBox`."""
    registries = dict(re.findall(r'(\w+Registry): +"(.+?)"', manifest))
    images = re.findall(r'configs\[(\w+)\] = Config\{list\.(\w+), "(.+?)", "(.+?)"\}', manifest)
    return {key: f"{registries[registry]}/{name}:{tag}" for key, registry, name, tag in images}


def _busybox() -> Entries:
    """Return a root filesystem with the dynamic busybox: the static one cannot resolve names."""
    busybox = _find_debian_program("busybox")
    directories = ("home", "mnt", "opt", "root", "run", "usr/sbin", "var/log")
    return {
        **dict.fromkeys(directories, Directory()),
        **dict.fromkeys(("tmp", "var/tmp"), Directory(0o1777)),
        **{f"bin/{name}": Link("busybox") for name in run(busybox, "--list").split()},
        **shared_libraries(busybox),
        "bin/busybox": File(busybox),
        "bin/wget": File(_WGET),
        "usr/bin/env": Link("/bin/busybox"),
        "etc/group": File(_GROUPS),
        "etc/nsswitch.conf": File(b"hosts: files dns\n"),
        "etc/passwd": File(_USERS),
    }


def _nginx() -> Entries:
    return _debian_programs("nginx") | {
        "etc/nginx/nginx.conf": File(_NGINX_CONFIG),
        "usr/share/nginx/html/index.html": File(b"<html><title>Welcome to nginx!</title></html>\n"),
        "var/lib/nginx": Directory(),
        "var/log/nginx": Directory(),
    }


def _built(name: str, target: str) -> Entries:
    """Return a program that the Makefile builds from a Go module."""
    if not (PEERS / name).exists():
        raise BuildError(f"{PEERS / name} is missing: run `make conformance-programs`")
    return {target: File(PEERS / name), **shared_libraries(PEERS / name)}


def _debian_programs(*names: str) -> Entries:
    root = _ensure_packages()
    search = [*root.glob("lib/*-gnu"), *root.glob("usr/lib/*-gnu")]
    entries: Entries = {}
    for name in names:
        program = _find_debian_program(name)
        entries |= {f"usr/bin/{program.stem}": File(program), **shared_libraries(program, search)}
    return entries


def _find_debian_program(name: str) -> Path:
    """Return a program of the unpacked packages, or one that every Debian has."""
    for root in (_ensure_packages(), Path("/")):
        for directory in ("usr/bin", "bin", "usr/sbin", "sbin"):
            if (root / directory / name).exists():
                return root / directory / name
    raise BuildError(f"{name} is in none of the packages {', '.join(_PACKAGES)}")


def _ensure_packages() -> Path:
    """Unpack the packages, and those of their dependencies that this machine lacks."""

    def unpack(root: Path) -> None:
        plan = run("apt-get", "--simulate", "install", "--no-install-recommends", *_PACKAGES)
        run("apt-get", "download", *{*_PACKAGES, *re.findall(r"(?m)^Inst (\S+)", plan)}, cwd=root)
        for package in list(root.glob("*.deb")):
            run("dpkg-deb", "--extract", package, root)
            package.unlink()

    return ensure_layer("e2e-packages", _PACKAGES, unpack)
