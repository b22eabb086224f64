"""Validates the options of `decube https enable`, reads their files, and stores the settings."""

import base64
import re
import ssl
from pathlib import Path
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

import msgspec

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


async def store_settings(api: "KubernetesClient", settings: https.AcmeSettings) -> None:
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
