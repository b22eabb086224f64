// The bound claims that go with an object, who uses them, and what becomes of their files.
import { call } from "../core/api.js";
import { html, useEffect, useState } from "../core/html.js";

const CLAIMS_MAX = 10;

/** With `replicas` in the target, those that a StatefulSet deletes when it scales down. */
export function BoundClaims({ target }) {
  const [claims, setClaims] = useState(/** @type {any[]} */ ([]));
  useEffect(() => {
    const running = new AbortController();
    const options = { method: "POST", body: { objects: [target] }, signal: running.signal };
    call("kubernetes/decube/v1/deleted-volumes/_", options).then(
      (preview) => setClaims(preview.claims),
      () => {}, // It is only advice: the volumes can be undeleted.
    );
    return () => running.abort();
  }, []);
  if (claims.length === 0) return null;
  const line = ({ namespace, name, summary }) =>
    html`<p class="note danger" key=${`${namespace}/${name}`}>
      The claim <strong>${name}</strong> ${summary}.</p>`;
  const rest = claims.slice(CLAIMS_MAX);
  return html`<section aria-label="Bound claims">
    ${claims.slice(0, CLAIMS_MAX).map(line)}
    ${
      rest.length > 0 &&
      html`<details><summary>It also deletes ${rest.length} more claims.</summary>${rest.map(line)}</details>`
    }
    ${
      claims.some(({ fate }) => fate === "Undeletable") &&
      html`<p class="soft"><code>decube volumes undelete</code> brings a volume back.</p>`
    }
  </section>`;
}
