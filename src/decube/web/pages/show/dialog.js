// Modal dialogs. The browser traps the focus in them, and closes them on Escape.
import { html, useIsMounted, useLayoutEffect, useRef, useState } from "../core/html.js";
import { Problem } from "./basics.js";

const LATE_FAILURES_MAX = 3;

/** @type {(entry: {subject: string, failure: any}) => void} */
let reportLateFailure = () => {};

/**
 * A dialog that is open while it is rendered. The focus starts at its element with `autofocus`.
 * @param {{title: string, onClose: () => void, isWide?: boolean, children?: any}} props
 */
export function Dialog({ title, onClose, isWide, children }) {
  const dialog = useRef(/** @type {HTMLDialogElement | null} */ (null));
  useLayoutEffect(() => {
    const element = /** @type {HTMLDialogElement} */ (dialog.current);
    element.showModal();
    // Only `close` returns the focus to the button that opened it.
    return () => element.close();
  }, []);
  // The event also follows the removal of this dialog, when another one may have replaced it.
  const closed = (event) => event.target.isConnected && onClose();
  return html`<dialog ref=${dialog} class="modal ${isWide ? "wide" : ""}" aria-label=${title}
    onClose=${closed}><h2>${title}</h2>${children}</dialog>`;
}

/**
 * A dialog that asks before an action. It closes when `onConfirm` succeeds, and shows its error
 * otherwise. The focus starts at "Cancel", unless a child has `autofocus`.
 * @param {object} props
 * @param {string} props.title
 * @param {string} props.action the label of the button
 * @param {() => Promise<unknown>} props.onConfirm returns false to keep the dialog open
 * @param {() => void} props.onClose
 * @param {boolean} [props.isDestructive]
 * @param {boolean} [props.isDisabled]
 * @param {boolean} [props.isWide]
 * @param {any} [props.children]
 */
export function Confirm({ title, action, onConfirm, onClose, children, ...options }) {
  const { run, isRunning, failure } = useTask();
  const isMounted = useIsMounted();
  const submit = (event) => {
    event.preventDefault();
    // A request can outlast its dialog, and must not close the next one.
    const work = async () => (await onConfirm()) !== false && isMounted() && onClose();
    void run(title.replace(/\?$/, ""), work);
  };
  return html`<${Dialog} title=${title} onClose=${onClose} isWide=${options.isWide}>
    <form onSubmit=${submit}>
      <div class="content">${children}</div>
      ${failure && html`<${Problem} failure=${failure} />`}
      <div class="buttons">
        <button type="button" autofocus onClick=${onClose}>Cancel</button>
        <button class=${options.isDestructive ? "danger" : "primary"} aria-busy=${isRunning}
          disabled=${options.isDisabled}>${action}</button>
      </div>
    </form><//>`;
}

/**
 * The state of a request that a button starts. `run` ignores calls while one is running, so the
 * button needs no `disabled`, which would take the focus from it.
 */
export function useTask() {
  const [state, setState] = useState({ isRunning: false, failure: /** @type {any} */ (null) });
  const isRunning = useRef(false);
  const isMounted = useIsMounted();
  /** @param {string} subject names a failure outside its view @param {() => Promise<unknown>} work */
  const run = async (subject, work) => {
    if (isRunning.current) return;
    isRunning.current = true;
    setState({ isRunning: true, failure: null });
    /** @type {any} */
    let failure = null;
    try {
      await work();
    } catch (error) {
      failure = error;
      if (!isMounted()) reportLateFailure({ subject, failure });
    }
    isRunning.current = false;
    setState({ isRunning: false, failure });
  };
  return { run, ...state };
}

/** The errors of requests whose dialog or view has been closed. */
export function LateFailures() {
  const [entries, setEntries] = useState(/** @type {any[]} */ ([]));
  reportLateFailure = (entry) => setEntries((all) => [...all, entry].slice(-LATE_FAILURES_MAX));
  if (!entries.length) return null;
  return html`<div class="late">
    ${entries.map(({ subject, failure }) => html`<strong>${subject}</strong><${Problem} failure=${failure} />`)}
    <button onClick=${() => setEntries([])}>Dismiss</button></div>`;
}

/**
 * Read something once, when a dialog opens.
 * @template T
 * @param {() => Promise<T>} load
 * @returns {{value?: T, failure?: any}} neither while it loads
 */
export function useLoaded(load) {
  const [result, setResult] = useState({});
  useLayoutEffect(() => {
    load().then(
      (value) => setResult({ value }),
      (failure) => setResult({ failure }),
    );
  }, []);
  return result;
}
