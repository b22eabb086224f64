"""The translation of bind mounts, shared volumes, devices and `driver_opts`."""

from __future__ import annotations

from pathlib import Path

import pytest
from tests.unit.applications.test_translation import DATA, Json, bind, pod_of, run

from decube.applications.handover import plan_moves, with_feasible_strategy
from decube.kit.errors import Invalid
from decube.kube.unnamed_volumes import protocol
from decube.kube.unnamed_volumes.copies import Copy, copies_of

START_FIRST = {"deploy": {"update_config": {"order": "start-first"}}}


def write(file: Path, mode: int = 0o644) -> Path:
    file.parent.mkdir(exist_ok=True)
    file.parent.chmod(0o755)
    file.write_text("text")
    file.chmod(mode)
    return file


def web(service: Json, directory: Path = Path("/absent"), **top: Json) -> Json:
    return dict(run({"web": service}, directory, **top)[0]["deployment/web"])


def copies(workload: Json) -> tuple[Copy, ...]:
    return copies_of(workload["spec"]["template"]["metadata"]["annotations"])


def claims(workload: Json) -> list[str]:
    sources = (volume.get("persistentVolumeClaim") for volume in pod_of(workload)["volumes"])
    return [source["claimName"] for source in sources if source]


def mount_of(workload: Json) -> Json:
    return dict(pod_of(workload)["containers"][0]["volumeMounts"][0])


@pytest.mark.parametrize(
    ("name", "strategy"), [("app.db", "Recreate"), ("nginx.conf", "RollingUpdate")]
)
def test_a_writable_file_is_a_volume_that_starts_with_it(
    tmp_path: Path, name: str, strategy: str
) -> None:
    """It became a read-only copy, also if it was a database."""
    workload = web(bind(write(tmp_path / name)), tmp_path)
    assert claims(workload) == [f"copy-of-{name.replace('.', '-')}"]
    assert "readOnly" not in mount_of(workload)
    assert [entry.mode for entry in copies(workload)[0].entries] == [0o644]
    assert workload["spec"]["strategy"]["type"] == strategy


def test_a_large_directory_in_the_build_context_is_an_error(tmp_path: Path) -> None:
    """It was taken for source code, and the service wrote into its container."""
    write(tmp_path / "uploads/photo").write_bytes(bytes(1_000_001))
    with pytest.raises(Invalid, match=r"volumes\[0\]: ./uploads is larger than 1 MB"):
        web(bind(tmp_path / "uploads") | {"build": {"context": str(tmp_path)}}, tmp_path)


def test_files_of_a_mount_that_was_left_out_move_into_its_volume(tmp_path: Path) -> None:
    old, new = web({}), web(bind(tmp_path / "uploads"), tmp_path)
    assert plan_moves(old, new, old["spec"]["template"]) == [("/x", "bind-uploads", True)]


def test_a_writable_build_context_is_a_volume_with_the_files_of_the_image(tmp_path: Path) -> None:
    build = {"build": {"context": str(tmp_path)}}
    workload = web(bind(tmp_path) | build, tmp_path)
    assert (claims(workload), copies(workload)[0].image_path) == (["source-of-project"], "/x")
    assert "volumes" not in pod_of(web(bind(tmp_path, read_only=True) | build, tmp_path))


def test_a_volume_stays_if_a_checkout_lacks_its_files(tmp_path: Path) -> None:
    workload = web(bind(tmp_path / "data/db"), tmp_path, claims={"copy-of-data": "shop"})
    assert (claims(workload), copies(workload)) == (["copy-of-data"], ())
    assert mount_of(workload)["subPathExpr"].endswith(")/db")


def test_a_mount_inside_another_one_shares_its_volume(tmp_path: Path) -> None:
    services = {"a": bind(tmp_path / "media"), "b": bind(tmp_path / "media/a", read_only=True)}
    objects, _ = run(services, tmp_path)
    assert claims(objects["deployment/a"]) == claims(objects["deployment/b"]) == ["copy-of-media"]


def test_a_read_only_directory_keeps_its_modes_and_has_no_links(tmp_path: Path) -> None:
    site = write(tmp_path / "site/run", 0o775).parent
    workload = web(bind(site, read_only=True), tmp_path)
    (item,) = pod_of(workload)["volumes"][0]["secret"]["items"]
    assert (item["path"], item["mode"]) == ("files/run", 0o775)
    assert mount_of(workload)["subPath"] == "files"
    write(site / "key", 0o600)
    (copy,) = copies(web(bind(site, read_only=True) | {"user": "70"}, tmp_path))
    modes = {entry.path: entry.mode for entry in copy.entries}
    assert (modes, copy.uid) == ({"": 0o755, "key": 0o600, "run": 0o775}, None)


def test_a_secret_gets_its_owner() -> None:
    use = {"source": "word", "uid": "70", "gid": "71", "mode": "0400"}
    (copy,) = copies(web({"secrets": [use]}, secrets={"word": {"content": "x"}}))
    assert (copy.uid, copy.gid, copy.entries[0].mode) == (70, 71, 0o400)
    with pytest.raises(Invalid, match="uid and gid must be numbers"):
        web({"secrets": [use | {"uid": "app"}]}, secrets={"word": {"content": "x"}})


@pytest.mark.parametrize(
    "service", [START_FIRST, {"scale": 3}, {"volumes": [DATA | {"read_only": True}]}]
)
def test_pods_that_may_share_a_volume_overlap_on_its_node(service: Json) -> None:
    workload = web({"volumes": [DATA]} | service)
    assert workload["spec"]["strategy"]["rollingUpdate"]["maxUnavailable"] == 0
    assert list(pod_of(workload)["affinity"]) == ["podAffinity"]


def test_the_first_update_that_may_overlap_stops_the_pod_that_repels_others() -> None:
    alone, shared = web({"volumes": [DATA]}), web({"volumes": [DATA]} | START_FIRST)

    def strategy(old: Json) -> str:
        pod = old["spec"]["template"] | {"status": {"phase": "Running"}}
        pod["spec"]["nodeName"], pod["metadata"]["creationTimestamp"] = "one", ""
        return str(with_feasible_strategy(old, shared, [pod])["spec"]["strategy"]["type"])

    assert strategy(alone) == "Recreate"
    assert strategy(web({"volumes": [DATA], "scale": 2, "tty": True})) == "RollingUpdate"


def test_a_written_path_of_the_host_keeps_its_pods_on_one_node() -> None:
    reader = pod_of(web(bind(Path("/etc"), read_only=True)))
    assert reader["volumes"] == [
        {"name": "volume-0", "hostPath": {"path": "/etc", "type": "Directory"}}
    ]
    assert claims(web(bind(Path("/etc")))) == ["node-of-etc"]
    excluded = web(bind(Path("/etc")) | {"annotations": {protocol.EXCLUDE_VOLUMES: "/x"}})
    annotations = excluded["spec"]["template"]["metadata"]["annotations"]
    assert annotations[protocol.EXCLUDE_VOLUMES] == "/x,volume-0"
    elsewhere = web(bind(Path("/mnt/absent")), claims={"node-of-mnt-absent": "shop"})
    assert "hostPath" in pod_of(elsewhere)["volumes"][0]


@pytest.mark.parametrize("path", ["/var/run/docker.sock", "/var/lib/docker/containers"])
def test_what_needs_docker_is_an_error(path: str) -> None:
    with pytest.raises(Invalid, match=r"volumes\[0\]: .* it needs Docker"):
        web(bind(Path(path), read_only=True))


def test_devices_have_their_permissions() -> None:
    workload = web({"devices": [{"source": "/dev/sda", "target": "/dev/a"}, "/dev/kvm:r"]})
    annotations = workload["spec"]["template"]["metadata"]["annotations"]
    assert protocol.devices_of(annotations) == {"/dev/a": "rwm", "/dev/kvm": "r"}
    assert annotations[protocol.EXCLUDE_VOLUMES] == "volume-0,volume-1"
    types = [volume["hostPath"]["type"] for volume in pod_of(workload)["volumes"]]
    assert types == ["BlockDevice", "CharDevice"]


@pytest.mark.parametrize(
    ("kind", "options", "device", "source"),
    [
        ("none", "bind", "./db", {"persistentVolumeClaim": {"claimName": "bind-db"}}),
        ("none", "bind", "/mnt/db", {"hostPath": {"path": "/mnt/db", "type": "Directory"}}),
        ("tmpfs", "size=1k", "tmpfs", {"emptyDir": {"medium": "Memory", "sizeLimit": "1024"}}),
        ("nfs", "addr=nas,rw,nfsvers=4", ":/a", {"nfs": {"server": "nas", "path": "/a"}}),
        ("nfs", "addr=nas,sec=krb5p", ":/a", None),
        ("cifs", "", "//nas/a", None),
    ],
)
def test_driver_options(kind: str, options: str, device: str, source: Json | None) -> None:
    volumes = {"data": {"driver_opts": {"type": kind, "o": options, "device": device}}}
    if source is None:
        with pytest.raises(Invalid, match=r"volumes\.data\.driver_opts: the"):
            web({"volumes": [DATA]}, volumes=volumes)
    else:
        volume = pod_of(web({"volumes": [DATA]}, volumes=volumes))["volumes"][0]
        assert volume == {"name": "volume-0", **source}


@pytest.mark.parametrize(
    "service",
    [
        {"image": "docker.io/library/redis:8", "volumes": [DATA]},
        {"volumes": [DATA | {"target": "/var/lib/postgresql/data"}]},
    ],
)
def test_a_database_never_starts_first(service: Json) -> None:
    """0.7.0 ignored the order, and PostgreSQL's lock does not work between containers."""
    objects, warnings = run({"db": service | START_FIRST})
    assert objects["deployment/db"]["spec"]["strategy"] == {"type": "Recreate"}
    assert "services.db.deploy.update_config.order: has no effect" in warnings


@pytest.mark.parametrize(
    ("source", "stored"),
    [
        ("/builds/team/data/db", "bind-home-ann-src-data-db"),
        ("/home/absent/data/db", "bind-users-ann-data-db"),
    ],
)
def test_another_checkout_finds_the_volume_of_a_path_outside_it(source: str, stored: str) -> None:
    """A colleague's deployment gave `../data/db` and `~/data/db` a new, empty volume."""
    existing = {stored: "shop", "bind-data-db": "shop", "bind-x-data-db": "other"}
    objects, _ = run({"web": bind(Path(source))}, Path("/builds/team/shop"), existing)
    assert claims(objects["deployment/web"]) == [stored]


def test_large_source_code_that_is_only_read_comes_from_the_image(tmp_path: Path) -> None:
    """It was an error, although 0.7.0 deployed it."""
    write(tmp_path / "src/bundle").write_bytes(bytes(1_000_001))
    service = bind(tmp_path / "src", read_only=True)
    objects, warnings = run({"web": service | {"build": {"context": str(tmp_path)}}}, tmp_path)
    assert "volumes" not in pod_of(objects["deployment/web"])
    assert "./src is not mounted: the image is built from it" in warnings
    with pytest.raises(Invalid, match="is larger than 1 MB"):
        web(service | {"build": {"context": str(tmp_path / "other")}}, tmp_path)


def test_a_global_service_gets_its_configuration_read_only(tmp_path: Path) -> None:
    """Without `:ro` it was an error, although 0.7.0 deployed it."""
    everywhere = {"deploy": {"mode": "global"}}
    for source in (file := write(tmp_path / "agent/agent.conf"), file.parent):
        objects, warnings = run({"web": bind(source) | everywhere}, tmp_path)
        assert mount_of(objects["daemonset/web"])["readOnly"]
        assert "is a read-only copy" in warnings
    with pytest.raises(Invalid, match="add :ro to all its mounts"):
        run({"web": bind(write(tmp_path / "agent/state.db").parent) | everywhere}, tmp_path)


@pytest.mark.parametrize(
    ("name", "fields", "modes"),
    [
        ("tls.key", {"read_only": True}, [0o644]),
        ("app.conf", {}, [0o755, 0o644]),
        ("acme.json", {}, [0o700, 0o600]),
        ("id_rsa", {"read_only": True, "target": "/root/.ssh"}, [0o700, 0o600]),
    ],
)
def test_private_files_stay_readable_after_an_entrypoint_has_dropped_its_privileges(
    tmp_path: Path, name: str, fields: Json, modes: list[int]
) -> None:
    """They belonged to root, and kept their mode."""
    (directory := write(tmp_path / "private" / name, 0o600).parent).chmod(0o700)
    workload = web(bind(directory, **fields), tmp_path)
    items = pod_of(workload)["volumes"][0].get("secret", {}).get("items", ())
    copied = [entry.mode for copy in copies(workload) for entry in copy.entries]
    assert copied + [item["mode"] for item in items] == modes


@pytest.mark.parametrize(
    ("image", "strategy"),
    [("example/clickhouse-server:25@sha256:1", "Recreate"), ("redis/shop:redis", "RollingUpdate")],
)
def test_a_database_is_known_by_a_word_of_its_name(image: str, strategy: str) -> None:
    workload = web({"image": image, "volumes": [DATA]} | START_FIRST)
    assert workload["spec"]["strategy"]["type"] == strategy


def test_a_tmpfs_has_its_size_and_replaces_the_shared_memory() -> None:
    objects, warnings = run({"web": {"tmpfs": ["/dev/shm:rw,size=1k,noexec"], "shm_size": "9"}})  # noqa: S108
    (volume,) = pod_of(objects["deployment/web"])["volumes"]
    assert volume["emptyDir"] == {"medium": "Memory", "sizeLimit": "1024"}
    assert warnings == "services.web.tmpfs: noexec has no effect"


def test_a_new_volume_cannot_get_the_images_files_beside_a_subpath() -> None:
    """It stayed without them, because the subpath's directory was there first."""
    part = {**DATA, "target": "/part", "volume": {"subpath": "sub"}}
    with pytest.raises(Invalid, match=r"web\.volumes: with a `subpath` of data"):
        web({"volumes": [DATA, part]}, volumes={"data": {}})
    assert web({"volumes": [{**DATA, "volume": {"nocopy": True}}, part]}, volumes={"data": {}})


def test_empty_options_of_a_driver_are_none() -> None:
    options = {"driver_opts": {"type": "", "o": "", "device": ""}}
    assert claims(web({"volumes": [DATA]}, volumes={"data": options})) == ["data"]


def test_nested_paths_outside_do_not_become_separate_volumes() -> None:
    """One service did not see what the other one had written."""
    outer, inner = bind(Path("/missing/media")), bind(Path("/missing/media/films"), target="/y")
    with pytest.raises(Invalid, match=r"writer.volumes\[0\]: /missing/media/films would be apart"):
        run({"reader": outer, "writer": inner})
    assert len(claims(web({"volumes": outer["volumes"] + inner["volumes"]}))) == 2


STAGES = """
FROM python AS base
# COPY . .
COPY --chown=1 requirements*.txt \\
    start.sh ./
FROM base AS development
FROM base AS builder
COPY ["src", "/x/src"]
FROM python
COPY --from=builder /x /x
"""


@pytest.mark.parametrize(
    ("build", "image_path"),
    [({}, "/x"), ({"target": "builder"}, "/x"), ({"target": "development"}, "")],
)
def test_code_that_the_image_lacks_comes_from_the_project(
    tmp_path: Path, build: Json, image_path: str
) -> None:
    """An image for development has only the dependencies, so its volume had no code."""
    (tmp_path / "Dockerfile").write_text(STAGES)
    workload = web(bind(tmp_path) | {"build": {"context": str(tmp_path)} | build}, tmp_path)
    (copy,) = copies(workload)
    assert (claims(workload), copy.image_path) == (["source-of-project"], image_path)
    assert bool(copy.secret) != bool(image_path)


def test_large_code_outside_of_the_build_context_is_an_error(tmp_path: Path) -> None:
    write(tmp_path / "bundle").write_bytes(bytes(1_000_001))
    with pytest.raises(Invalid, match=r"volumes\[0\]: the image lacks the code .* `COPY . /x`"):
        web(bind(tmp_path) | {"build": {"context": str(tmp_path / "runtime")}}, tmp_path)


@pytest.mark.parametrize(
    ("path", "claim", "ending"),
    [
        ("", "source-of-project", ")"),
        ("media", "source-of-project", ")/media"),
        ("database", "bind-database", ""),
    ],
)
def test_a_proxy_serves_what_a_service_writes_beside_its_code(
    tmp_path: Path, path: str, claim: str, ending: str
) -> None:
    """It got a volume of its own, in which no upload ever arrived."""
    write(tmp_path / ".git/pack").write_bytes(bytes(1_000_001))
    app = bind(tmp_path) | {"build": {"context": str(tmp_path)}}
    proxy = run({"app": app, "proxy": bind(tmp_path / path)}, tmp_path)[0]["deployment/proxy"]
    assert claims(proxy) == [claim]
    assert mount_of(proxy).get("subPathExpr", "").endswith(ending)


def test_large_code_is_shared_with_a_service_that_starts_later(tmp_path: Path) -> None:
    write(tmp_path / "bundle").write_bytes(bytes(1_000_001))
    app, proxy = bind(tmp_path) | {"build": {"context": str(tmp_path)}}, bind(tmp_path)
    with pytest.raises(Invalid, match="larger than 1 MB"):
        run({"app": app, "proxy": proxy}, tmp_path)
    objects, _ = run({"app": app, "proxy": proxy | {"depends_on": {"app": {}}}}, tmp_path)
    assert claims(objects["deployment/proxy"]) == ["source-of-project"]
