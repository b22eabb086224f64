"""The options of `decube deploy` that say what to deploy. Later deployments keep most of them."""

import os
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any, Literal

from cyclopts import Parameter

from decube.cli.applications.selection import Environment
from decube.kit.errors import Invalid

Domains = Annotated[
    tuple[str, ...],
    Parameter(help="Serve it at HOST, or SERVICE:PORT=HOST. Later deployments keep it."),
]


@Parameter(name="*", negative=())
@dataclass(frozen=True, kw_only=True)
class DeployOptions:
    """What to deploy, and under which domains."""

    file: Annotated[
        tuple[Path, ...],
        Parameter(
            name=["--file", "-f"],
            help="A Compose file; later ones override earlier ones. Later deployments keep it.",
        ),
    ] = ()
    no_file: Annotated[bool, Parameter(help="Forget the Compose files of earlier flags.")] = False
    env_file: Annotated[
        tuple[Path, ...],
        Parameter(
            help="Variables for the Compose file, instead of .env. Later deployments keep it."
        ),
    ] = ()
    no_env_file: Annotated[bool, Parameter(help="Forget an earlier --env-file.")] = False
    variables: Annotated[
        Literal["cluster", "local"] | None,
        Parameter(help="Which values count where this machine's differ from the cluster's."),
    ] = None
    profile: Annotated[
        tuple[str, ...], Parameter(help="A profile to enable. Later deployments keep it.")
    ] = ()
    no_profile: Annotated[bool, Parameter(help="Forget the profiles of earlier flags.")] = False
    name: Annotated[
        str, Parameter(help="The application's name; by default the file's or the directory's.")
    ] = ""
    environment: Environment = ""
    domain: Domains = ()
    no_domain: Annotated[bool, Parameter(help="Forget the domains of earlier flags.")] = False
    certificate: Annotated[
        Literal["auto", "acme", "cluster-ca", "none"] | None,
        Parameter(help="Who issues the certificates; auto is cluster-ca for private names."),
    ] = None
    no_wait: Annotated[
        bool, Parameter(help="Neither check nor wait for what the domains need.")
    ] = False

    def validate(self) -> None:
        """Raise `Invalid` for options that contradict each other."""
        for flag, values, is_forgotten in (
            ("file", self.file, self.no_file),
            ("env-file", self.env_file, self.no_env_file),
            ("profile", self.profile, self.no_profile),
            ("domain", self.domain, self.no_domain),
        ):
            if values and is_forgotten:
                raise Invalid(f"give either --{flag} or --no-{flag}", field=flag)

    def flags(self, earlier: dict[str, Any]) -> dict[str, Any]:
        """Return the profiles and the options of `x-decube` of these flags, or of earlier ones."""
        flags = dict(earlier)
        if self.no_domain:
            flags.pop("domains", None)
            flags.pop("certificate", None)
        if self.no_profile:
            flags.pop("profiles", None)
        if self.domain:
            flags["domains"] = list(self.domain)
        if self.certificate:
            flags["certificate"] = self.certificate
        if profiles := self.profiles():
            flags["profiles"] = profiles
        return flags

    def profiles(self) -> list[str]:
        """Return the profiles that this call names, by flags or by Compose's variable."""
        named = self.profile or os.environ.get("COMPOSE_PROFILES", "").split(",")
        return sorted({name.strip() for name in named} - {""})

    def files(self) -> tuple[Path, ...]:
        """Return the Compose files that this call names, by flags or by Compose's variable."""
        separator = os.environ.get("COMPOSE_PATH_SEPARATOR") or os.pathsep
        listed = os.environ.get("COMPOSE_FILE", "").split(separator)
        return self.file or tuple(Path(name) for name in listed if name)
