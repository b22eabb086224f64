"""Which hosts and paths are served: from the ingress controller, through a Service, to a pod."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import replace
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.apiserver.diagnosis.abilities.backends import Backend, compare_backends, find_backend
from decube.apiserver.diagnosis.abilities.ingress_controllers import (
    diagnose_controller,
    find_controller,
)
from decube.apiserver.diagnosis.abilities.losses import Loss
from decube.apiserver.diagnosis.abilities.network import find_blocking_policy
from decube.apiserver.diagnosis.findings import DiagnosedObjectRef, Finding
from decube.kube import kinds
from decube.kube.metadata import annotations_of, is_terminating, namespace_of
from decube.model.addons import sites

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from decube.apiserver.diagnosis.abilities.ingress_controllers import IngressController
    from decube.apiserver.diagnosis.view import UserScopedLister
    from decube.kube import api

_CANARY_ANNOTATION: Final = "nginx.ingress.kubernetes.io/canary"


class Url(NamedTuple):
    """The requests that a rule matches. The host "" stands for all."""

    host: str
    path: str
    is_exact: bool = False

    def __str__(self) -> str:
        """Name it as `shop.example/api`."""
        return f"{self.host or '*'}{self.path or '/'}"

    def wider(self) -> Iterator[Url]:
        """Yield the rules that get these requests in turn, starting with this one."""
        yield self
        for host in dict.fromkeys((self.host, _wildcard_for(self.host), "")):
            path = self.path
            yield Url(host, path.rstrip("/"))
            while path:
                path = path.rpartition("/")[0]
                yield Url(host, path)


class HostRoute(NamedTuple):
    """One rule of an Ingress, which leads to the port of a Service."""

    ingress: DiagnosedObjectRef
    url: Url
    service: DiagnosedObjectRef
    port: int | str


class _Redirect(NamedTuple):
    ingress: DiagnosedObjectRef
    target: str


class _ServedRoute(NamedTuple):
    route: HostRoute
    backend: Backend | Finding
    """A finding says why the requests fail."""
    controller_fault: Finding | None
    controller: IngressController | None
    has_tls: bool


class Hosts:
    """The routes of all Ingresses, and what becomes of their requests."""

    def __init__(self, view: UserScopedLister, namespaces: list[str]) -> None:
        self._routes = defaultdict[Url, list[_ServedRoute]](list)
        ingresses = [
            ingress
            for namespace in namespaces
            if view.can_check(kinds.SERVICES, namespace)
            for ingress in view.list_if_allowed(kinds.INGRESSES, namespace)
        ]
        self._redirects = _redirects_of(ingresses)
        certified = {
            host
            for ingress in ingresses
            for tls in ingress["spec"].get("tls") or ()
            for host in tls.get("hosts") or ()
        }
        for ingress in ingresses:
            fault, controller = diagnose_controller(view, ingress), find_controller(view, ingress)
            for route in routes_of(ingress):
                backend = find_obstacle(view, ingress, route) or _backend_of(view, route)
                has_tls = not certified.isdisjoint((route.url.host, _wildcard_for(route.url.host)))
                served = _ServedRoute(route, backend, fault, controller, has_tls)
                self._routes[route.url].append(served)

    def lost_in(self, after: Hosts) -> Iterator[Loss]:
        """Yield a loss for each host and path whose requests fail, or go elsewhere."""
        for url, routes in self._routes.items():
            wider = filter(None, map(after._routes.get, url.wider()))
            successors = next(wider, [])
            for old in routes:
                if isinstance(old.backend, Backend) and (
                    finding := _compare(old, old.backend, successors)
                ):
                    yield Loss(finding)
        yield from map(Loss, self._lost_redirects(after))

    def _lost_redirects(self, after: Hosts) -> Iterator[Finding]:
        for host, (subject, target) in self._redirects.items():
            if (new := after._redirects.get(host)) and new.target == target:
                continue
            message = f"no longer redirects {host} to {target}"
            if new or any(url in after._routes for url in Url(host, "").wider()):
                yield Finding(subject, "Redirected", message, is_suspicion=True)
            else:
                yield Finding(subject, "HostLost", message, "keep it, unless nobody uses that host")


def routes_of(ingress: api.Ingress) -> Iterator[HostRoute]:
    """Yield the routes of an Ingress that lead to a Service."""
    subject, spec = DiagnosedObjectRef.from_object(kinds.INGRESSES, ingress), ingress["spec"]
    backends = [(Url("", ""), spec.get("defaultBackend", {}))]
    for rule in spec.get("rules") or ():
        for path in rule.get("http", {}).get("paths") or ():
            text, is_exact = path.get("path", ""), path.get("pathType") == "Exact"
            url = Url(rule.get("host", ""), text if is_exact else text.rstrip("/"), is_exact)
            backends.append((url, path["backend"]))
    for url, backend in backends:
        if target := backend.get("service"):
            service = DiagnosedObjectRef(kinds.SERVICES, subject.namespace, target["name"])
            port = target["port"].get("name") or target["port"].get("number", 0)
            yield HostRoute(subject, url, service, port)


def find_obstacle(view: UserScopedLister, ingress: api.Ingress, route: HostRoute) -> Finding | None:
    """Return what keeps the requests of a route from its backend, if that works."""
    if (controller := find_controller(view, ingress)) is None:
        return None
    if finding := _find_other_ingress(view, controller, route):
        return finding
    if not view.can_check(*route.service):
        return None
    is_alias = (view.get(*route.service) or {}).get("spec", {}).get("type") == "ExternalName"
    if is_alias and not controller.follows_external_names:
        message = "has the type ExternalName, to which the ingress controller sends no requests"
        step = "use a Service without a selector, and an EndpointSlice with the addresses"
        return Finding(route.service, "ExternalNameNotFollowed", message, step)
    backend = _backend_of(view, route)
    if controller.pod is None or not isinstance(backend, Backend):
        return None
    return _find_policy_against(view, controller.pod, backend)


def _find_policy_against(view: UserScopedLister, pod: api.Pod, backend: Backend) -> Finding | None:
    for target in backend.targets.values():
        if cause := find_blocking_policy(view, "Ingress", pod, target, "the ingress controller"):
            selector = f"kubernetes.io/metadata.name: {namespace_of(pod)}"
            step = f"add a rule with `from` and a `namespaceSelector` for `{selector}`"
            return replace(cause, reason="ControllerNotAllowed", next_step=step)
        if cause := find_blocking_policy(view.unscoped, "Egress", pod, target):
            message = "is closed to the ingress controller by a policy of its own namespace"
            hidden = Finding(backend.service, cause.reason, message, "tell an administrator")
            return cause if view.may_read(*cause.subject) else hidden
    return None


def _backend_of(view: UserScopedLister, route: HostRoute) -> Backend | Finding:
    return find_backend(view, route.service, route.port)


def _compare(old: _ServedRoute, backend: Backend, successors: list[_ServedRoute]) -> Finding | None:
    subject, url = old.route.ingress, old.route.url
    if not successors:
        step = "keep a rule for this host and path, unless nobody uses them"
        return Finding(subject, "HostLost", f"no longer serves {url}", step)
    # Its own route, or else one of the same controller.
    new = max(
        successors, key=lambda r: (r.route.ingress == subject, _class_of(r) == _class_of(old))
    )
    message = f"no longer serves {url}"
    if isinstance(new.backend, Finding):
        finding = Finding(subject, new.backend.reason, message, cause=new.backend)
        return new.backend if new.backend.subject == subject else finding
    if loss := _compare_controllers(old, new):
        return loss
    if old.has_tls and not new.has_tls:
        return Finding(subject, "HttpsLost", f"no longer has a certificate for {url.host}")
    if cause := compare_backends(backend, new.backend):
        # A rule that was not meant for these requests gets them.
        is_suspicion = cause.is_suspicion and new.route.url == url
        message = f"changes the backend of {url}" if is_suspicion else message
        return Finding(subject, cause.reason, message, cause=cause, is_suspicion=is_suspicion)
    return None


def _compare_controllers(old: _ServedRoute, new: _ServedRoute) -> Finding | None:
    subject, url = old.route.ingress, old.route.url
    if old.controller_fault:
        return None
    if new.controller_fault:
        return replace(new.controller_fault, subject=subject)
    if _class_of(new) != _class_of(old):
        message = f"serves {url} through another controller, which may have another address"
        return Finding(subject, "ControllerChanged", message, is_suspicion=True)
    if old.controller and old.controller.pod and not (new.controller and new.controller.pod):
        return Finding(subject, "ControllerUnavailable", "has no controller with a pod")
    return None


def _class_of(served: _ServedRoute) -> str:
    return served.controller.name if served.controller else ""


def _find_other_ingress(
    view: UserScopedLister, controller: IngressController, route: HostRoute
) -> Finding | None:
    redirect = view.memoize(_all_redirects).get(route.url.host)
    if redirect and redirect.ingress != route.ingress:
        return _describe_redirect(view, route, redirect)
    rival = _find_rival(view, controller, route)
    return _describe_rival(view, route, rival) if rival else None


def _find_rival(
    view: UserScopedLister, controller: IngressController, route: HostRoute
) -> HostRoute | None:
    """Return another Ingress's route for the same requests."""
    by_url = view.memoize(_routes_by_url)
    if route not in by_url.get((controller.name, route.url), ()):
        return None
    urls = [route.url, route.url._replace(host=_wildcard_for(route.url.host))]
    for url in urls if controller.may_prefer_wildcard(route.url.host) else urls[:1]:
        for other in by_url.get((controller.name, url), ()):
            if other.ingress != route.ingress and other.service != route.service:
                return other
    return None


def _routes_by_url(view: UserScopedLister) -> dict[tuple[str, Url], dict[HostRoute, None]]:
    """Include the Ingresses that the user may not read: a request shows that they take a host."""
    by_url = defaultdict[tuple[str, Url], dict[HostRoute, None]](dict)
    for ingress in view.unscoped.list_if_allowed(kinds.INGRESSES, ""):
        is_canary = annotations_of(ingress).get(_CANARY_ANNOTATION) == "true"
        controller = find_controller(view, ingress)
        if controller and not is_canary and not is_terminating(ingress):
            for route in routes_of(ingress):
                by_url[controller.name, route.url][route] = None
    return by_url


def _describe_rival(view: UserScopedLister, route: HostRoute, rival: HostRoute) -> Finding:
    message = f"may lose the requests for {route.url} to another Ingress"
    step = "give one of them another host or path"
    finding = Finding(route.ingress, "DuplicateHost", message, step, "warning")
    if not view.may_read(*rival.ingress):
        return replace(finding, stopped="you may not read the other Ingress")
    where = f" in the namespace {rival.ingress.namespace}"
    message = f"also has {rival.url}, and sends it to the Service {rival.service.name}"
    message += where * (rival.ingress.namespace != route.ingress.namespace)
    return replace(finding, cause=Finding(rival.ingress, "DuplicateHost", message))


def _redirects_of(ingresses: Iterable[api.Ingress]) -> dict[str, _Redirect]:
    """Return the redirects by host. Each outranks all rules for its host."""
    return {
        host: _Redirect(DiagnosedObjectRef.from_object(kinds.INGRESSES, ingress), target)
        for ingress in ingresses
        if (target := sites.redirect_target_of(ingress))
        and not annotations_of(ingress).get(sites.DENIAL_ANNOTATION)
        for host in sites.redirected_hosts(ingress)
    }


def _all_redirects(view: UserScopedLister) -> dict[str, _Redirect]:
    return _redirects_of(view.unscoped.list_if_allowed(kinds.INGRESSES, ""))


def _describe_redirect(view: UserScopedLister, route: HostRoute, redirect: _Redirect) -> Finding:
    message = f"loses the requests for {route.url} to the redirect of another Ingress"
    step = "remove the host from one of them"
    finding = Finding(route.ingress, "DuplicateHost", message, step, "warning")
    if not view.may_read(*redirect.ingress):
        return replace(finding, stopped="you may not read the other Ingress")
    message = f"redirects {route.url.host} to {redirect.target}"
    return replace(finding, cause=Finding(redirect.ingress, "DuplicateHost", message))


def _wildcard_for(host: str) -> str:
    return f"*.{host.partition('.')[2]}" if host else ""
