"""The layers of the programs that are built from pinned Go modules, such as etcd and runc."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from tools.dist import debian, zig
from tools.dist.architectures import GLIBC
from tools.dist.components import (
    Component,
    add_licence_texts,
    find_licence_texts,
    identify_licence,
    record_components,
)
from tools.dist.layers import HERE, ROOT, ensure_layer, run

if TYPE_CHECKING:
    from tools.dist.architectures import Architecture


class Project(NamedTuple):
    """Programs of one Go module: the package of each, by its path in the release."""

    name: str
    module: Path
    programs: dict[str, str]
    tags: str = ""


_CONTAINERD: Final = "github.com/containerd/containerd/v2/cmd"
_CNI: Final = "github.com/containernetworking/plugins/plugins"
PROJECTS: Final = (
    Project(
        "etcd",
        ROOT / "tools/peers",  # the version with which the tests run
        {
            "libexec/etcd": "go.etcd.io/etcd/server/v3",
            "libexec/etcdctl": "go.etcd.io/etcd/etcdctl/v3",
            "libexec/etcdutl": "go.etcd.io/etcd/etcdutl/v3",
        },
    ),
    Project(
        "containerd",
        HERE / "go/containerd",
        {
            "lib/bin/containerd": f"{_CONTAINERD}/containerd",
            "libexec/containerd-shim-runc-v2": f"{_CONTAINERD}/containerd-shim-runc-v2",
            "libexec/ctr": f"{_CONTAINERD}/ctr",
        },
        "no_btrfs,no_devmapper,no_zfs,no_tracing,grpcnotrace,urfave_cli_no_docs",
    ),
    Project(
        "runc",
        HERE / "go/runc",
        {"libexec/runc": "github.com/opencontainers/runc"},
        "seccomp,netgo,osusergo,urfave_cli_no_docs",
    ),
    Project("compose", HERE / "go/compose", {"libexec/decube-compose": "."}),
    Project("helm", HERE / "go/helm", {"libexec/helm": "helm.sh/helm/v4/cmd/helm"}),
    # Unlike the versions in distributions, this portmap uses nftables if there is no iptables.
    Project(
        "cni",
        HERE / "go/cni",
        {
            "libexec/cni/bridge": f"{_CNI}/main/bridge",
            "libexec/cni/host-local": f"{_CNI}/ipam/host-local",
            "libexec/cni/loopback": f"{_CNI}/main/loopback",
            "libexec/cni/portmap": f"{_CNI}/meta/portmap",
        },
    ),
)


def ensure_programs(project: Project, architecture: Architecture) -> Path:
    """Return the layer of a project."""
    uses_c = "seccomp" in project.tags

    def build(layer: Path) -> None:
        variables = {"GOOS": "linux", "GOARCH": architecture.debian, "CGO_ENABLED": "0"}
        if uses_c:
            variables |= _c_variables(architecture)
        options = ("-trimpath", "-buildvcs=false", "-ldflags=-s -w", f"-tags={project.tags}")
        for path, package in project.programs.items():
            command = ("go", "build", *options, "-o", layer / path, package)
            run(*command, cwd=project.module, variables=variables)
        _record_modules(project, layer, variables)

    inputs: list[Path | str] = [project.module / "go.mod", project.module / "go.sum"]
    if "." in project.programs.values():
        inputs += sorted(project.module.glob("*.go"))
    inputs += [str(project.programs), project.tags, run("go", "env", "GOVERSION")]
    if uses_c:
        inputs += [zig.LOCK, GLIBC, debian.ensure_unpacked(architecture).name]
    return ensure_layer(f"{project.name}-{architecture.name}", inputs, build)


def _c_variables(architecture: Architecture) -> dict[str, str]:
    """Return the settings for runc, which links libseccomp statically.

    It executes a copy of itself from memory, so it could not find a library relative to its path.
    """
    root = debian.ensure_unpacked(architecture)
    # The bindings give one value to the architectures that libseccomp 2.5 lacks: clang rejects it.
    newer = "-DSCMP_ARCH_M68K=4 -DSCMP_ARCH_SH=0x4000002a -DSCMP_ARCH_SHEB=0x2a"
    return {
        "CGO_ENABLED": "1",
        "CC": f"{zig.ensure_zig()} cc -target {architecture.triplet}.{GLIBC}",
        "CGO_CFLAGS": f"-O2 -I{root}/usr/include {newer}",
        "CGO_LDFLAGS": f"{root}/usr/lib/{architecture.triplet}/libseccomp.a",
        "PKG_CONFIG": "true",
    }


def _record_modules(project: Project, layer: Path, variables: dict[str, str]) -> None:
    template = "{{with .Module}}{{if not .Main}}{{.Path}} {{.Version}} {{.Dir}}{{end}}{{end}}"
    command = ("go", "list", "-deps", f"-tags={project.tags}", "-f", template)
    listing = run(*command, *project.programs.values(), cwd=project.module, variables=variables)
    standard_library = run("go", "env", "GOVERSION", "GOROOT", cwd=project.module).splitlines()
    modules = {tuple(line.split(maxsplit=2)) for line in listing.splitlines() if line}
    components = []
    for name, version, directory in (*modules, ("std", *standard_library)):
        texts = find_licence_texts(Path(directory))
        add_licence_texts(layer, project.name, name, texts)
        source = f"https://pkg.go.dev/{name}@{version}"
        components.append(Component(name, version, identify_licence(name, texts), source))
    record_components(layer, project.name, components)
