"""A shop whose parts really talk to each other, and random edits of its manifests."""

from __future__ import annotations

from random import Random  # noqa: TID251 - repeatable
from typing import TYPE_CHECKING, Final

from tests.support.nodes.containerd import IMAGE
from tests.support.plan_clusters import Object, manifest, service, workload

if TYPE_CHECKING:
    from collections.abc import Callable

type Shop = dict[str, Object]

_NETWORKING: Final = "networking.k8s.io/v1"
_RBAC: Final = "rbac.authorization.k8s.io/v1"
_WEB: Final = r"""
mkdir -p /tmp/cgi-bin; cd /tmp/cgi-bin
cat > order <<'END'
#!/bin/sh
echo; printf 'GET /order HTTP/1.0\r\n\r\n' | nc -w 2 "$DB_HOST" 80 | tail -1
END
chmod +x order; exec httpd -f -h /tmp
"""
_OWN: Final = {"podSelector": {}}
_SYSTEM: Final = {
    "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}}
}


def new_shop(host: str) -> Shop:
    """Return the manifests by a short name. `web` passes on the file `order` of `db`."""
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    rule = {"apiGroups": [""], "resources": ["pods"], "verbs": ["list"]}
    role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "web"}
    account = {"kind": "ServiceAccount", "name": "web"}
    shop = {
        "quota": manifest("v1", "ResourceQuota", "pods", spec={"hard": {"pods": "6"}}),
        "account": manifest("v1", "ServiceAccount", "web"),
        "role": manifest(_RBAC, "Role", "web", rules=[rule]),
        "binding": manifest(_RBAC, "RoleBinding", "web", roleRef=role, subjects=[account]),
        "settings": manifest("v1", "ConfigMap", "settings", data={"COLOR": "red"}),
        "claim": manifest("v1", "PersistentVolumeClaim", "data", spec=claim),
        "db": _program("db", "mkdir -p /data; exec httpd -f -h /data", "StatefulSet"),
        "web": _program("web", _WEB),
        "worker": _program("worker", "exec sleep 100000"),
        "db service": service("db"),
        "web service": service("web"),
        "ingress": _ingress("shop", host, "web"),
    }
    _pod(shop, "db")["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    _main(shop, "db")["volumeMounts"] = [{"name": "data", "mountPath": "/data"}]
    _pod(shop, "web")["serviceAccountName"] = "web"
    _main(shop, "web")["env"] = [{"name": "DB_HOST", "value": "db"}]
    _main(shop, "web")["envFrom"] = [{"configMapRef": {"name": "settings"}}]
    return shop


def edit(shop: Shop, seed: int) -> list[str]:
    """Make one or two edits, and return their names. Consecutive seeds make each in turn."""
    random, names = Random(seed), list(EDITS)  # noqa: S311
    chosen = [names[seed % len(names)], *random.sample(names, random.choice((0, 0, 1)))]
    # A removal comes last, so that the other edit finds its object.
    for name in sorted(dict.fromkeys(chosen), key=lambda name: name.startswith("remove")):
        EDITS[name](shop)
    return chosen


def _program(name: str, script: str, kind: str = "Deployment") -> Object:
    obj = workload(name, 1, kind=kind, memory="8Mi", image=IMAGE)
    pod = obj["spec"]["template"]["spec"]
    pod["terminationGracePeriodSeconds"] = 1
    pod["containers"][0]["command"] = ["sh", "-c", script]
    return obj


def _pod(shop: Shop, name: str) -> Object:
    pod: Object = shop[name]["spec"]["template"]["spec"]
    return pod


def _main(shop: Shop, name: str) -> Object:
    container: Object = _pod(shop, name)["containers"][0]
    return container


def _ingress(name: str, host: str, backend: str, path: str = "/") -> Object:
    target = {"service": {"name": backend, "port": {"number": 80}}}
    rule = {"http": {"paths": [{"path": path, "pathType": "Prefix", "backend": target}]}}
    return manifest(_NETWORKING, "Ingress", name, spec={"rules": [{"host": host, **rule}]})


def _rule(shop: Shop) -> Object:
    rule: Object = shop["ingress"]["spec"]["rules"][0]
    return rule


def _policy(app: str, direction: str, *peers: Object, port: int = 80) -> Callable[[Shop], None]:
    rule = {"from" if direction == "Ingress" else "to": list(peers), "ports": [{"port": port}]}
    spec: Object = {"podSelector": {"matchLabels": {"app": app}}, "policyTypes": [direction]}
    spec[direction.lower()] = [rule]
    name = f"{app}-{direction.lower()}"
    return lambda shop: shop.update({name: manifest(_NETWORKING, "NetworkPolicy", name, spec=spec)})


def _second_ingress(path: str) -> Callable[[Shop], None]:
    return lambda shop: shop.update(copy=_ingress("copy", _rule(shop)["host"], "db", path))


def _removal(name: str) -> Callable[[Shop], object]:
    return lambda shop: shop.pop(name)


def _rollout_in_full_quota(shop: Shop) -> None:
    shop["quota"]["spec"]["hard"]["pods"] = "3"
    _main(shop, "web")["workingDir"] = "/tmp"  # noqa: S108 - in the container


def _app(name: str) -> Object:
    return {"podSelector": {"matchLabels": {"app": name}}}


EDITS: Final[dict[str, Callable[[Shop], object]]] = {
    "roll out": lambda shop: _main(shop, "web").update(workingDir="/"),
    "admit only the namespace": _policy("web", "Ingress", _OWN),
    "remove the Ingress": _removal("ingress"),
    "admit the controller too": _policy("web", "Ingress", _OWN, _SYSTEM),
    "mistype the host": lambda shop: _rule(shop).update(host="mistyped.example"),
    "unmount the data": lambda shop: _main(shop, "db").pop("volumeMounts"),
    "scale up": lambda shop: shop["web"]["spec"].update(replicas=2),
    "take the host": _second_ingress("/"),
    "add a path": _second_ingress("/files"),
    "remove the database's Service": _removal("db service"),
    "admit only web to the database": _policy("db", "Ingress", _app("web")),
    "admit the namespace to the database": _policy("db", "Ingress", _OWN),
    "admit another port": _policy("db", "Ingress", _OWN, port=81),
    "roll out in a full quota": _rollout_in_full_quota,
    "lower the quota": lambda shop: shop["quota"]["spec"]["hard"].update(pods="2"),
    "raise the quota": lambda shop: shop["quota"]["spec"]["hard"].update(pods="9"),
    "remove the binding": _removal("binding"),
    "widen the role": lambda shop: shop["role"]["rules"][0]["verbs"].append("get"),
    "change the account": lambda shop: _pod(shop, "web").update(serviceAccountName="default"),
    "mistype the database": lambda shop: _main(shop, "web")["env"][0].update(value="bd"),
    "move the target port": lambda s: s["db service"]["spec"]["ports"][0].update(targetPort=81),
    "select other pods": lambda shop: shop["db service"]["spec"].update(selector={"app": "worker"}),
    "let out only to the worker": _policy("web", "Egress", _app("worker")),
    "change a setting": lambda shop: shop["settings"]["data"].update(COLOR="blue"),
    "remove the settings": _removal("settings"),
    "narrow the path": lambda shop: _rule(shop)["http"]["paths"][0].update(path="/shop"),
}
