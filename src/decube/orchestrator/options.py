"""Control plane options that correspond to flags of kube-apiserver and kube-controller-manager."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Invalid
from decube.model.virtual_addresses import VirtualAddressConfig

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from decube.apiserver.identity.token_key import TokenSigningKey
    from decube.model.reserved_addresses import ReservedAddressFields
    from decube.registry.admission.plugin_names import DisabledPlugins

ALL_CONTROLLERS: Final = "*"
SCHEDULER: Final = "scheduler"


@dataclass(frozen=True, slots=True, kw_only=True)
class ChartOptions:
    """How the leader downloads Helm charts, and where it runs Helm."""

    directory: Path
    """The absolute parent of Helm's temporary homes, which have tokens and secret values."""
    allowed_networks: tuple[str, ...] = ()
    use_proxy: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class ControlPlaneOptions:
    """Control plane settings that tests override. The defaults are the production values."""

    controllers: tuple[str, ...] = (ALL_CONTROLLERS,)
    """Like `--controllers`: `*`, `NAME` and `-NAME`. kube-apiserver's own ones always run."""
    disabled_plugins: DisabledPlugins = frozenset()
    token_key: TokenSigningKey | None = None
    """None derives the key from the cluster's secret."""
    terminal_pods_max: int = 12_500
    """Like `--terminated-pod-gc-threshold`."""
    client_ca_pem: str = ""
    """The CA of client certificates, for extension servers, if it is not the cluster's CA."""
    has_dns: bool = True
    """Whether there is the Service `kube-dns`, which agents serve."""
    has_volume_snapshots: bool = False
    """Whether `snapshot.storage.k8s.io` is served without its CRDs, unlike in Kubernetes."""
    reserved: ReservedAddressFields | None = None
    """What this server reserves. None lets Services have any address, as in Kubernetes."""
    virtual_addresses: VirtualAddressConfig = field(default_factory=VirtualAddressConfig)
    charts: ChartOptions | None = None
    """None installs no HelmCharts."""
    monitoring_directory: Path | None = None
    """For the history of usage and the logs of deleted pods. None keeps neither."""

    def is_controller_enabled(self, name: str) -> bool:
        """Return whether `--controllers` enables the named controller, or the scheduler."""
        selected = self.controllers
        return f"-{name}" not in selected and (name in selected or ALL_CONTROLLERS in selected)


DEFAULT_OPTIONS: Final = ControlPlaneOptions()


def validate_controller_selection(selection: Sequence[str]) -> None:
    """Raise `Invalid` if a value of `--controllers` has an unknown name."""
    names = {name.removeprefix("-") for name in selection if name != ALL_CONTROLLERS}
    if not names:
        return
    from decube.controllers.manager import controller_names  # noqa: PLC0415 - slow

    known = sorted((*controller_names(), SCHEDULER))
    if unknown := sorted(names.difference(known)):
        raise Invalid(f'there is no controller "{unknown[0]}": the names are {", ".join(known)}')
