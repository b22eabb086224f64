"""Finds the labels that ask a reverse proxy to restrict access to a service.

The ingress controller reads no labels, so a domain would open such a service to all. A password of
Traefik's `basicauth` is passed on to it. Whatever else is not known to be harmless counts as a
restriction. No value reaches a message: it may be a password.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from decube.applications.compose.options import read_service_options
from decube.model.addons import sites

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.applications.compose.project import Findings, Project, Service

_HARMLESS_MIDDLEWARES: Final = frozenset({
    "compress", "contenttype", "errors", "headers", "redirectregex", "redirectscheme", "retry",
    "stripprefix", "stripprefixregex",
})  # fmt: skip
_PASSWORD: Final = "basicauth"  # noqa: S105 - a kind of middleware
_PASSWORD_OPTIONS: Final = frozenset({"users", "realm", "removeheader"})
_PUBLIC_ENTRY_POINT: Final = re.compile(r"(web|https?)?[-_]?(secured?|insecure|https?)?")
_ONLY_HOSTS: Final = re.compile(r"(host(regexp|sni)?\([^()]*\)|pathprefix\(.\/.\)|[\s()|&])*")
_MIDDLEWARE: Final = re.compile(r"traefik\.(?:http|tcp)\.middlewares\.([^.]+)\.([^.]+).*")
_ROUTER: Final = re.compile(r"traefik\.(?:http|tcp)\.routers\.[^.]+\.(.+)")
_RESTRICTION: Final = re.compile(
    r"traefik\.(.+\.)?frontend\.(auth|whitelist|ratelimit).*"  # Traefik 1
    r"|com\.github\.nginx-proxy\.nginx-proxy\.ssl_verify_client"
    r"|swag_auth.*|tinyauth\..*"
)
_CADDY: Final = re.compile(r"caddy(?:_\d+)?\.(?:\d+_)?(.+)")
_HARMLESS_IN_CADDY: Final = re.compile(
    r"(reverse_proxy|encode|header|log|redir|email|acme_\w+|tls(?!.*client_auth))(_\d+)?(\..*)?"
)
_VARIABLES: Final = {"NETWORK_ACCESS": ("external",), "VIRTUAL_PATH": ("/",)}
"""Those of nginx-proxy, with the values that restrict nothing."""


def check_proxy_labels(
    project: Project, service: Service, findings: Findings, *, has_domain: bool
) -> None:
    """Record the restrictions of a service. Without a domain, no proxy serves it at all."""
    labels = _labels_of(service)
    middlewares = _middleware_kinds(project) if labels else {}
    applied = _password_middleware(project, service) if has_domain else ""
    keys = [
        service.path(f"{section}.{name}")
        for (section, name), value in labels.items()
        if _is_restriction(name.lower(), value.lower(), middlewares, applied)
    ]
    variables = service.model.get("environment") or {}
    keys += [
        service.path(f"environment.{name}")
        for name, harmless in _VARIABLES.items()
        if variables.get("VIRTUAL_HOST") and variables.get(name) not in (None, "", *harmless)
    ]
    for key in keys:
        if has_domain:
            findings.error(
                key,
                "the ingress controller cannot apply this restriction, and would serve all "
                "requests: put a proxy that does in front of the service, and give that the domain",
            )
        else:
            findings.warn(key, "no proxy reads this restriction")


def read_password(project: Project, service: Service, findings: Findings) -> dict[str, bytes]:
    """Return the content of the Secret that protects a service's domains; {} if it needs none."""
    passwords, key = read_service_options(service).passwords, service.path("x-decube.passwords")
    name, options = _password_middleware(project, service), {}
    try:
        entries = [sites.hash_user(user, password) for user, password in passwords.items()]
        if name:
            key = service.path(f"labels.traefik.http.middlewares.{name}.{_PASSWORD}.users")
            options = _password_options(project, name)
            entries += sites.parse_users(options["users"])
        users = sites.parse_users("\n".join(entries)) if entries else []
    except ValueError as error:
        findings.error(key, str(error))
        return {}
    content = {sites.USERS_KEY: "\n".join(users).encode()} if users else {}
    if options.get("removeheader", "").lower() in ("true", "1"):
        content[sites.REMOVE_HEADER_KEY] = b"true"
    return content


def _password_middleware(project: Project, service: Service) -> str:
    """Return the middleware with the password of a service, if it has just one that applies."""
    labels = {name.lower(): value for (_, name), value in _labels_of(service).items()}
    kinds = _middleware_kinds(project) if labels else {}
    used = {
        name
        for label, value in labels.items()
        if (router := _ROUTER.fullmatch(label)) and router[1] == "middlewares"
        for name in _listed_middlewares(value.lower())
        if kinds.get(name) == {_PASSWORD}
    }
    if len(used) != 1:
        return ""
    options = _password_options(project, name := used.pop())
    return name if "users" in options and options.keys() <= _PASSWORD_OPTIONS else ""


def _password_options(project: Project, middleware: str) -> dict[str, str]:
    """Return the options of a middleware; none if services define it differently."""
    prefix, options = f"traefik.http.middlewares.{middleware}.{_PASSWORD}.", dict[str, str]()
    for service in project.services:
        for (_, name), value in _labels_of(service).items():
            option = name.lower().removeprefix(prefix)
            if option != name.lower() and options.setdefault(option, value) != value:
                return {}
    return options


def _listed_middlewares(value: str) -> list[str]:
    items = (item.strip() for item in value.split(","))
    return [re.sub("@(docker|swarm)$", "", item) for item in items if item]


def _labels_of(service: Service) -> dict[tuple[str, str], str]:
    sections = {
        "labels": service.model.get("labels"),
        "deploy.labels": service.deploy.get("labels"),
    }
    return {
        (section, name): str(value or "")
        for section, entries in sections.items()
        for name, value in sorted((entries or {}).items())
    }


def _middleware_kinds(project: Project) -> dict[str, set[str]]:
    kinds: dict[str, set[str]] = {}
    for service in project.services:
        for _, name in _labels_of(service):
            if match := _MIDDLEWARE.fullmatch(name.lower()):
                kinds.setdefault(match[1], set()).add(match[2])
    return kinds


def _is_restriction(
    name: str, value: str, middlewares: Mapping[str, set[str]], applied: str
) -> bool:
    if router := _ROUTER.fullmatch(name):
        if router[1] == "middlewares":
            kinds = (
                middlewares.get(item) for item in _listed_middlewares(value) if item != applied
            )
            return not all(kind and kind <= _HARMLESS_MIDDLEWARES for kind in kinds)
        return _is_restricted_router(router[1], value)
    if middleware := _MIDDLEWARE.fullmatch(name):
        # The proxy's own settings can attach it to an entry point.
        return middleware[1] != applied and middleware[2] not in _HARMLESS_MIDDLEWARES
    if caddy := _CADDY.fullmatch(name):
        has_matcher = caddy[1].startswith("reverse_proxy") and value.startswith(("/", "@"))
        return has_matcher or not _HARMLESS_IN_CADDY.fullmatch(caddy[1])
    if name.startswith("traefik.") and name.endswith("frontend.rule"):
        return not value.startswith("host") or ";" in value
    return bool(_RESTRICTION.fullmatch(name))


def _is_restricted_router(option: str, value: str) -> bool:
    items = [item.strip() for item in value.split(",") if item.strip()]
    match option:
        case "entrypoints":
            return bool(items) and not any(map(_PUBLIC_ENTRY_POINT.fullmatch, items))
        case "rule":
            return not _ONLY_HOSTS.fullmatch(value)
        case _:
            return option == "tls.options" and value not in ("", "default")
