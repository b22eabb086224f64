"""Validates the options of `decube https enable`, reads their files, and stores the settings."""

import base64
import re
import ssl
from dataclasses import dataclass
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final
from urllib.parse import urlsplit

import msgspec
from cyclopts import Parameter

from decube.cli.https.status import SECRETS
from decube.kit.clock import SystemClock
from decube.kit.errors import Invalid, NotFound, system_reason
from decube.kit.net.addresses import parse_address
from decube.kit.text import decode
from decube.model import https

if TYPE_CHECKING:
    from decube.client.kubernetes.client import KubernetesClient

DIRECTORIES: Final = {
    "letsencrypt": "https://acme-v02.api.letsencrypt.org/directory",
    "letsencrypt-staging": "https://acme-staging-v02.api.letsencrypt.org/directory",
}
_FILE_BYTES_MAX: Final = 256 * 1024
_CERTIFICATE: Final = re.compile(r"-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----")


def new_settings(directory: str, email: str, trust: Path | None) -> https.AcmeSettings:
    """Return the settings of a CA whose terms are agreed now. Raises `Invalid`."""
    return https.AcmeSettings(
        directory=read_directory(directory),
        terms_agreed_at=SystemClock().now().isoformat(),
        email=read_email(email),
        ca_pem=read_trust_root(trust) if trust else "",
    )


def terms_url(directory: str) -> str:
    """Return where a CA's terms are, or else its directory, which links to them."""
    return "https://letsencrypt.org/repository/" if directory in DIRECTORIES.values() else directory


async def store_settings(api: KubernetesClient, settings: https.AcmeSettings) -> None:
    """Replace the cluster's settings, and keep its account. Raises `DecubeError`."""
    data = {https.SETTINGS_KEY: base64.b64encode(msgspec.json.encode(settings)).decode()}
    try:
        await api.patch(SECRETS, https.NAMESPACE, https.SETTINGS_SECRET, {"data": data})
    except NotFound:
        secret = {"metadata": {"name": https.SETTINGS_SECRET}, "data": data}
        await api.create(SECRETS, https.NAMESPACE, secret)


def read_directory(text: str) -> str:
    """Return the URL of a CA's directory. Raises `Invalid`."""
    url = DIRECTORIES.get(text, text)
    if not re.fullmatch(r"https://[\w.:\[\]-]+(/[!-~]*)?", url, re.ASCII):
        names = ", ".join(DIRECTORIES)
        raise Invalid(f"the ACME directory must be {names}, or an https:// URL", field="directory")
    try:
        _ = urlsplit(url).port
    except ValueError as error:
        raise Invalid(f"the ACME directory is not a URL: {error}", field="directory") from error
    return url


def read_email(text: str) -> str:
    """Return an email address, or "". Raises `Invalid`."""
    if text and not re.fullmatch(r"[\w.+'=-]{1,64}@[\w-]+(\.[\w-]+)+", text, re.ASCII):
        raise Invalid(f'"{text[:80]}" is not one email address', field="email")
    return text


def read_resolver(text: str) -> str:
    """Return `IP:PORT` of a name server, or "". Raises `Invalid`."""
    for candidate in (text, f"{text}:53", f"[{text}]:53"):
        try:
            address = parse_address(candidate)
        except ValueError:
            continue
        if address.is_ip and not address.is_any:
            return str(address)
    if text:
        raise Invalid("--resolver must be an IP address, such as 9.9.9.9", field="resolver")
    return ""


def read_trust_root(file: Path) -> str:
    """Return the certificates of a PEM file, without any key in it. Raises `Invalid`."""
    text = "".join(f"{line.strip()}\n" for line in _read(file).splitlines())
    pem = "".join(f"{block}\n" for block in _CERTIFICATE.findall(text))
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=pem)
    except (OSError, ValueError, TypeError) as error:
        raise Invalid(f"{file} has no valid certificate in PEM", field="trust") from error
    return pem


def read_eab_key(file: Path) -> str:
    """Return the HMAC key of an external account in base64url. Raises `Invalid`."""
    key = _read(file).strip().rstrip("=").replace("+", "-").replace("/", "_")
    if not re.fullmatch(r"[A-Za-z0-9_-]{16,1024}", key) or len(key) % 4 == 1:
        raise Invalid(f"{file} must have only the CA's HMAC key, in base64", field="eab-key-file")
    return key


@Parameter(name="*", negative=(), group="DNS-01, for wildcards and closed ports")
@dataclass(frozen=True, kw_only=True)
class DnsOptions:
    """Where the servers may create the TXT records that prove names."""

    dns_provider: Annotated[
        str, Parameter(help="A provider of Lexicon, such as cloudflare, hetzner or ddns.")
    ] = ""
    dns_zone: Annotated[
        tuple[str, ...], Parameter(help="A zone at that provider. Can be repeated.")
    ] = ()
    dns_credentials: Annotated[
        Path | None, Parameter(help="A file with lines such as auth_token=VALUE.")
    ] = None

    def add_to(self, settings: https.AcmeSettings) -> https.AcmeSettings:
        """Return the settings with these options. Raises `Invalid`."""
        if self == DnsOptions():
            return settings
        if not (self.dns_provider and self.dns_zone and self.dns_credentials):
            raise Invalid("--dns-provider, --dns-zone and --dns-credentials need each other")
        return msgspec.structs.replace(
            settings,
            dns_provider=_read_provider(self.dns_provider),
            dns_zones=tuple(map(_read_zone, self.dns_zone)),
            dns_options=_read_credentials(self.dns_credentials),
        )


def _read_provider(name: str) -> str:
    # The client package has no Lexicon. Then the first order reports an unknown name.
    library = find_spec("lexicon")
    folder = library and library.origin and Path(library.origin).with_name("_private") / "providers"
    is_valid = re.fullmatch(r"[a-z][a-z0-9]{0,40}", name) and name not in ("auto", "localzone")
    if not is_valid or (folder and not (folder / f"{name}.py").exists()):
        hint = "see `decube manual https#wildcards`"
        raise Invalid(f'"{name[:80]}" is no DNS provider', field="dns-provider", hint=hint)
    return name


def _read_zone(text: str) -> str:
    zone = text.lower().removesuffix(".")
    if not re.fullmatch(r"(?=.{1,230}$)[a-z0-9-]+(\.[a-z0-9-]+)*", zone):
        raise Invalid(f'"{text[:80]}" is not a zone like example.com', field="dns-zone")
    return zone


def _read_credentials(file: Path) -> dict[str, str]:
    options = {}
    for number, line in enumerate(map(str.strip, _read(file).splitlines()), 1):
        if match := re.fullmatch(r"(?:--)?([A-Za-z][\w-]*)\s*=\s*(\S.*)", line):
            options[match[1].lower().replace("-", "_")] = match[2].strip("\"'")
        elif line and not line.startswith("#"):
            raise Invalid(f"line {number} of {file} is not NAME=VALUE", field="dns-credentials")
    if not options:
        raise Invalid(f"{file} has no line such as auth_token=VALUE", field="dns-credentials")
    return options


def _read(file: Path) -> str:
    try:
        with file.open("rb") as opened:
            content = opened.read(_FILE_BYTES_MAX + 1)
        if len(content) > _FILE_BYTES_MAX:
            raise Invalid(f"{file} is larger than {_FILE_BYTES_MAX // 1024} KiB")
        return decode(content)
    except OSError as error:
        raise Invalid(f"cannot read {file}: {system_reason(error)}") from error
    except ValueError as error:
        raise Invalid(f"cannot read {file}: {error}") from error
