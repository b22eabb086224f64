"""Builds the environment in which git reaches one repository, and nothing else.

As for webhooks, the host is resolved once, git connects only to addresses that passed the check,
and follows no redirect. It inherits no configuration, credential helper, SSH agent or key of the
server's user. A token is in its environment and a key in a private file, never in an argument.
"""

from __future__ import annotations

import base64
import os
import shlex
import shutil
from ipaddress import ip_network
from typing import TYPE_CHECKING, Final

from decube.kit.crypto.trust import system_ca_file
from decube.kit.errors import Denied, Unavailable
from decube.kit.net.denied_addresses import denial_reason, read_address
from decube.kit.net.proxies import proxy_url_for
from decube.notifications.webhooks import numeric_addresses, resolve

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from decube.config.sections.jobs import GitSettings
    from decube.jobs.sources.types import SourceSpec
    from decube.jobs.sources.urls import GitUrl

_SSH_PORT: Final = 22
_USERNAME_DEFAULT: Final = "x-access-token"
"""GitHub's. GitLab and Gitea accept any name with a token."""
_CONFIG: Final = {
    "core.hooksPath": os.devnull,
    "credential.helper": "",
    "fetch.unpackLimit": "1",  # one pack, so that the limit of a file's size covers it all
    "gc.auto": "0",
    "maintenance.auto": "false",
    "http.followRedirects": "false",
    "pack.threads": "1",
    "core.fsync": "none",
}
_SSH_OPTIONS: Final = (
    *("BatchMode=yes", "IdentitiesOnly=yes", "IdentityAgent=none", "IdentityFile=key"),
    *("PreferredAuthentications=publickey", "StrictHostKeyChecking=yes", "CheckHostIP=no"),
    *("UserKnownHostsFile=known_hosts", f"GlobalKnownHostsFile={os.devnull}", "UpdateHostKeys=no"),
)


def require_program(name: str, package: str) -> str:
    """Return the path of a program. Raises `Unavailable`."""
    if path := shutil.which(name):
        return path
    raise Unavailable(
        f"the leading server has no program {name}: install the package {package} on each server",
        reason="ProgramMissing",
    )


def basic_credentials(spec: SourceSpec, token: str) -> str:
    """Return a token as HTTP's basic authentication sends it."""
    return base64.b64encode(f"{spec.username or _USERNAME_DEFAULT}:{token}".encode()).decode()


class Transport:
    """The route to one repository. Its files are in `directory`, where git must run."""

    def __init__(self, url: GitUrl, settings: GitSettings, directory: Path) -> None:
        self._url = url
        self._allowed = [ip_network(network) for network in settings.allowed_networks]
        origin = f"{url.scheme}://{_bracketed(url.host)}:{url.port}"
        self._proxy = proxy_url_for(origin, os.environ) if settings.use_proxy else ""
        self._directory = directory

    @property
    def needs_pinning(self) -> bool:
        """Whether git must be kept from resolving the host, by `http.curloptResolve`."""
        url = self._url
        return url.scheme != "ssh" and not self._proxy and not numeric_addresses(url.host)

    async def environment(self, spec: SourceSpec, credential: str) -> dict[str, str]:
        """Return all variables of git. Raises `Denied`, `Unavailable` and `OSError`."""
        addresses = await self._allowed_addresses()
        variables = {
            "PATH": os.environ.get("PATH", os.defpath),
            "HOME": str(self._directory),
            "LC_ALL": "C",
            "GIT_DIR": "repository",
            "GIT_ALLOW_PROTOCOL": self._url.scheme,
            "GIT_CONFIG_NOSYSTEM": "1",
            "GIT_TERMINAL_PROMPT": "0",
        }
        config = dict(_CONFIG)
        if self._url.scheme == "ssh":
            command = self._ssh_command(spec, credential, addresses[0])
            variables |= {"GIT_SSH_COMMAND": command, "GIT_SSH_VARIANT": "ssh"}
        else:
            config |= self._http_config(spec, credential, addresses)
        for index, (key, value) in enumerate(config.items()):
            variables |= {f"GIT_CONFIG_KEY_{index}": key, f"GIT_CONFIG_VALUE_{index}": value}
        return variables | {"GIT_CONFIG_COUNT": str(len(config))}

    async def _allowed_addresses(self) -> list[str]:
        """Return the addresses that git may use, IPv4 first. A proxy can choose any of them."""
        host = self._url.host
        try:
            found = numeric_addresses(host) or await resolve(host, self._url.port)
        except OSError as error:
            if self._proxy:  # often only it can resolve the name
                return []
            raise Unavailable(f"cannot resolve {host}: {error}", reason="Unreachable") from error
        reasons = {text: denial_reason(read_address(text), self._allowed) for text in found}
        allowed = [address for address, reason in reasons.items() if not reason]
        if not allowed or (self._proxy and len(allowed) < len(reasons)):
            causes = ", ".join(f"{address} is {why}" for address, why in reasons.items() if why)
            raise Denied(
                f"nothing is fetched from {host}: {causes}; jobs.git.allowed_networks permits it",
                reason="AddressDenied",
            )
        return sorted(allowed, key=lambda address: ":" in address)

    def _http_config(
        self, spec: SourceSpec, token: str, addresses: Sequence[str]
    ) -> dict[str, str]:
        config = {"http.proxy": self._proxy}
        if self.needs_pinning:
            pinned = ",".join(map(_bracketed, addresses))
            config["http.curloptResolve"] = f"{self._url.host}:{self._url.port}:{pinned}"
        if token:
            config["http.extraHeader"] = f"Authorization: Basic {basic_credentials(spec, token)}"
        if ca_file := self._write_private("ca.pem", spec.ca) if spec.ca else system_ca_file():
            config["http.sslCAInfo"] = ca_file
        return config

    def _ssh_command(self, spec: SourceSpec, key: str, address: str) -> str:
        url = self._url
        program = require_program("ssh", "openssh-client")
        self._write_private("key", key)
        self._write_private("known_hosts", spec.known_hosts)
        alias = url.host if url.port == _SSH_PORT else f"[{url.host}]:{url.port}"
        options = (*_SSH_OPTIONS, f"HostName={read_address(address)}", f"HostKeyAlias={alias}")
        return shlex.join((program, "-F", os.devnull, *(f"-o{option}" for option in options)))

    def _write_private(self, name: str, text: str) -> str:
        path = self._directory / name
        path.touch(0o600)
        path.write_text(text, encoding="utf-8")
        return str(path)


def _bracketed(host: str) -> str:
    return f"[{host}]" if ":" in host else host
