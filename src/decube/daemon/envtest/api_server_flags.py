"""The flags of kube-apiserver that its stand-in honours."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Final, get_args

import msgspec

from decube.kit.errors import Invalid
from decube.model.cluster_networks import read_service_network
from decube.registry.admission.plugin_names import AdmissionPluginName, DisabledPlugins

if TYPE_CHECKING:
    from decube.daemon.envtest.flags import Flags

_OPTIONAL_PLUGINS: Final[DisabledPlugins] = frozenset(get_args(AdmissionPluginName.__value__))
_ENABLED_PLUGINS: Final[set[str]] = {
    *_OPTIONAL_PLUGINS,
    "CertificateApproval",
    "DefaultTolerationSeconds",
    "NamespaceLifecycle",
    "NodeRestriction",
}
_AUTHORIZATION_MODES: Final = ("AlwaysAllow", "Node", "RBAC")


class ApiServerFlags(msgspec.Struct, frozen=True, kw_only=True):
    """The validated flags of an API server. Paths are absolute, or "" if they are not set."""

    advertise_address: str
    tls_cert_file: str
    tls_private_key_file: str
    client_ca_file: str
    token_auth_file: str
    authentication_config: str
    anonymous_auth: bool
    always_allows: bool
    """Whether `--authorization-mode` has `AlwaysAllow`."""
    service_account_signing_key_file: str
    service_account_issuer: str
    api_audiences: tuple[str, ...]
    service_cluster_ip_range: str
    disabled_plugins: DisabledPlugins
    controllers: tuple[str, ...]
    """From `--controllers`, which is a flag of kube-controller-manager."""


def read_api_server_flags(flags: Flags) -> ApiServerFlags:
    """Take the flags of the API, with kube-apiserver's defaults. Raises `Invalid`."""

    def take_path(name: str, default: str = "") -> str:
        path = flags.take(name, default)
        return path and str(Path(path).absolute())

    certificates = Path(flags.take("cert-dir", "/var/run/kubernetes"))
    issuer, *other_issuers = flags.take_list("service-account-issuer") or ("",)
    flags.leave("service-account-issuer", other_issuers)
    # The first has the public part of the signing key.
    flags.leave("service-account-key-file", flags.take_list("service-account-key-file")[1:])
    if not flags.take_bool("allow-privileged", default=True):
        flags.leave("allow-privileged", ("false",))
    return ApiServerFlags(
        advertise_address=flags.take("advertise-address"),
        tls_cert_file=take_path("tls-cert-file", str(certificates / "apiserver.crt")),
        tls_private_key_file=take_path("tls-private-key-file", str(certificates / "apiserver.key")),
        client_ca_file=take_path("client-ca-file"),
        token_auth_file=take_path("token-auth-file"),
        authentication_config=take_path("authentication-config"),
        anonymous_auth=flags.take_bool("anonymous-auth", default=True),
        always_allows="AlwaysAllow" in _take_authorization_modes(flags),
        service_account_signing_key_file=take_path("service-account-signing-key-file"),
        service_account_issuer=issuer,
        api_audiences=flags.take_list("api-audiences"),
        service_cluster_ip_range=_take_service_range(flags),
        disabled_plugins=_take_disabled_plugins(flags),
        controllers=flags.take_list("controllers"),
    )


def _take_authorization_modes(flags: Flags) -> tuple[str, ...]:
    """Reject other modes: if they were ignored, a test of a denial could pass without them."""
    modes = flags.take_list("authorization-mode") or ("AlwaysAllow",)
    if unsupported := [mode for mode in modes if mode not in _AUTHORIZATION_MODES]:
        raise Invalid(
            f"--authorization-mode: {unsupported[0]} is not supported",
            hint=f"the modes are {', '.join(_AUTHORIZATION_MODES)}",
        )
    return modes


def _take_service_range(flags: Flags) -> str:
    try:
        return read_service_network(flags.take("service-cluster-ip-range") or "10.0.0.0/24")
    except ValueError as error:
        raise Invalid(f"--service-cluster-ip-range: {error}") from error


def _take_disabled_plugins(flags: Flags) -> DisabledPlugins:
    enabled = set(flags.take_list("enable-admission-plugins"))
    disabled = set(flags.take_list("disable-admission-plugins"))
    if both := sorted(enabled & disabled):
        raise Invalid(
            f"{', '.join(both)} in --enable-admission-plugins and --disable-admission-plugins "
            "overlapped",
            hint="envtest disables ServiceAccount unless the second flag is set or disabled",
        )
    flags.leave("enable-admission-plugins", sorted(enabled - _ENABLED_PLUGINS))
    flags.leave("disable-admission-plugins", sorted(disabled - _OPTIONAL_PLUGINS))
    return _OPTIONAL_PLUGINS.intersection(disabled)
