"""`decube install`: makes this machine the first server of a cluster."""

from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

from cyclopts import App, Parameter

from decube.cli.installation.options import (
    Containerd,
    DryRun,
    Host,
    Name,
    PublicIp,
    ReleaseKeys,
    TrustKeys,
)
from decube.cli.options import ObjectOutput
from decube.cli.terminal.errors import report
from decube.kit.errors import DecubeError, Invalid
from decube.kit.text import count_of

if TYPE_CHECKING:
    from decube.installation.server_data import Restore

_WITHOUT_SYSTEMD: Final = """\
let your service manager run these two as root, and restart them when they exit:
    decube up --agent --set security.issue_certificates=true --set access.required=true \\
      --set api.rest.address=:8080 --set orchestrator.address=:6443
    decube executor start --user nobody --server unix:/var/lib/decube/rest.sock"""
app = App(name="install", version_flags=[])


@Parameter(name="*", group="Restore a lost installation")
@dataclass(frozen=True, kw_only=True)
class RestoreOptions:
    """The snapshot from which an installation starts."""

    restore: Annotated[
        str,
        Parameter(
            help="LOCATION, or LOCATION/ID or LOCATION/NAME: a directory, s3://, gs:// or az://. "
            "Without an id or name, the newest snapshot."
        ),
    ] = ""
    secret_file: Annotated[
        Path | None,
        Parameter(
            help="The file with the cluster secret. Without --restore, a new cluster gets it, "
            "and can read the backups of the old one."
        ),
    ] = None
    identity_file: Annotated[
        Path | None, Parameter(help="The age identity that decrypts the snapshot.")
    ] = None


@Parameter(name="*", group="Virtual addresses on a local network")
@dataclass(frozen=True, kw_only=True)
class VirtualAddressOptions:
    """The addresses that move between machines."""

    virtual_address: Annotated[
        str, Parameter(help="A free IP at which a working server always serves the APIs.")
    ] = ""
    load_balancer_pool: Annotated[
        tuple[str, ...],
        Parameter(
            help="Free IPs for LoadBalancer Services, as FIRST-LAST or a CIDR; can be repeated.",
            negative=(),
        ),
    ] = ()

    def as_settings(self) -> dict[str, str]:
        """Return the settings that these options stand for."""
        values = {
            "orchestrator.virtual_address": self.virtual_address,
            "orchestrator.load_balancer_pool": ",".join(self.load_balancer_pool),
        }
        return {key: value for key, value in values.items() if value}


@app.default
def install(
    *,
    name: Name = "",
    host: Host = "",
    public_ip: PublicIp = "",
    containerd: Containerd = None,
    release_keys: ReleaseKeys = (),
    trust_keys: TrustKeys = (),
    config: Annotated[
        Path | None, Parameter(help="A file with settings for /etc/decube/config.yaml.")
    ] = None,
    assignments: Annotated[
        tuple[str, ...],
        Parameter(name="--set", help="KEY=VALUE for that file; can be repeated.", negative=()),
    ] = (),
    virtual: VirtualAddressOptions = VirtualAddressOptions(),
    snapshot: RestoreOptions = RestoreOptions(),
    dry_run: DryRun = False,
    output: ObjectOutput = "table",
) -> None:
    """Install a cluster on this machine, as services of systemd.

    The machine becomes a server, a node and an executor, with TLS and access
    control. The command checks the machine first, and ends with the command that
    joins further machines. Repeat it to complete an interrupted installation, or
    to apply a change of /etc/decube/config.yaml. On any server, --host changes
    its address. It needs root.

    For example:

        decube install
        decube install --dry-run
        decube install --release-key minisign.pub
        decube install --host 10.0.0.1 --set snapshot.location=s3://backups/prod
        decube install --config postgres.yaml
        decube install --virtual-address 10.0.0.10 --load-balancer-pool 10.0.0.64/28
        decube install --restore s3://backups/prod --secret-file cluster-secret.key
    """
    from decube.cli.installation.execution import changing_machine, execute_plan, report_wait
    from decube.cli.server.start import split_set_option
    from decube.installation.configuration import read_options
    from decube.installation.identity import Identity
    from decube.installation.plan import plan_install
    from decube.installation.release_keys import read_key_options
    from decube.installation.updater.setup import read_trust_options
    from decube.keyring.sources import read_secret_lines

    given = read_options(config, dict(map(split_set_option, assignments)) | virtual.as_settings())
    restore, file = _prepare_restore(snapshot), snapshot.secret_file
    secrets = read_secret_lines(file) if file and not restore else None
    identity = Identity(
        name=name,
        host=host,
        public_ip=public_ip,
        containerd=containerd,
        release_keys=read_key_options(release_keys),
        trusted_keys=read_trust_options(trust_keys),
    )
    with changing_machine("install", _WITHOUT_SYSTEMD) as layout:
        plan = plan_install(layout, identity, given, restore, report_wait, secrets)
        execute_plan(layout, plan, output, dry_run=dry_run)


def _prepare_restore(snapshot: RestoreOptions) -> "Restore | None":
    if not snapshot.restore:
        if snapshot.identity_file:
            raise Invalid("--identity-file goes with --restore", field="restore")
        return None
    import os

    from decube.cli.snapshots.options import OfflineOptions
    from decube.cli.snapshots.restore import restore_without_server
    from decube.installation.layout import Layout
    from decube.installation.server_data import Restore
    from decube.installation.server_settings import read_service_environment

    def restore_into(directory: Path) -> None:
        # The server's credentials for its bucket also serve here.
        os.environ.update(read_service_environment(Layout()) | dict(os.environ))
        options = OfflineOptions(
            source=snapshot.restore,
            data_dir=directory,
            identity_file=snapshot.identity_file,
            secret_file=(snapshot.secret_file,) if snapshot.secret_file else (),
        )
        try:
            result = restore_without_server(options)
        except DecubeError as error:
            hint = str(error.details.get("hint", "")).replace("--from ", "--restore ")
            error.details = {**error.details, "hint": hint}
            raise
        report(f"restored the snapshot {result['snapshot']}, with {result['keys']} keys")
        if tokens := result.get("tokens"):
            report(
                f"the snapshot brought back {count_of(len(tokens), 'token')}",
                "`decube access tokens list` shows them",
            )

    return Restore(snapshot.restore, restore_into)
