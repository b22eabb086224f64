"""Where an installation keeps its files, and the record of what was installed."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from decube.cri.containerd_paths import ContainerdPaths, read_installed_paths
from decube.kit.errors import Invalid, system_reason
from decube.kit.files import replace_file
from decube.model.joining import Role as Role  # noqa: PLC0414 - part of this module's interface

STORE_LOCATION_FILE: Final = "store-location"
RELEASE_KEYS_FILE: Final = "release-keys"
SERVER_USER: Final = "decube"
JOB_USER: Final = "decube-jobs"
UNITS: Final[dict[Role, str]] = {
    "server": "decube.service",
    "node": "decube-agent.service",
    "executor": "decube-executor.service",
}
"""The systemd unit of each role, in the order in which they start."""
CONTAINERD_UNIT: Final = "decube-containerd.service"
UPGRADE_UNIT: Final = "decube-upgrade.service"
UPDATER_UNIT: Final = "decube-updater.service"


class Installation(msgspec.Struct, frozen=True, kw_only=True):
    """What `decube install` or `decube join` has set up on this machine. It has no secrets."""

    name: str
    host: str
    """The address by which other machines reach this one."""
    roles: tuple[Role, ...]
    command: str = ""
    """The program `decube` of a virtual environment; "" if the units run the current release."""
    joined: str = ""
    """The address that `decube join` was given; "" on the first server."""
    node_ip: str = ""
    """The address of the node; "" if the agent takes that of its route to the server."""
    public_ip: str = ""
    """The value of `--public-ip`."""
    rest_urls: tuple[str, ...] = ()
    """The REST APIs that the executor calls first."""
    containerd: str = ""
    """The program that `CONTAINERD_UNIT` runs; "" if the machine has its own runtime."""


@dataclass(frozen=True)
class Layout:
    """The paths of an installation. Tests put them below another root."""

    root: Path = Path("/")

    @property
    def releases(self) -> Path:
        """The directory of the unpacked releases, each named by its id."""
        return self.root / "opt/decube/releases"

    @property
    def current_release(self) -> Path:
        """The symbolic link to the release that the units run."""
        return self.root / "opt/decube/current"

    @property
    def package(self) -> Path:
        """The release that the package manager has installed."""
        return self.root / "opt/decube/package"

    @property
    def upgrade_record(self) -> Path:
        """The file with the state of the latest upgrade."""
        return self.root / "opt/decube/upgrade.json"

    @property
    def updater_data(self) -> Path:
        """The directory of the updater's state and download."""
        return self.root / "opt/decube/updater"

    @property
    def command(self) -> Path:
        """The symbolic link that puts `decube` on `PATH`."""
        return self.root / "usr/local/bin/decube"

    @property
    def sudo_command(self) -> Path:
        """A second link, for a sudo that does not search `/usr/local/bin`. Packages use `bin`."""
        return self.root / "usr/sbin/decube"

    @property
    def configuration(self) -> Path:
        """The directory of the files that an operator edits."""
        return self.root / "etc/decube"

    @property
    def settings(self) -> Path:
        """The configuration file of the server."""
        return self.configuration / "config.yaml"

    @property
    def environment(self) -> Path:
        """The optional file with variables for all services, such as credentials of a bucket."""
        return self.configuration / "environment"

    @property
    def release_keys(self) -> Path:
        """The optional file with the public keys that sign releases."""
        return self.configuration / RELEASE_KEYS_FILE

    @property
    def trusted_keys(self) -> Path:
        """The optional file with the public keys whose releases the updater installs."""
        return self.configuration / "trusted-keys"

    @property
    def manifests(self) -> Path:
        """The directory of the manifests that the server applies."""
        return self.configuration / "manifests"

    @property
    def images(self) -> Path:
        """The directory of the image archives that the agent imports."""
        return self.configuration / "images"

    @property
    def containerd_settings(self) -> Path:
        """The configuration file of DeCube's own containerd."""
        return self.configuration / "containerd.toml"

    @property
    def containerd_imports(self) -> Path:
        """The optional directory of files that add to it, such as those of NVIDIA's toolkit."""
        return self.configuration / "containerd.d"

    @property
    def record(self) -> Path:
        """The file of the `Installation`."""
        return self.configuration / "installation.json"

    @property
    def units(self) -> Path:
        """The directory of the systemd units."""
        return self.root / "etc/systemd/system"

    @property
    def users(self) -> Path:
        """The file from which systemd creates the users."""
        return self.root / "etc/sysusers.d/decube.conf"

    @property
    def server_data(self) -> Path:
        """The data directory of the server."""
        return self.root / "var/lib/decube"

    @property
    def admin_kubeconfig(self) -> Path:
        """The file with the certificate of an administrator, which the server writes."""
        return self.server_data / "kubernetes/kubeconfig"

    @property
    def server_logs(self) -> Path:
        """The directory for log files of the server, which logs to the journal by default."""
        return self.root / "var/log/decube"

    @property
    def agent_data(self) -> Path:
        """The data directory of the agent, with the local volumes."""
        return self.server_data / "agent"

    @property
    def volumes(self) -> Path:
        """The directory of the local volumes."""
        return self.agent_data / "storage"

    @property
    def agent_kubeconfig(self) -> Path:
        """The file with the node's certificate."""
        return self.agent_data / "kubeconfig"

    @property
    def executor_data(self) -> Path:
        """The directory of the executor's credentials and runs."""
        return self.root / "var/lib/decube-executor"

    @property
    def executor_runs(self) -> Path:
        """The executor's `--data-dir`, in which it accepts no other files."""
        return self.executor_data / "runs"

    @property
    def executor_token(self) -> Path:
        """The file with the executor's token."""
        return self.executor_data / "token"

    @property
    def executor_ca(self) -> Path:
        """The file with the CA that the executor trusts."""
        return self.executor_data / "ca.crt"

    @property
    def job_home(self) -> Path:
        """The home directory of `JOB_USER`."""
        return self.root / "var/lib/decube-jobs"

    def containerd_paths(self) -> ContainerdPaths:
        """Return the paths of DeCube's own containerd. Earlier releases gave it the machine's."""
        return read_installed_paths(self.containerd_settings)

    def program(self, installation: Installation) -> Path:
        """Return the program `decube` that the units of an installation run."""
        return Path(installation.command or self.current_release / "bin/decube")

    def read_installation(self) -> Installation | None:
        """Return what is installed, None if nothing is. Raises `Invalid`."""
        try:
            return msgspec.json.decode(self.record.read_bytes(), type=Installation)
        except FileNotFoundError:
            return None
        except OSError as error:
            raise Invalid(f"cannot read {self.record}: {system_reason(error)}") from error
        except msgspec.DecodeError as error:
            raise Invalid(f"{self.record} is damaged: {error}") from error

    def write_installation(self, installation: Installation) -> None:
        """Record what is installed. Raises `OSError`."""
        content = msgspec.json.format(msgspec.json.encode(installation)) + b"\n"
        self.configuration.mkdir(mode=0o755, parents=True, exist_ok=True)
        replace_file(self.record, content, mode=0o644)
