// The applications of `decube deploy`, from their revisions and their Deployments.
import { html } from "../core/html.js";
import { commonKind } from "../core/kubernetes.js";
import { useObjects } from "../core/object_list.js";
import { setQuery, toKind } from "../core/router.js";
import { Heading, Waiting } from "../show/basics.js";
import { ageColumn, DataTable, stateColumn } from "../show/table.js";

const CONFIG_MAPS = commonKind("configmaps", "ConfigMap");
const DEPLOYMENTS = commonKind("deployments", "Deployment", "apps");
const APPLICATION = "decube.io/application";
const REVISION = "decube.io/application-revision";

/** @param {any} object */
function keyOf({ metadata }) {
  return `${metadata.namespace}/${metadata.labels[APPLICATION]}`;
}

/** Return a revision, or nothing for a ConfigMap that only has its labels. @param {any} stored */
function revisionOf(stored) {
  try {
    const { number, state, updated, objects } = JSON.parse(stored.data.revision);
    const ingresses = objects.filter((object) => object.kind === "Ingress");
    const domains = ingresses.map((ingress) => ingress.spec.rules[0].host).join(" ");
    const { namespace, labels } = stored.metadata;
    const names = { key: keyOf(stored), name: labels[APPLICATION], namespace };
    return [{ ...names, number: Number(number), state: String(state), updated, domains }];
  } catch {
    return [];
  }
}

/** Return the revision that runs of each application, with its last one. @param {any[]} stored */
function applicationsOf(stored) {
  const byKey = new Map();
  for (const revision of stored.flatMap(revisionOf).sort((a, b) => a.number - b.number)) {
    const earlier = byKey.get(revision.key);
    const keepsRunning = earlier?.state === "deployed" && revision.state !== "deployed";
    byKey.set(revision.key, { ...(keepsRunning ? earlier : revision), last: revision });
  }
  return [...byKey.values()];
}

/** @param {{query: URLSearchParams}} props */
export function Applications({ query }) {
  const namespace = query.get("namespace") ?? "";
  const revisions = useObjects(CONFIG_MAPS, namespace, {
    labelSelector: `${APPLICATION},${REVISION}`,
  });
  const deployments = useObjects(DEPLOYMENTS, namespace, { labelSelector: APPLICATION });
  const readyOf = ({ key }) => {
    const own = deployments.items.filter((deployment) => keyOf(deployment) === key);
    const ready = own.filter(
      ({ spec, status }) => (status.availableReplicas ?? 0) >= spec.replicas,
    );
    return own.length ? `${ready.length} of ${own.length} ready` : "";
  };
  const columns = [
    { name: "Name", value: (row) => row.name },
    { name: "Namespace", value: (row) => row.namespace },
    { name: "Deployments", value: readyOf },
    { name: "Domains", value: (row) => row.domains },
    { name: "Revision", value: (row) => row.number },
    stateColumn("Last change", (row) => row.last.state),
    ageColumn("Age", (row) => row.last.updated),
  ];
  const tools = html`<input type="text" placeholder="All namespaces" aria-label="Namespace"
    key=${`namespace ${namespace}`} defaultValue=${namespace}
    onChange=${(event) => setQuery({ namespace: event.target.value.trim() })} />`;
  const linkOf = (row) =>
    toKind(DEPLOYMENTS, { namespace: row.namespace, labels: `${APPLICATION}=${row.name}` });
  return html`<${Heading} title="Applications" />
    <${Waiting} source=${revisions} tools=${tools}>
      <${DataTable} name="applications" columns=${columns} rows=${applicationsOf(revisions.items)}
        sort="Name" tools=${tools} keyOf=${(row) => row.key} linkOf=${linkOf}
        empty=${html`There are no applications. <code>decube deploy</code> starts one.`} />
    <//>`;
}
