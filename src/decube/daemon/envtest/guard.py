"""Authentication and authorization as kube-apiserver's flags configure them."""

from __future__ import annotations

import csv
from pathlib import Path
from typing import TYPE_CHECKING, Final, override

from decube.access.authorization.rules import EVERYTHING
from decube.access.control import AlwaysOnGuard
from decube.access.users import User, groups_of_user
from decube.kit.errors import Invalid, Unauthenticated, system_reason
from decube.kit.http.messages import bearer_token
from decube.kit.text import decode

if TYPE_CHECKING:
    from collections.abc import Awaitable, Sequence

    from decube.access.authorization.rules import Rule
    from decube.access.control import AccessControl
    from decube.access.guard import RequestCredentials
    from decube.access.permissions import Attributes
    from decube.daemon.envtest.api_server_flags import ApiServerFlags

_TOKEN_COLUMNS_MIN: Final = 3


class FlagGuard(AlwaysOnGuard):
    """Adds `--token-auth-file`, `--anonymous-auth` and `--authorization-mode=AlwaysAllow`."""

    def __init__(self, access: AccessControl, flags: ApiServerFlags) -> None:
        """Raise `Invalid` for a file that cannot be used."""
        super().__init__(access)
        self._always_allows = flags.always_allows
        # As upstream, because everybody would be an administrator otherwise.
        self._accepts_anonymous = flags.anonymous_auth and not flags.always_allows
        file = flags.token_auth_file
        self._users_by_token = _read_token_file(Path(file)) if file else {}

    @override
    def authenticate(self, credentials: RequestCredentials) -> User | Awaitable[User]:
        token = bearer_token(credentials.authorization)
        if token and (user := self._users_by_token.get(token)):
            return user
        if not (credentials.authorization or credentials.certificate or self._accepts_anonymous):
            raise Unauthenticated("Unauthorized")
        return super().authenticate(credentials)

    @override
    def check(self, user: User, action: Attributes) -> None:
        if not self._always_allows:
            super().check(user, action)

    @override
    def rules_of(self, user: User, namespace: str) -> Sequence[Rule]:
        return EVERYTHING if self._always_allows else super().rules_of(user, namespace)


def _read_token_file(file: Path) -> dict[str, User]:
    """Read lines of `token,user,uid,"group,group"`, like `tokenfile.NewCSV`."""
    try:
        rows = list(csv.reader(decode(file.read_bytes(), errors="replace").splitlines()))
    except OSError as error:
        raise Invalid(f"--token-auth-file: cannot read {file}: {system_reason(error)}") from error
    except csv.Error as error:
        raise Invalid(f"--token-auth-file: {file} is not CSV: {error}") from error
    users = {}
    for row in filter(None, rows):
        if len(row) < _TOKEN_COLUMNS_MIN:
            raise Invalid(f"--token-auth-file: each line of {file} needs a token, a user and a uid")
        token, name, uid, *rest = row
        groups = groups_of_user(rest[0].split(",") if rest else ())
        if token:
            users[token] = User(name=name, uid=uid, groups=groups, method="token")
    return users
