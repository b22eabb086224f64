"""The annotations with which an Ingress asks the add-on `ingress` for a password or a redirect.

A password fails closed. The Ingress itself names a middleware of Traefik, which serves none of its
routes until it has that middleware.
"""

from __future__ import annotations

import base64
import hashlib
import re
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Mapping

PASSWORD_ANNOTATION: Final = "decube.io/password-secret"  # noqa: S105 - a name
REDIRECT_ANNOTATION: Final = "decube.io/redirect-to"
DENIAL_ANNOTATION: Final = "decube.io/redirect-problem"
"""Why a redirect is ignored. The status of an Ingress has no conditions."""
MIDDLEWARES_ANNOTATION: Final = "traefik.ingress.kubernetes.io/router.middlewares"
MIDDLEWARE_PREFIX: Final = "decube-password-"
PENDING_MIDDLEWARE: Final = f"{MIDDLEWARE_PREFIX}pending@file"
"""Admission replaces it. On a server that does not, it keeps the site closed."""
INGRESS_CLASS: Final = "traefik"
USERS_KEY: Final = "users"
USERS_KEYS: Final = (USERS_KEY, "auth")
"""The second is that of ingress-nginx."""
REMOVE_HEADER_KEY: Final = "removeHeader"
CLASS_ANNOTATION: Final = "kubernetes.io/ingress.class"
_LABEL: Final = r"[a-z0-9]([-a-z0-9]*[a-z0-9])?"
_NAME: Final = re.compile(rf"(?=.{{1,253}}$){_LABEL}(\.{_LABEL})*")
_USER: Final = re.compile(r"[\w.@+-]{1,64}")
_HASH: Final = re.compile(
    r"\$2[aby]\$(0[4-9]|1[0-4])\$[./A-Za-z0-9]{53}"  # Traefik pays the cost for each request.
    r"|\$apr1\$[./A-Za-z0-9]{1,8}\$[./A-Za-z0-9]{22}"
    r"|\{SHA\}[+/A-Za-z0-9]{27}="
)
_USERS_MAX: Final = 100

type Ingress = Mapping[str, Any]


def password_secret_of(ingress: Ingress) -> str | None:
    """Return the name of the Secret with the users of an Ingress, if it has a password."""
    return _annotations(ingress).get(PASSWORD_ANNOTATION)


def redirect_target_of(ingress: Ingress) -> str | None:
    """Return the host to which an Ingress sends its other hosts, if any."""
    return _annotations(ingress).get(REDIRECT_ANNOTATION)


def redirected_hosts(ingress: Ingress) -> list[str]:
    """Return the hosts that an Ingress with a target redirects."""
    hosts = (rule.get("host", "") for rule in ingress["spec"].get("rules") or ())
    return [host for host in dict.fromkeys(hosts) if host != redirect_target_of(ingress)]


def find_violation(ingress: Ingress) -> str:
    """Return why the password or redirect of an Ingress cannot work, or ""."""
    secret, target = password_secret_of(ingress), redirect_target_of(ingress)
    if secret is None and target is None:
        return ""
    classes = {ingress["spec"].get("ingressClassName"), _annotations(ingress).get(CLASS_ANNOTATION)}
    if not classes <= {None, INGRESS_CLASS}:
        annotation = REDIRECT_ANNOTATION if secret is None else PASSWORD_ANNOTATION
        return f"only the class {INGRESS_CLASS} applies {annotation}"
    if secret is not None and not _NAME.fullmatch(secret):
        return f"{PASSWORD_ANNOTATION} must be the name of a Secret"
    return "" if target is None else _find_redirect_violation(ingress, target)


def _find_redirect_violation(ingress: Ingress, target: str) -> str:
    if not _NAME.fullmatch(target):
        return f"{REDIRECT_ANNOTATION} must be a host name, such as example.com"
    hosts = redirected_hosts(ingress)
    if not hosts or not all(map(_NAME.fullmatch, hosts)):
        return f"{REDIRECT_ANNOTATION} needs a rule for another host, and none for many hosts"
    return ""


def middleware_name(ingress: Ingress) -> str:
    """Return the name of the middleware with the password of an Ingress."""
    metadata = ingress["metadata"]
    identity = f"{metadata.get('namespace')}/{metadata.get('name')}"
    return MIDDLEWARE_PREFIX + hashlib.sha256(identity.encode()).hexdigest()[:32]


def annotations_with_middleware(ingress: Ingress) -> dict[str, str]:
    """Return annotations that name the middleware of a password exactly if the Ingress has one."""
    annotations = dict(_annotations(ingress))
    listed = [name.strip() for name in annotations.get(MIDDLEWARES_ANNOTATION, "").split(",")]
    names = [name for name in listed if name and not name.startswith(MIDDLEWARE_PREFIX)]
    if password_secret_of(ingress) is not None:
        names.insert(0, f"{middleware_name(ingress)}@file")
    elif MIDDLEWARE_PREFIX not in annotations.get(MIDDLEWARES_ANNOTATION, ""):
        return annotations
    annotations[MIDDLEWARES_ANNOTATION] = ",".join(names)
    if not names:
        del annotations[MIDDLEWARES_ANNOTATION]
    return annotations


def read_users(data: Mapping[str, str]) -> list[str]:
    """Return the `USER:HASH` entries in the `data` of a Secret.

    Raises `ValueError`, whose message has no value.
    """
    try:
        values = {key: base64.b64decode(value).decode() for key, value in data.items()}
    except ValueError:
        raise ValueError("it has a value that is not text") from None
    if text := next(filter(None, map(values.get, USERS_KEYS)), ""):
        return parse_users(text)
    if "username" in values and "password" in values:
        # A file with a password usually ends with a line break, which nobody can type.
        return [hash_user(values["username"].strip(), values["password"].rstrip("\r\n"))]
    raise ValueError(f"it needs the key {USERS_KEY}, or the keys username and password")


def parse_users(text: str) -> list[str]:
    """Return the entries of an htpasswd file or list. Raises `ValueError` without any value."""
    lines = (line.strip() for line in text.splitlines() if not line.startswith("#"))
    users = [entry.strip() for line in lines for entry in line.split(",") if entry.strip()]
    if not 1 <= len(users) <= _USERS_MAX:
        raise ValueError(f"it needs 1 to {_USERS_MAX} users")
    for number, entry in enumerate(users, 1):
        user, _, hashed = entry.partition(":")
        if not _USER.fullmatch(user) or not _HASH.fullmatch(hashed):
            raise ValueError(
                f"entry {number} is not USER:HASH with MD5, SHA-1, or bcrypt of a cost up to 14"
            )
    return users


def hash_user(user: str, password: str) -> str:
    """Return the entry of a plain password, which only Secrets may hold. Raises `ValueError`."""
    if not _USER.fullmatch(user):
        raise ValueError("a user's name has up to 64 letters, digits and characters of `._@+-`")
    if not password:
        raise ValueError("a password is empty")
    # Traefik takes no plain passwords. This hash hides nothing that the same readers cannot see.
    digest = hashlib.sha1(password.encode(), usedforsecurity=False).digest()
    return f"{user}:{{SHA}}{base64.b64encode(digest).decode()}"


def _annotations(ingress: Ingress) -> Mapping[str, str]:
    return ingress["metadata"].get("annotations") or {}
