// The choice of a pod's container, which starts with the one that kubectl would take.
import { html, useState } from "../core/html.js";

const DEFAULT_CONTAINER = "kubectl.kubernetes.io/default-container";

/**
 * Return the name of the chosen container, and the field that changes it.
 * @param {any} pod @param {{name: string}[]} containers the choices
 * @param {string} [preferred] replaces the default until the user chooses
 */
export function useContainerPicker(pod, containers, preferred) {
  const names = containers.map(({ name }) => name);
  const annotated = pod.metadata.annotations?.[DEFAULT_CONTAINER];
  const [chosen, setContainer] = useState("");
  const container = chosen || preferred || (names.includes(annotated) ? annotated : names[0]);
  const picker = html`<label>Container
    <select value=${container} onChange=${(event) => setContainer(event.target.value)}>
    ${names.map((name) => html`<option key=${name}>${name}</option>`)}</select></label>`;
  return { container, picker };
}
