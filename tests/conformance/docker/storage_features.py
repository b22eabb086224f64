"""The generator's features for a service's volumes, bind mounts, devices, secrets and configs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from tests.conformance.docker.projects import File, as_yaml

if TYPE_CHECKING:
    from random import Random  # noqa: TID251 - with a seed

    from tests.conformance.docker.projects import Model, Project, Service


def _mount(service: Service, target: str, entry: str | Model) -> None:
    """Add an entry of `volumes`. A short one has `{}` for its target."""
    is_short = isinstance(entry, str)
    service.add("volumes", entry.format(target) if is_short else entry | {"target": target})
    service.paths.append(target)


def _is_everywhere(service: Service) -> bool:
    """Return whether a service runs on all nodes, and so can have no volume."""
    return service.model.get("deploy", {}).get("mode") == "global"


def _filled_volume(random: Random, project: Project, service: Service) -> None:
    """Mount a volume of its own where the image has files, which belong to `app`."""
    if _is_everywhere(service):
        return
    name = f"own_{len(project.services)}"
    project.define("volumes", name, driver="local", labels={"com.example.kind": "data"})
    without_files = {"type": "volume", "source": name, "volume": {"nocopy": True}}
    _mount(service, "/data", random.choice((name + ":{}", name + ":{}", without_files)))


def _shared_volume(random: Random, project: Project, service: Service) -> None:
    if _is_everywhere(service):
        return
    names = ({}, {"name": f"{project.name}-named"}, {"name": project.name, "external": True})
    project.define("volumes", "shared", **names[project.seed % 3])
    read_only = {"type": "volume", "source": "shared", "read_only": True}
    _mount(service, "/shared", random.choice(("shared:{}", "shared:{}", read_only)))


def _part_of_volume(_: Random, project: Project, service: Service) -> None:
    """Docker needs the directory to exist, so the first service's image brings it."""
    first = project.services[0]
    is_filled = "own_1:/data" in first.model["volumes"]
    if is_filled and service is not first and not _is_everywhere(service):
        service.section("depends_on").setdefault(first.name, {"condition": "service_started"})
        _mount(
            service, "/part", {"type": "volume", "source": "own_1", "volume": {"subpath": "sub"}}
        )


def _unnamed_volume(random: Random, _: Project, service: Service) -> None:
    """Only for a single container: an update of several asks what should happen to their files."""
    may_overlap = "update_config" in service.model.get("deploy", {}) or service.replicas > 1
    if may_overlap or _is_everywhere(service) or "/data" in service.paths:
        return
    if service.image == "plain" and "build" not in service.model and random.random() < 0.6:
        service.image = "volume"
        service.paths.append("/data")
    else:
        _mount(service, "/data", "{}")


def _read_only_bind(random: Random, project: Project, service: Service) -> None:
    project.files |= {
        "etc/app.conf": File("first\n"),
        "etc/secret.txt": File("private\n", 0o600),
        "etc/bin/run.sh": File("#!/bin/sh\n", 0o755),
        "etc/empty": File(None, 0o755),
    }
    source = random.choice(("./etc", "./etc/app.conf", "./etc/bin"))
    _mount(service, "/settings", source + ":{}:ro")


def _writable_bind(random: Random, project: Project, service: Service) -> None:
    if _is_everywhere(service):
        return
    project.files |= {
        "uploads": File(None, 0o777),
        "uploads/logo.png": File("picture\n", 0o666),
        "state.db": File("rows\n", 0o666),
    }
    missing = {"type": "bind", "source": "./missing", "bind": {"create_host_path": True}}
    _mount(service, "/written", random.choice(("./uploads:{}", "./state.db:{}", missing)))


def _machine_directory(random: Random, project: Project, service: Service) -> None:
    if _is_everywhere(service):
        return
    path = f"/srv/{project.name}"
    project.machine_directories.append(path)
    if random.random() < 0.5:
        entry = {"type": "bind", "source": path, "bind": {"create_host_path": False}}
        _mount(service, "/machine", entry)
    else:
        options = {"type": "none", "o": "bind", "device": path}
        project.define("volumes", "bound", driver_opts=options)
        _mount(service, "/machine", "bound:{}")


def _memory(random: Random, _: Project, service: Service) -> None:
    key = random.choice(("tmpfs", "volumes", "shm_size"))
    if key == "tmpfs":
        service.add(key, random.choice(("/memory", "/memory:exec,size=2m")))
        service.paths.append("/memory")
    elif key == "volumes":
        _mount(service, "/memory", {"type": "tmpfs", "tmpfs": {"size": 4 << 20}})
    elif service.model.get("ipc") != "host":
        service.model |= random.choice(({key: "16m"}, {}))
        service.paths.append("/dev/shm")  # noqa: S108 - in the container


def _device(random: Random, _: Project, service: Service) -> None:
    if not service.model.get("privileged"):
        details = {"source": "/dev/zero", "target": "/dev/given", "permissions": "rw"}
        service.add("devices", random.choice(("/dev/full:/dev/given", details)))
        service.paths.append("/dev/given")


def _secret_or_config(random: Random, project: Project, service: Service) -> None:
    section = random.choice(("secrets", "configs"))
    source = random.choice(("file", "environment", "external", "content"))
    if source == "content":
        section = "configs"
    name = f"{section}_{source}"
    use: Model = {"source": name}
    if source == "file":
        project.files[f"{name}.txt"] = File("from a file\n")
        project.define(section, name, file=f"{name}.txt", name=f"{project.name}-file")
    elif source == "external":
        project.define(section, name, external=True, name=f"{project.name}-{section}")
    elif service.model.get("read_only"):  # Docker copies the others into the container.
        return
    else:
        # Docker would give the file to the container's user, or fail if that is a name.
        if "user" not in service.model and service.image != "user":
            use |= random.choice(({}, {"mode": 0o440, "uid": "1000", "gid": "50"}))
        if source == "environment":
            project.variables["PHRASE"] = "from-a-variable"
            project.define(section, name, environment="PHRASE")
        else:
            project.files["more.yaml"] = File(as_yaml({section: {name: {"content": "a $$ text"}}}))
            project.top["include"] = ["more.yaml"]
    use |= random.choice(({}, {"target": "/given/file"}))
    service.add(section, use)
    default = f"/run/secrets/{name}" if section == "secrets" else f"/{name}"
    service.secrets.append(use.get("target", default))


FEATURES: Final = (
    (0.25, _filled_volume),
    (0.25, _shared_volume),
    (0.4, _part_of_volume),
    (0.2, _unnamed_volume),
    (0.2, _read_only_bind),
    (0.2, _writable_bind),
    (0.06, _machine_directory),
    (0.2, _memory),
    (0.05, _device),
    (0.35, _secret_or_config),
)
