"""What an updater accepts from its cluster, and which pods it evicts."""

from __future__ import annotations

import platform
from typing import TYPE_CHECKING

import pytest
from msgspec.structs import replace
from tests.support.installation.small_releases import write_small_release

from decube.installation.layout import Installation, Layout
from decube.installation.minisign import create_key_pair
from decube.installation.release_keys import read_key_options
from decube.installation.updater import health, upgrading
from decube.installation.updater.connection import ClusterConnection
from decube.installation.updater.offer import describe_files
from decube.installation.updater.state import Context, State
from decube.installation.upgrade.preparation import UpgradeOptions, begin_upgrade
from decube.kit.errors import Damaged, Denied, Invalid, NotFound, Unavailable
from decube.machine_updates.types import Order, Work

if TYPE_CHECKING:
    from pathlib import Path

    from decube.installation.release_keys import Keys


def new_key(file: Path) -> Keys:
    secret, public = create_key_pair()
    file.write_bytes(secret)
    return read_key_options([public.decode()])


@pytest.fixture
def context(tmp_path: Path) -> Context:
    layout, installation = Layout(tmp_path), Installation(name="m", host="h", roles=("node",))
    layout.write_installation(installation)
    (layout.releases / "1").mkdir(parents=True)
    layout.current_release.symlink_to("releases/1")
    cluster = ClusterConnection(layout, installation)
    return Context(
        layout=layout, installation=installation, cluster=cluster, state=State(), log=print
    )


def test_only_the_signature_of_a_trusted_key_counts(tmp_path: Path) -> None:
    trusted, other = new_key(tmp_path / "trusted"), new_key(tmp_path / "other")
    (file,) = describe_files([write_small_release(tmp_path, "x86_64")], tmp_path / "trusted")
    upgrading.check_trust(file, (*other, *trusted))
    for keys in (other, ()):
        with pytest.raises(Denied, match=f"does not trust the key {trusted[0].id}"):
            upgrading.check_trust(file, keys)
    for changed in (replace(file, sha256="0" * 64), replace(file, checksums=file.checksums * 2)):
        with pytest.raises(Damaged, match="not a valid signature"):
            upgrading.check_trust(changed, trusted)


def test_a_file_from_the_cluster_is_never_unverified(context: Context, tmp_path: Path) -> None:
    file = write_small_release(tmp_path, platform.machine())
    for keys, error in (((), "trusts no key"), (new_key(tmp_path / "key"), "only signed")):
        options = UpgradeOptions(file=file, timeout_s=1, only_keys=keys)
        with pytest.raises((Denied, Invalid), match=error):
            begin_upgrade(context.layout, options, print)


async def test_a_rollback_leaves_only_a_release_of_the_updater(context: Context) -> None:
    order = Order(id="1", step="prepare", work=Work(action="rollback"), latest_release_ids=("1",))
    assert await upgrading.prepare(context, order) == "unchanged"
    context.state.record_change("upgrade", "0", "1")
    assert await upgrading.prepare(context, replace(order, latest_release_ids=())) == "unchanged"
    with pytest.raises(NotFound, match="no previous release"):
        await upgrading.prepare(context, order)
    context.state.record_change("rollback", "1", "0")  # Then root has installed it again.
    assert await upgrading.prepare(context, order) == "unchanged"


async def test_a_server_that_does_not_respond_is_not_dispensable(context: Context) -> None:
    """A slow server was rebooted without the check of the quorum."""
    await health.wait_until_dispensable(context, -1)
    context.installation = Installation(name="m", host="h", roles=("server",))
    with pytest.raises(Unavailable, match="the cluster may still need it"):
        await health.wait_until_dispensable(context, -1)
    await health.wait_until_dispensable(context, -1, may_be_broken=True)


async def test_a_machine_names_the_architecture_it_lacks(context: Context, tmp_path: Path) -> None:
    new_key(key := tmp_path / "key")
    work = Work(action="upgrade", files=describe_files([write_small_release(tmp_path, "vax")], key))
    with pytest.raises(Invalid, match=f"needs the release for {platform.machine()}"):
        await upgrading.apply(context, Order(id="1", step="apply", work=work))


def test_unusable_files_are_rejected_before_the_upload(tmp_path: Path) -> None:
    new_key(key := tmp_path / "key")
    first, second = write_small_release(tmp_path, "a"), write_small_release(tmp_path, "b", "9.1.0")
    for paths, sign_key, error in (
        ([first], None, "accept only signed releases"),
        ([first], first, "is not a secret key"),
        ([first, second], key, "different versions: 9.0.0, 9.1.0"),
        ([first, first], key, "same architecture"),
        ([tmp_path], key, "is not a file"),
        ([key], key, "not an archive"),
    ):
        with pytest.raises((Invalid, Damaged), match=error):
            describe_files(paths, sign_key)
