"""`decube install`: makes this machine the first server of a cluster."""

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Final

from cyclopts import App, Parameter

from decube.cli.installation.options import (
    Containerd,
    DryRun,
    Host,
    Name,
    PublicIp,
    ReleaseKeys,
    RestoreOptions,
    TrustKeys,
)
from decube.cli.options import ObjectOutput

_WITHOUT_SYSTEMD: Final = """\
let your service manager run these two as root, and restart them when they exit:
    decube up --agent --set security.issue_certificates=true --set access.required=true \\
      --set api.rest.address=:8080 --set orchestrator.address=:6443
    decube executor start --user nobody --server unix:/var/lib/decube/rest.sock"""
app = App(name="install", version_flags=[])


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

    After a total loss, --restore brings back the store, the volumes and the
    images, and ends when the applications respond. Repeat it to continue.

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
    snapshot.validate()
    file = snapshot.secret_file
    secrets = read_secret_lines(file) if file and not snapshot.restore else None
    identity = Identity(
        name=name,
        host=host,
        public_ip=public_ip,
        containerd=containerd,
        release_keys=read_key_options(release_keys),
        trusted_keys=read_trust_options(trust_keys),
    )
    with changing_machine("install", _WITHOUT_SYSTEMD) as layout:
        if snapshot.restore:
            from decube.cli.installation.restore import restore_installation

            restore_installation(layout, identity, given, snapshot, output, dry_run=dry_run)
        else:
            plan = plan_install(layout, identity, given, None, report_wait, secrets)
            execute_plan(layout, plan, output, dry_run=dry_run)
