"""NFS volumes against a real server, in the emulated machine: few test kernels have NFS."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

import pytest
from tests.support.nodes.emulated_machine import emulated_machine
from tests.support.tools import require

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800)]

SERVER = """
cp {tools}/sbin/mount.nfs {tools}/usr/sbin/{{exportfs,rpc.mountd,rpc.nfsd}} /usr/sbin
cp -a $(find {tools}/ -name 'libwrap.so*' -o -name 'libtirpc.so*') /usr/lib
modprobe -a nfsd nfsv4; mount -t nfsd nfsd /proc/fs/nfsd; ip link set lo up
mkdir -p /run/export/data /var/lib/nfs; touch /var/lib/nfs/etab /var/lib/nfs/rmtab
exportfs -i -o rw,fsid=0,no_root_squash,no_subtree_check '*:/run/export'
rpc.mountd -N 3; rpc.nfsd -N 3 --grace-time 10 --lease-time 10 1
"""
CLIENT = """
from pathlib import Path
from decube.kit.errors import DecubeError
from decube.agent.mounts import mount_points_below
from decube.agent.volumes.nfs import ensure_nfs_mounted, nfs_export
from decube.agent.volumes.pod_directories import remove_pod_directory
from decube.agent.volumes.sub_paths import bind_sub_path

pod, source = Path("/run/pod"), {"server": "127.0.0.1", "path": "/data"}
for _ in range(2):
    ensure_nfs_mounted(nfs_export(source), pod / "writable")
ensure_nfs_mounted(nfs_export({**source, "server": "::1", "readOnly": True}), pod / "read-only")
bind_sub_path(pod / "writable", "a/b", pod / "part")
(pod / "part/file").write_text("written")
print(len(mount_points_below(pod)), (pod / "read-only/a/b/file").read_text())
try:
    (pod / "read-only/file").touch()
except OSError as error:
    print(error.strerror)
try:
    ensure_nfs_mounted(nfs_export({**source, "path": "/absent"}, ["nfsvers=4.1"]), pod / "absent")
except DecubeError as error:
    print(error.message)
remove_pod_directory(pod)
print(pod.exists(), mount_points_below(pod), Path("/run/export/data/a/b/file").read_text())
"""


def test_an_export_is_mounted_once_and_keeps_its_files_after_the_pod(tmp_path: Path) -> None:
    tools = require("NFS tools").resolve()
    with emulated_machine(tmp_path / "machine", memory_mib=512) as machine:
        machine.run(SERVER.format(tools=tools))
        (machine.shared / "client.py").write_text(CLIENT)
        output = machine.run(f"{sys.executable} {machine.shared}/client.py")
    mounted, read_only, absent, removed = output.splitlines()
    assert (mounted, read_only) == ("3 written", "Read-only file system")
    assert absent.startswith("cannot mount 127.0.0.1:/absent: ")
    assert "No such file or directory" in absent
    assert removed == "False [] written"
