"""kube-scheduler's rules as loops over plain objects: slow and obvious, to compare decisions with.

Written from Kubernetes' own code, without the scheduler's tables.
"""

from __future__ import annotations

import math
from typing import Any

Object = dict[str, Any]
HOSTNAME = "kubernetes.io/hostname"
ZONE = "topology.kubernetes.io/zone"
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"
UNITS = {"m": 1, "Mi": 1024**2, "Gi": 1024**3}


def amount(text: str) -> int:
    """Thousandths of a core, bytes, or pieces."""
    for unit, factor in UNITS.items():
        if text.endswith(unit):
            return int(text.removesuffix(unit)) * factor
    return int(text)


def requests(pod: Object, usual: dict[str, str] | None = None) -> dict[str, int]:
    total = {"cpu": 0, "memory": 0}
    for container in pod["spec"]["containers"]:
        required = {**(usual or {}), **container.get("resources", {}).get("requests", {})}
        for name, text in required.items():
            total[name] = total.get(name, 0) + amount(text)
    return total


class SlowCluster:
    """Nodes, and pods with `spec.nodeName`."""

    def __init__(self, nodes: list[Object]) -> None:
        self.nodes = nodes
        self.pods: list[Object] = []

    def on(self, node: Object) -> list[Object]:
        name = node["metadata"]["name"]
        return [pod for pod in self.pods if pod["spec"]["nodeName"] == name]

    def reasons(self, pod: Object, node: Object) -> list[str]:
        """Why a node cannot take a pod."""
        tolerated = pod["spec"].get("tolerations", [])
        if node["spec"].get("unschedulable"):
            return ["node(s) were unschedulable"]
        for taint in node["spec"].get("taints", []):
            if taint["effect"] == "NoSchedule" and not tolerates(tolerated, taint):
                return ["node(s) had untolerated taint(s)"]
        if not selects(pod, node):
            return ["node(s) didn't match Pod's node affinity/selector"]
        if ports(pod) & {port for other in self.on(node) for port in ports(other)}:
            return ["node(s) didn't have free ports for the requested pod ports"]
        return self.lacks(pod, node) or self.uneven(pod, node) or self.neighbours(pod, node)

    def lacks(self, pod: Object, node: Object) -> list[str]:
        capacity, found = node["status"]["allocatable"], []
        if len(self.on(node)) + 1 > int(capacity["pods"]):
            found.append("Too many pods")
        for name, required in requests(pod).items():
            used = sum(requests(other)[name] for other in self.on(node))
            if required and required + used > amount(capacity[name]):
                found.append(f"Insufficient {name}")
        return found

    def uneven(self, pod: Object, node: Object) -> list[str]:
        text = "node(s) didn't match pod topology spread constraints"
        rules = spreads(pod, "DoNotSchedule")
        for rule in rules:
            key = rule["topologyKey"]
            if key not in labels(node):
                return [f"{text} (missing required label)"]
            counts: dict[str, int] = {}
            for other in self.nodes:
                if selects(pod, other) and all(r["topologyKey"] in labels(other) for r in rules):
                    value = labels(other)[key]
                    counts[value] = counts.get(value, 0) + self.matching(rule, pod, other)
            own = matches(rule["labelSelector"], pod)
            least = min(counts.values(), default=0)
            if counts.get(labels(node)[key], 0) + own - least > rule["maxSkew"]:
                return [text]
        return []

    def matching(self, rule: Object, pod: Object, node: Object) -> int:
        return sum(
            bool(rule["labelSelector"]["matchLabels"])
            and matches(rule["labelSelector"], other)
            and same_namespace(pod, other)
            for other in self.on(node)
        )

    def near(self, term: Object, node: Object) -> list[Object]:
        """All pods on nodes with the same value of the term's key."""
        key = term["topologyKey"]
        value = labels(node).get(key)
        return [
            pod
            for other in self.nodes
            if value is not None and labels(other).get(key) == value
            for pod in self.on(other)
        ]

    def neighbours(self, pod: Object, node: Object) -> list[str]:
        required = terms(pod, "podAffinity", REQUIRED)
        if required and not self.has_required(pod, node, required):
            return ["node(s) didn't match pod affinity rules"]
        for term in terms(pod, "podAntiAffinity", REQUIRED):
            if any(belongs(term, pod, other) for other in self.near(term, node)):
                return ["node(s) didn't match pod anti-affinity rules"]
        for other in self.pods:
            for term in terms(other, "podAntiAffinity", REQUIRED):
                if belongs(term, other, pod) and other in self.near(term, node):
                    return ["node(s) didn't satisfy existing pods anti-affinity rules"]
        return []

    def has_required(self, pod: Object, node: Object, required: list[Object]) -> bool:
        def fits(other: Object) -> bool:
            return all(belongs(term, pod, other) for term in required)

        if all(any(map(fits, self.near(term, node))) for term in required):
            return True
        anywhere = any(
            fits(other)
            for term in required
            for candidate in self.nodes
            for other in self.near(term, candidate)
        )
        has_keys = all(term["topologyKey"] in labels(node) for term in required)
        return not anywhere and fits(pod) and has_keys

    def best(self, pod: Object) -> set[str]:
        """Return the names of the nodes with the highest score."""
        feasible = [node for node in self.nodes if not self.reasons(pod, node)]
        if not feasible:
            return set()
        taints = normal([discouraged(pod, node) for node in feasible], is_reverse=True)
        affinity = normal([preferred(pod, node) for node in feasible])
        crowded = self.crowding(pod, feasible)
        liked = between([self.liking(pod, node) for node in feasible])
        totals = [
            self.free(pod, node)
            + self.balance(pod, node)
            + 3 * taints[index]
            + 2 * affinity[index]
            + 2 * crowded[index]
            + 2 * liked[index]
            for index, node in enumerate(feasible)
        ]
        return {
            node["metadata"]["name"]
            for node, total in zip(feasible, totals, strict=True)
            if total == max(totals)
        }

    def free(self, pod: Object, node: Object) -> int:
        usual, total = {"cpu": "100m", "memory": "200Mi"}, 0
        for name in usual:
            capacity = amount(node["status"]["allocatable"][name])
            used = sum(requests(placed, usual)[name] for placed in [*self.on(node), pod])
            total += (capacity - used) * 100 // capacity if used <= capacity else 0
        return total // 2

    def balance(self, pod: Object, node: Object) -> int:
        if not any(requests(pod).values()):
            return 0

        def equality(pods: list[Object]) -> int:
            cpu, memory = (
                min(1, sum(requests(placed)[name] for placed in pods) / amount(capacity))
                for name, capacity in node["status"]["allocatable"].items()
                if name != "pods"
            )
            return int((1 - abs(cpu - memory) / 2) * 100)

        return 50 + (50 + equality([*self.on(node), pod]) - equality(self.on(node))) // 2

    def crowding(self, pod: Object, feasible: list[Object]) -> list[int]:
        rules, needed = spreads(pod, "ScheduleAnyway"), []
        if "topologySpreadConstraints" in pod["spec"]:
            needed = [rule["topologyKey"] for rule in rules]
        elif pod["metadata"].get("ownerReferences"):
            own = {"matchLabels": labels(pod)}
            rules = [
                {"topologyKey": key, "maxSkew": skew, "labelSelector": own}
                for key, skew in ((HOSTNAME, 3), (ZONE, 5))
            ]

        def counts(node: Object) -> bool:
            return all(key in labels(node) for key in needed)

        counted = [node for node in feasible if counts(node)]
        values = []
        for node in feasible:
            total = 0.0
            for rule in rules if node in counted else ():
                key = rule["topologyKey"]
                if key not in labels(node):
                    continue
                same = [
                    candidate
                    for candidate in self.nodes
                    if labels(candidate).get(key) == labels(node)[key]
                    and counts(candidate)
                    and selects(pod, candidate)
                ]
                number = sum(self.matching(rule, pod, candidate) for candidate in same)
                size = len({labels(candidate).get(key) for candidate in counted})
                total += number * math.log(size + 2) + rule["maxSkew"] - 1
            values.append(round(total))
        known = [value for value, node in zip(values, feasible, strict=True) if node in counted]
        if not rules or not known:
            return [0] * len(feasible)
        low, high = min(known), max(known)
        return [
            0 if node not in counted else 100 * (high + low - value) // high if high else 100
            for value, node in zip(values, feasible, strict=True)
        ]

    def liking(self, pod: Object, node: Object) -> int:
        total = 0
        for kind, sign in (("podAffinity", 1), ("podAntiAffinity", -1)):
            for weighted in terms(pod, kind, PREFERRED):
                term = weighted["podAffinityTerm"]
                near = self.near(term, node)
                total += (
                    sign * weighted["weight"] * sum(belongs(term, pod, other) for other in near)
                )
            for other in self.pods:
                for weighted in terms(other, kind, PREFERRED):
                    term = weighted["podAffinityTerm"]
                    if belongs(term, other, pod) and other in self.near(term, node):
                        total += sign * weighted["weight"]
        for other in self.pods:
            for term in terms(other, "podAffinity", REQUIRED):
                total += belongs(term, other, pod) and other in self.near(term, node)
        return total


def labels(item: Object) -> dict[str, str]:
    found: dict[str, str] = item["metadata"].get("labels", {})
    return found


def matches(selector: Object, pod: Object) -> bool:
    return selector["matchLabels"].items() <= labels(pod).items()


def same_namespace(one: Object, other: Object) -> bool:
    return bool(one["metadata"]["namespace"] == other["metadata"]["namespace"])


def belongs(term: Object, owner: Object, pod: Object) -> bool:
    return matches(term["labelSelector"], pod) and same_namespace(owner, pod)


def terms(pod: Object, kind: str, strength: str) -> list[Object]:
    found: list[Object] = pod["spec"].get("affinity", {}).get(kind, {}).get(strength, [])
    return found


def spreads(pod: Object, action: str) -> list[Object]:
    rules = pod["spec"].get("topologySpreadConstraints", [])
    return [rule for rule in rules if rule["whenUnsatisfiable"] == action]


def ports(pod: Object) -> set[int]:
    return {
        port["hostPort"]
        for container in pod["spec"]["containers"]
        for port in container.get("ports", [])
    }


def tolerates(tolerations: list[Object], taint: Object) -> bool:
    return any(
        toleration["key"] == taint["key"]
        and toleration.get("effect", taint["effect"]) == taint["effect"]
        for toleration in tolerations
    )


def discouraged(pod: Object, node: Object) -> int:
    return sum(
        taint["effect"] == "PreferNoSchedule"
        and not tolerates(pod["spec"].get("tolerations", []), taint)
        for taint in node["spec"].get("taints", [])
    )


def selects(pod: Object, node: Object) -> bool:
    required = pod["spec"].get("nodeSelector", {})
    return bool(required.items() <= labels(node).items())


def preferred(pod: Object, node: Object) -> int:
    affinity = pod["spec"].get("affinity", {}).get("nodeAffinity", {})
    return sum(
        weighted["weight"]
        for weighted in affinity.get(PREFERRED, [])
        if all(
            labels(node).get(condition["key"]) in condition["values"]
            for condition in weighted["preference"]["matchExpressions"]
        )
    )


def normal(values: list[int], *, is_reverse: bool = False) -> list[int]:
    highest = max(values)
    shares = [100 * value // highest if highest else 0 for value in values]
    return [100 - share for share in shares] if is_reverse else shares


def between(values: list[int]) -> list[int]:
    low, high = min(values), max(values)
    return [int(100 * ((value - low) / (high - low))) if high > low else 0 for value in values]
