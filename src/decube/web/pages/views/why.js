// The chain of causes of an unhealthy object, as `decube why` prints it.
import { call } from "../core/api.js";
import { html, useEffect, useRef, useState } from "../core/html.js";
import { pathOf } from "../core/kubernetes.js";
import { toObject } from "../core/router.js";
import { withCommands } from "../show/basics.js";
import { useNow } from "../show/time.js";

// A cause can change while the object does not.
const REFRESH_MS = 5000;
/** Most objects start sooner, and a note about them would only flicker. */
const PENDING_MS_MIN = 2000;

/** Renders nothing for a healthy object. @param {{kind: any, object: any}} props */
export function Why({ kind, object: { metadata } }) {
  const [diagnosis, setDiagnosis] = useState(/** @type {any} */ (null));
  const pendingSinceMs = useRef(0);
  const now = useNow(REFRESH_MS);
  const path = pathOf(kind, metadata.namespace, metadata.name).replace("/", "/decube/v1/why/");
  useEffect(() => {
    let isStale = false;
    const show = (result) => {
      if (isStale) return;
      const nowMs = performance.now();
      pendingSinceMs.current = result?.pending?.length ? pendingSinceMs.current || nowMs : 0;
      const isLasting = pendingSinceMs.current && nowMs - pendingSinceMs.current >= PENDING_MS_MIN;
      setDiagnosis(result?.causes.length || result?.note || isLasting ? result : null);
    };
    call(path).then(show, () => show(null));
    return () => {
      isStale = true;
    };
  }, [path, metadata.resourceVersion, now]);
  if (!diagnosis) return null;
  const { causes, pending, next_step: step, stopped, note, hints = [] } = diagnosis;
  if (note) {
    return html`<section class="note diagnosis pending">${kind.kind} ${metadata.name} ${withCommands(note)}.</section>`;
  }
  if (!causes.length) {
    return html`<section class="note diagnosis pending"><h2>Starting</h2><${Chain} causes=${pending} />
      <p class="soft">This is not a problem yet: objects have a minute or more to become ready.</p>
    </section>`;
  }
  const alternative = causes[0].next_step;
  return html`<section class="note diagnosis ${causes[0].severity}"><h2>Why</h2>
    <${Chain} causes=${causes} />
    ${stopped && html`<p class="soft">The search stopped: ${stopped}.</p>`}
    ${step && html`<p><strong>Next step:</strong> ${withCommands(step)}</p>`}
    ${alternative && alternative !== step && html`<p><strong>Or:</strong> ${withCommands(alternative)}</p>`}
    ${hints.map((hint, index) => html`<p key=${index} class="soft">Also check: ${hint.kind} ${hint.name} ${withCommands(hint.message)}.</p>`)}
  </section>`;
}

/** @param {{causes: any[]}} props */
function Chain({ causes }) {
  return html`<ol>${causes.map((cause, index) => html`<${Cause} key=${index} cause=${cause} isFirst=${!index} />`)}</ol>`;
}

/** @param {{cause: any, isFirst: boolean}} props */
function Cause({ cause: { kind, group, resource, namespace, name, reason, message }, isFirst }) {
  const href = toObject({ group, resource }, { namespace, name });
  const subject =
    isFirst || reason === `${kind}NotFound` ? name : html`<a href=${href}>${name}</a>`;
  return html`<li>${isFirst ? "" : "because "}${kind} ${subject} ${withCommands(message)}</li>`;
}
