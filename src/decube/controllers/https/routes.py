"""Writes the routes that Ingresses cannot express into a ConfigMap, which Traefik reads as a file.

These are the redirects to HTTPS and between domains, the way of ACME challenges to the servers, and
the web page. So users' Ingresses keep their spec, and a cluster without them has no ConfigMap.
The controller also deletes the order records that nothing has needed for a month.
"""

from __future__ import annotations

import re
from collections import defaultdict
from functools import partial
from typing import TYPE_CHECKING, Any, Final, override
from urllib.parse import urlsplit

import msgspec

from decube.controllers.https import requests
from decube.controllers.https.records import RECORD_LABEL, decode_record, read_account
from decube.controllers.https.redirects import Redirect, mentions_redirect, review_redirects
from decube.controllers.https.room import split_by_room
from decube.controllers.runtime.controller import Controller
from decube.controllers.runtime.plan import (
    CreateStep,
    EventToRecord,
    ReconcilePlan,
    plan_delete,
    plan_update,
)
from decube.controllers.runtime.watches import Watch
from decube.kit.net.addresses import Address
from decube.kube.api import ConfigMap, Namespace
from decube.kube.kinds import CONFIG_MAPS, INGRESSES, NAMESPACES, SECRETS, SERVICES
from decube.kube.metadata import annotations_of, key_of, name_of, namespace_of, uid_of
from decube.kube.teams.policy import TEAM_LABEL
from decube.model import https
from decube.model.addons import sites
from decube.model.https import ROUTES_CONFIG_MAP, CertificateProblem

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence

    from decube.controllers.https.requests import CertificateRequest
    from decube.controllers.runtime.plan import Step
    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot
    from decube.kube.api import Ingress

_KEY: Final = ("", https.NAMESPACE)
_PRIORITY: Final = 1_000_000_000
"""Above the routes of Ingresses, whose priority is the length of their rule."""
_WEB_PRIORITY: Final = 2**63 - 1001
"""The highest that Traefik accepts. Admission keeps those of Ingresses below it."""
_HOSTS_PER_ROUTER: Final = 50
_HOST_BYTES_MAX: Final = 800_000
"""The room for hosts in the ConfigMap, which holds 1 MiB."""
_REDIRECT_BYTES_MAX: Final = 200_000
_NO_ROOM: Final = "the cluster has too many hosts with certificates: no redirects and no challenges"
_RESYNC_S: Final = 600.0
_WEB_POLL_S: Final = 5.0
_UNUSED_RECORD_S: Final = 30 * 86_400
_REDIRECT: Final = {"middlewares": ["https"], "service": "noop@internal"}
_SECURE: Final = {"entryPoints": ["websecure"], "tls": {}}
_FORWARDED_HTTPS: Final = "Header(`X-Forwarded-Proto`, `https`)"
"""Traefik keeps this header only if a trusted proxy has sent it."""
_CHALLENGE: Final = r"PathRegexp(`^/\.well-known/acme-challenge/[A-Za-z0-9_-]+$`)"


def _affects_routes(namespace: CachedObject) -> bool:
    has_limit = namespace.raw_json_contains(https.LIMIT_ANNOTATION.encode())
    return namespace.key == _KEY or TEAM_LABEL in namespace.labels or has_limit


class IngressRouteController(Controller[Namespace]):
    """Keeps Traefik's file of routes in line with the Ingresses that request certificates."""

    name = "ingress-route-controller"
    kind = NAMESPACES
    watches = (
        Watch(NAMESPACES, lambda new, _: [_KEY] if _affects_routes(new) else []),
        Watch(
            INGRESSES,
            lambda *_: [_KEY],
            lambda *both: any(
                requests.mentions_certificates(i) or mentions_redirect(i) for i in both
            ),
        ),
        Watch(CONFIG_MAPS, lambda changed, _: [_KEY] if changed.name == ROUTES_CONFIG_MAP else []),
    )
    reads = (SECRETS, SERVICES)
    workers = 1

    def __init__(self, ca_pem: str, web_urls: Callable[[], Sequence[str] | None]) -> None:
        self._ca_pem = ca_pem
        self._web_urls = web_urls

    @override
    def plan(self, namespace: Namespace, snapshot: CacheSnapshot) -> ReconcilePlan:
        if name_of(namespace) != https.NAMESPACE:
            return ReconcilePlan()
        current = snapshot.get(CONFIG_MAPS, https.NAMESPACE, ROUTES_CONFIG_MAP)
        valid = list(_valid_requests(snapshot))
        web = requests.published_hosts(snapshot)
        redirects = list(review_redirects(snapshot))
        if current is None and not valid and not web and not redirects:
            return ReconcilePlan()
        routed, left_out = _split_by_room(valid)
        routes = self._routes(routed, web, snapshot)
        plan = ReconcilePlan(requeue_after_s=_WEB_POLL_S if web else _RESYNC_S)
        plan.steps += _add_redirects(routes, redirects)
        # Traefik rejects a file with an empty section.
        http = {name: section for name, section in routes.items() if section}
        data = {"routes.yaml": msgspec.json.encode({"http": http}).decode()}
        plan.events += [
            EventToRecord("RoutesFull", _NO_ROOM, is_warning=True, involved_object=ingress)
            for request in left_out
            for ingress in request.ingresses
        ]
        if current is None:
            created: ConfigMap = {
                "apiVersion": "v1",
                "kind": "ConfigMap",
                "metadata": {"namespace": https.NAMESPACE, "name": ROUTES_CONFIG_MAP},
                "data": data,
            }
            plan.steps.append(CreateStep(CONFIG_MAPS, created))
        elif current.get("data") != data:
            plan.steps.append(plan_update(current, lambda old: {**old, "data": data}))
        plan.steps += _plan_record_cleanup(valid, snapshot)
        return plan

    def _routes(
        self, valid: Sequence[CertificateRequest], web: Sequence[str], snapshot: CacheSnapshot
    ) -> dict[str, Any]:
        """Return the sections of `http` in Traefik's dynamic configuration."""
        redirected = _hosts(
            valid, lambda i: annotations_of(i).get(https.REDIRECT_ANNOTATION) != "false"
        )
        plain = f"!PathPrefix(`{https.CHALLENGE_PATH}`) && !{_FORWARDED_HTTPS}"
        routers = _routers("redirect", redirected, plain)
        for router in routers.values():
            router.update(_REDIRECT)
        services: dict[str, Any] = {}
        if api := snapshot.get(SERVICES, "default", "kubernetes"):
            ordered = _hosts([request for request in valid if request.issuer == https.ACME])
            ordered = [host for host in ordered if "*" not in host]
            # Also with TLS, for a proxy in front that redirects all requests to HTTPS.
            for name, router in _routers("challenges", ordered, _CHALLENGE).items():
                routers |= {name: router, f"secure-{name}": router | _SECURE}
            services["challenges"] = _service(f"https://{Address(api['spec']['clusterIP'], 443)}")
        if web:
            # Only one server, because sign-in codes and sessions are in its memory.
            urls = reachable_web_urls(self._web_urls())[0][:1]
            name = "web" if urls else "unavailable"
            services[name] = _service(*urls)
            routers |= _web_routers(web, name, has_challenges="challenges" in services)
        return {
            "routers": routers,
            "services": services,
            "middlewares": {
                "https": {"redirectScheme": {"scheme": "https", "permanent": True}},
                "published": {"headers": {"customRequestHeaders": {"Decube-Published": "true"}}},
            },
            "serversTransports": {"servers": {"rootCAs": [self._ca_pem]}},
        }


def reachable_web_urls(urls: Sequence[str] | None) -> tuple[list[str], CertificateProblem | None]:
    """Return the servers to which Traefik may pass the web page, or else why there is none."""
    if urls is None:
        cause, step = "access control is off", "see `decube manual access`"
    elif found := [url for url in urls if not Address(urlsplit(url).hostname or "", 0).is_loopback]:
        return found, None
    else:
        cause, step = "no REST port is reachable from pods", "set api.rest.address to :8080"
    return [], CertificateProblem(https.NOT_PUBLISHED, cause, step)


def _valid_requests(snapshot: CacheSnapshot) -> Iterator[CertificateRequest]:
    by_namespace: dict[str, list[Ingress]] = defaultdict(list)
    for ingress in requests.list_marked_ingresses(snapshot):
        by_namespace[namespace_of(ingress)].append(ingress)
    teams = requests.hosts_of_teams(snapshot) if by_namespace else {}
    for namespace, ingresses in by_namespace.items():
        reviewed = requests.review_requests(snapshot, namespace, ingresses, teams)
        yield from (request for request, denial in reviewed if denial is None)


def _split_by_room(
    valid: Sequence[CertificateRequest],
) -> tuple[list[CertificateRequest], list[CertificateRequest]]:
    """Return the oldest requests whose routes fit into the ConfigMap, and the others."""
    ordered, used = sorted(valid, key=lambda request: request.created_at), 0
    for index, request in enumerate(ordered):
        # A host can be in three rules, each with its separator and its share of a router.
        used += sum(3 * (len(msgspec.json.encode(_matcher(host))) + 8) for host in request.hosts)
        if used > _HOST_BYTES_MAX:
            return ordered[:index], ordered[index:]
    return ordered, []


def _hosts(
    valid: Iterable[CertificateRequest], is_selected: Callable[[Ingress], bool] = bool
) -> list[str]:
    return sorted(
        {
            host
            for request in valid
            for ingress in filter(is_selected, request.ingresses)
            for tls in ingress["spec"]["tls"]
            if tls.get("secretName") == request.secret_name
            for host in tls.get("hosts") or ()
        }
    )


def _matcher(host: str) -> str:
    return f"HostRegexp(`^[^.]+{re.escape(host[1:])}$`)" if "*" in host else f"Host(`{host}`)"


def _routers(service: str, hosts: Sequence[str], condition: str) -> dict[str, dict[str, Any]]:
    """Return routers for some requests of these hosts, which the API has validated as DNS names."""
    matchers = list(map(_matcher, hosts))
    return {
        f"{service}-{start}": {
            "entryPoints": ["web"],
            "rule": f"({' || '.join(matchers[start : start + _HOSTS_PER_ROUTER])}) && {condition}",
            "priority": _PRIORITY,
            "service": service,
        }
        for start in range(0, len(matchers), _HOSTS_PER_ROUTER)
    }


def _add_redirects(routes: dict[str, Any], redirects: Sequence[Redirect]) -> list[Step]:
    """Add the redirects between domains. Return the writes that report those left out."""
    allowed = (redirect for redirect in redirects if redirect.hosts and not redirect.denial)
    entries = ((r.ingress, _redirect_routes(f"domain-{n}", r)) for n, r in enumerate(allowed))
    fitting, left_out = split_by_room(entries, _REDIRECT_BYTES_MAX)
    for routers, middlewares in fitting:
        routes["routers"] |= routers
        routes["middlewares"] |= middlewares
    steps: list[Step] = []
    crowded = set(map(key_of, left_out))
    for ingress, _, _, denial in redirects:
        text = "the cluster has too many redirects" if key_of(ingress) in crowded else denial
        if annotations_of(ingress).get(sites.DENIAL_ANNOTATION, "") != text:
            report = partial(requests.with_annotation, sites.DENIAL_ANNOTATION, text)
            steps.append(plan_update(ingress, report, "status"))
    return steps


def _redirect_routes(name: str, redirect: Redirect) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return routers and a middleware. With TLS, one redirect also leads from HTTP to HTTPS."""
    scheme = "https" if redirect.ingress["spec"].get("tls") else "${1}"
    replacement = f"{scheme}://{redirect.target}${{2}}"
    settings = {"regex": "^(https?)://[^/]+(.*)$", "replacement": replacement, "permanent": True}
    changes = {**_REDIRECT, "middlewares": [name], "priority": _PRIORITY + 1}
    routers: dict[str, object] = {}
    for key, router in _routers(name, redirect.hosts, f"!{_CHALLENGE}").items():
        routers |= {key: router | changes, f"secure-{key}": router | changes | _SECURE}
    return routers, {name: {"redirectRegex": settings}}


def _web_routers(
    hosts: Sequence[str], service: str, *, has_challenges: bool
) -> dict[str, dict[str, Any]]:
    """Return routers that leave no request of these hosts, on either port, to another route.

    That includes challenges, with which another ACME account could get a certificate.
    """
    published = {"service": service, "middlewares": ["published"]}
    challenges = {"service": "challenges"} if has_challenges else _REDIRECT
    secure_challenges = _SECURE | (challenges if has_challenges else published)
    return {
        name: router | changes | {"priority": _WEB_PRIORITY}
        for prefix, condition, changes in (
            (service, f"PathPrefix(`/`) && !{_CHALLENGE}", _SECURE | published),
            ("web-forwarded", f"{_FORWARDED_HTTPS} && !{_CHALLENGE}", published),
            ("web-redirect", f"!{_FORWARDED_HTTPS} && !{_CHALLENGE}", _REDIRECT),
            ("web-challenges", _CHALLENGE, challenges),
            ("web-secure-challenges", _CHALLENGE, secure_challenges),
        )
        for name, router in _routers(prefix, hosts, condition).items()
    }


def _service(*urls: str) -> dict[str, Any]:
    """Return a service of Traefik. Without a URL, it responds with 503."""
    servers = {"servers": [{"url": url} for url in urls]} if urls else {}
    return {"loadBalancer": {**servers, "serversTransport": "servers"}}


def _plan_record_cleanup(
    valid: Sequence[CertificateRequest], snapshot: CacheSnapshot
) -> Iterator[Step]:
    needed = set()
    if account := read_account(snapshot):
        for request in valid:
            if namespace := snapshot.get(NAMESPACES, "", namespace_of(request.ingresses[0])):
                needed.add(request.record_name(uid_of(namespace), account.settings.directory))
    for cached in snapshot.list_undecoded_objects(SECRETS, https.NAMESPACE):
        if RECORD_LABEL in cached.labels and cached.name not in needed:
            secret = cached.decode()
            record = decode_record(secret)
            if record and snapshot.now.timestamp() - record.written_at_s > _UNUSED_RECORD_S:
                yield plan_delete(secret)
