"""Remembers the last denied requests of service accounts, for `decube why`.

Only in the memory of one server: a client that retries would turn each denial into a write.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from decube.apiserver.diagnosis.denied_request import DeniedRequest
from decube.kube.errors import StatusError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from decube.access.users import User
    from decube.apiserver.http.request_info import ResourceRequest
    from decube.kit.clock import Clock

_ACCOUNT_PREFIX: Final = "system:serviceaccount:"
_POD_NAME: Final = "authentication.kubernetes.io/pod-name"
_ACCOUNTS_MAX: Final = 1000
_REQUESTS_PER_ACCOUNT_MAX: Final = 8
_NAME_LENGTH_MAX: Final = 253
_WORD: Final = re.compile(r"[a-z0-9-]{0,63}")
"""The client chooses namespace and subresource, which `why` shows and puts into a command."""
_AGE_S_MAX: Final = 3600


class DeniedRequestLog:
    """The latest denials by the uid of their account. `authorize` raises `StatusError`."""

    def __init__(self, authorize: Callable[[User, ResourceRequest], None], clock: Clock) -> None:
        self._authorize = authorize
        self._clock = clock
        self._denials: dict[str, dict[DeniedRequest, tuple[User, ResourceRequest, float]]] = {}

    def record(self, user: User, target: ResourceRequest) -> None:
        """Note a denial, unless the user is no service account."""
        is_account = user.name.startswith(_ACCOUNT_PREFIX) and user.uid
        is_plain = all(map(_WORD.fullmatch, (target.namespace, target.subresource)))
        if not is_account or not is_plain or len(target.name) > _NAME_LENGTH_MAX:
            return
        resource = "/".join(filter(None, (target.kind.group_resource, target.subresource)))
        pod = "".join(dict(user.extra).get(_POD_NAME, ()))
        request = DeniedRequest(target.verb, resource, target.namespace, pod)
        denials = self._denials[user.uid] = self._denials.pop(user.uid, {})
        denials.pop(request, None)
        denials[request] = (user, target, self._clock.monotonic_s())
        if len(denials) > _REQUESTS_PER_ACCOUNT_MAX:
            del denials[next(iter(denials))]
        if len(self._denials) > _ACCOUNTS_MAX:
            del self._denials[next(iter(self._denials))]

    def of_account(self, uid: str) -> Iterator[DeniedRequest]:
        """Yield the recent requests that would still be denied, the latest first."""
        for request, (user, target, time_s) in reversed(self._denials.get(uid, {}).items()):
            if self._clock.monotonic_s() - time_s < _AGE_S_MAX:
                try:
                    self._authorize(user, target)
                except StatusError:
                    yield request
