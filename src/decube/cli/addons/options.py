"""The options of `decube addons enable`. They are kept on the workload, for later calls."""

from dataclasses import dataclass
from ipaddress import ip_network
from typing import TYPE_CHECKING, Annotated, Final

import msgspec
from cyclopts import Parameter

from decube.kit.durations import parse_duration
from decube.kit.errors import Conflict, Invalid
from decube.model.addons.names import IMAGE_ANNOTATION
lazy from decube.kube.addons.manifests import container_of, flag_of, image_of, set_image

if TYPE_CHECKING:
    from decube.cli.addons.catalogue import Addon
    from decube.client.kubernetes.resource import Object

_ANNOTATION: Final = "decube.io/addon-options"
_ENTRY_POINTS: Final = ("web", "websecure")
_VALUES_MAX: Final = 200


class KeptOptions(msgspec.Struct, omit_defaults=True):
    """What earlier calls have chosen, besides the image."""

    trusted_proxies: tuple[str, ...] = ()
    upload_timeout: str = ""
    arguments: tuple[str, ...] = ()

    def all_arguments(self) -> list[str]:
        """Return the arguments of the container that these options stand for."""
        settings = {}
        if self.trusted_proxies:
            networks = ",".join(self.trusted_proxies)
            settings["forwardedheaders.trustedips"] = settings["proxyprotocol.trustedips"] = (
                networks
            )
        if self.upload_timeout:
            settings["transport.respondingtimeouts.readtimeout"] = self.upload_timeout
        return [
            f"--entrypoints.{entry_point}.{name}={value}"
            for entry_point in _ENTRY_POINTS
            for name, value in settings.items()
        ] + list(self.arguments)


@Parameter(name="*", negative=(), group="Options that later calls and upgrades keep")
@dataclass(frozen=True, kw_only=True)
class AddonOptions:
    """The options of one call."""

    image: Annotated[str, Parameter(help="An image instead of the pinned one.")] = ""
    trusted_proxy: Annotated[
        tuple[str, ...],
        Parameter(help="The address or network of a load balancer that names the real client."),
    ] = ()
    no_trusted_proxy: Annotated[bool, Parameter(help="Forget the trusted proxies.")] = False
    upload_timeout: Annotated[
        str, Parameter(help="How long a client may take to send a request; at first 1h.")
    ] = ""
    argument: Annotated[
        tuple[str, ...],
        Parameter(help="A further flag of its program.", allow_leading_hyphen=True),
    ] = ()
    no_argument: Annotated[bool, Parameter(help="Forget the further flags.")] = False

    def apply_to(self, addon: Addon, installed: Object | None) -> None:
        """Set these options, and the earlier ones of the `installed` workload, in the manifests.

        Raises `Invalid` and `Conflict`.
        """
        self._require_applicable(addon)
        if not addon.workloads:
            return
        workload = addon.workloads[0].obj
        earlier = (installed["metadata"].get("annotations") if installed else None) or {}
        annotations, container = {}, container_of(workload)
        if (image := self.image or earlier.get(IMAGE_ANNOTATION, "")) not in (
            "",
            image_of(workload),
        ):
            annotations[IMAGE_ANNOTATION] = image
            set_image(workload, image)
        options = self._merge(_read_kept(earlier.get(_ANNOTATION, "{}")))
        if options != KeptOptions():
            annotations[_ANNOTATION] = msgspec.json.encode(options).decode()
            arguments = (*container["args"], *options.all_arguments())
            container["args"] = list({flag_of(text): text for text in arguments}.values())
        if annotations:
            workload["metadata"].setdefault("annotations", {}).update(annotations)

    def _require_applicable(self, addon: Addon) -> None:
        if not self.image.isprintable() or " " in self.image:
            raise Invalid(f'--image is not the name of an image: "{self.image}"', field="image")
        if self.image and len(addon.workloads) != 1:
            raise Invalid(
                f"--image does not apply to {addon.name}, which has {len(addon.workloads)} images",
                field="image",
                hint="for a mirror, see `decube manual nodes#registries`",
            )
        has_traefik = addon.name in ("ingress", "gateway")
        for flag, value, applies, is_forgotten in (
            ("trusted-proxy", self.trusted_proxy, has_traefik, self.no_trusted_proxy),
            ("upload-timeout", self.upload_timeout, has_traefik, False),
            ("argument", self.argument, bool(addon.workloads), self.no_argument),
        ):
            if value and not applies:
                raise Invalid(f"--{flag} does not apply to {addon.name}", field=flag)
            if value and is_forgotten:
                raise Invalid(f"give either --{flag} or --no-{flag}", field=flag)
            if len(value) > _VALUES_MAX:
                raise Invalid(f"--{flag} is too long, or given too often", field=flag)

    def _merge(self, kept: KeptOptions) -> KeptOptions:
        if self.trusted_proxy or self.no_trusted_proxy:
            listed = (text for value in self.trusted_proxy for text in value.split(","))
            kept.trusted_proxies = tuple(dict.fromkeys(map(_read_network, listed)))
        if self.upload_timeout:
            kept.upload_timeout = _read_timeout(self.upload_timeout)
        if self.argument or self.no_argument:
            kept.arguments = tuple(map(_read_argument, self.argument))
        return kept


def _read_kept(text: str) -> KeptOptions:
    try:
        return msgspec.json.decode(text, type=KeptOptions)
    except msgspec.DecodeError as error:
        hint = "correct it, or remove it to forget the earlier options"
        raise Conflict(f"the annotation {_ANNOTATION} is damaged: {error}", hint=hint) from error


def _read_network(text: str) -> str:
    try:
        network = ip_network(text.strip())
    except ValueError as error:
        message = f'--trusted-proxy needs an address or a network like 10.0.0.0/24, not "{text}"'
        raise Invalid(message, field="trusted-proxy") from error
    if network.prefixlen == 0:
        message = f"with --trusted-proxy {text}, every client could claim any address"
        raise Invalid(message, field="trusted-proxy", hint="name only your load balancers")
    return str(network)


def _read_timeout(text: str) -> str:
    try:
        seconds = int(parse_duration(text).seconds)
    except ValueError as error:
        raise Invalid(f"--upload-timeout: {error}", field="upload-timeout") from error
    if seconds < 1:
        raise Invalid("--upload-timeout must be at least 1s", field="upload-timeout")
    return f"{seconds}s"


def _read_argument(text: str) -> str:
    if not text.startswith("--") or not text.isprintable():
        raise Invalid(f'--argument needs a flag like --name=value, not "{text}"', field="argument")
    return text
