// The CPU and memory of a node: what is used, and what its pods request.
import { call } from "../../core/api.js";
import { html } from "../../core/html.js";
import { PODS } from "../../core/kubernetes.js";
import { useObjects } from "../../core/object_list.js";
import { quantity } from "../../core/quantity.js";
import { Source, shared, useSource } from "../../core/source.js";
import { size } from "../../show/basics.js";
import { Chart } from "../../show/chart.js";
import { sum } from "../../show/widths.js";

const METRICS = "kubernetes/apis/metrics.k8s.io/v1beta1/nodes";
const POLL_MS = 10_000;
const SAMPLES_MAX = 31;
const RESOURCES = [
  { name: "cpu", title: "CPU", format: (cores) => `${Number(cores.toFixed(2))}`, unit: " cores" },
  { name: "memory", title: "Memory", format: size, unit: "" },
];

/** The server keeps only the latest usage, so the page collects it. */
class Usage extends Source {
  /** @type {{at: number, usage: Record<string, string>}[]} */
  samples = [];

  /** @param {string} node */
  constructor(node) {
    super();
    // A list is empty for a node without a report, where a read of its name fails.
    this.path = `${METRICS}?${new URLSearchParams({ fieldSelector: `metadata.name=${node}` })}`;
  }

  /** @param {AbortSignal} signal */
  async follow(signal) {
    while (!signal.aborted) {
      const [latest] = (await call(this.path, { signal })).items;
      const at = Date.parse(latest?.timestamp) / 1000;
      const earlier = this.samples.filter((sample) => sample.at < at).slice(1 - SAMPLES_MAX);
      this.samples = latest ? [...earlier, { at, usage: latest.usage }] : [];
      this.isLoaded = true;
      this.failure = null;
      this.changed();
      await new Promise((done) => setTimeout(done, POLL_MS));
    }
  }
}

/** @type {(name: string, make: () => Usage) => Usage} */
const usages = shared();

/** @param {{object: any}} props */
export function Node({ object: { metadata, status = {} } }) {
  const usage = useSource(usages(metadata.name, () => new Usage(metadata.name)));
  const pods = useObjects(PODS, "", {
    fieldSelector: `spec.nodeName=${metadata.name},status.phase!=Succeeded,status.phase!=Failed`,
  });
  const times = usage.samples.map((sample) => sample.at);
  return html`<div class="cards">${RESOURCES.map(({ name, title, format, unit }) => {
    const values = usage.samples.map((sample) => quantity(sample.usage[name]));
    const requested = sum(pods.items.map((pod) => requestOf(pod.spec, name)));
    // The usage is that of the whole machine, while pods can request only a part of it.
    const share = (label, value, totals) => {
      const total = quantity(totals?.[name]);
      return html`<label>${label}: ${format(value)} of ${format(total)}${unit}
        <meter max=${total} value=${value}></meter></label>`;
    };
    const missing = (label, { failure, isLoaded }) =>
      html`<p class="soft">${label}: ${failure?.message ?? (isLoaded ? "not reported" : "…")}</p>`;
    return html`<section class="card" key=${name}><h2>${title}</h2>
      ${values.length ? share("Used", values.at(-1), status.capacity) : missing("Used", usage)}
      ${pods.isLoaded ? share("Requested", requested, status.allocatable) : missing("Requested", pods)}
      ${
        values.length > 1 &&
        html`<${Chart} title=${title} times=${times} format=${format}
          lines=${[{ name: "Used", colour: "--link", values }]} />`
      }</section>`;
  })}</div>`;
}

/** Return what a pod requests, like Kubernetes' `PodRequests`. @param {any} spec @param {string} resource */
function requestOf(spec, resource) {
  const request = ({ resources }) => quantity(resources?.requests?.[resource]);
  let sidecars = 0;
  let initPeak = 0;
  for (const container of spec.initContainers ?? []) {
    initPeak = Math.max(initPeak, sidecars + request(container));
    if (container.restartPolicy === "Always") sidecars += request(container);
  }
  const ofContainers = Math.max(initPeak, sidecars + sum(spec.containers.map(request)));
  return (request(spec) || ofContainers) + quantity(spec.overhead?.[resource]);
}
