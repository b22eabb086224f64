// A shell in a container. The terminal and its connection load when it is opened. The node ends the
// shell when the connection closes, also if this page is gone.

import { base, request } from "../core/api.js";
import { html, useEffect, useRef, useState } from "../core/html.js";
import { PODS, pathOf } from "../core/kubernetes.js";
import { accessTo, useAllowed } from "../core/permissions.js";
import { headerProtocols } from "../core/session.js";
import { NotLoaded } from "../show/basics.js";
import { useContainerPicker } from "../show/container_picker.js";

const SHELL = ["/bin/sh", "-c", "command -v bash >/dev/null && exec bash || exec sh"];
// Kubernetes' protocol: each message starts with the number of its channel.
const INPUT = 0,
  OUTPUT = 1,
  ERRORS = 2,
  RESULT = 3,
  SIZE = 4;

const FONT = "monospace";
const FONT_PX = 13;
const SCROLLBAR_PX = 16;
const ROWS = 24;

/** Give a terminal the columns that fit into its box. @param {any} screen @param {HTMLElement} box */
function fit(screen, box) {
  const context = document.createElement("canvas").getContext("2d");
  if (!context) return;
  context.font = `${FONT_PX}px ${FONT}`;
  const columns = (box.clientWidth - SCROLLBAR_PX) / context.measureText("W").width;
  screen.resize(Math.max(2, Math.floor(columns)), ROWS);
}

/** The terminal adds styles, which the policy of the page allows only with its nonce. */
function allowStyles() {
  const { nonce } = /** @type {HTMLElement} */ (document.getElementById("start"));
  const create = document.createElement.bind(document);
  document.createElement = (name, options) => {
    const element = create(name, options);
    if (name === "style") element.nonce = nonce;
    return element;
  };
}

/** @param {{pod: any}} props */
export function Terminal({ pod }) {
  // A WebSocket starts with a GET.
  const mayOpen = useAllowed(...["get", "create"].map((verb) => accessTo(verb, PODS, pod, "exec")));
  if (mayOpen === false) return html`<p class="soft">You may not open a shell in this pod.</p>`;
  return mayOpen && html`<${Shell} pod=${pod} />`;
}

/** @param {{pod: any}} props */
function Shell({ pod }) {
  const box = useRef(/** @type {HTMLDivElement | null} */ (null));
  const { container, picker } = useContainerPicker(pod, pod.spec.containers);
  const [isOpen, setIsOpen] = useState(false);
  const [hasFailed, setHasFailed] = useState(false);
  useEffect(() => {
    if (!isOpen) return undefined;
    /** @type {() => void} */
    let close = () => {};
    let isGone = false;
    import("../libraries/xterm.js").then(
      ({ Terminal: Screen }) => {
        if (isGone || !box.current) return;
        const screen = new Screen({ cursorBlink: true, fontSize: FONT_PX, fontFamily: FONT });
        close = connect(screen, box.current, pod, container);
      },
      () => setHasFailed(true),
    );
    return () => {
      isGone = true;
      close();
    };
  }, [isOpen, container]);
  return html`
    <div class="filters">
      ${picker}
      <button class="primary" onClick=${() => setIsOpen(!isOpen)}>
        ${isOpen ? "Close" : "Open a shell"}</button>
      ${isOpen && html`<span class="soft"><kbd>Shift</kbd> <kbd>Tab</kbd> leaves the terminal. Closing it or this view ends the shell.</span>`}
    </div>
    ${hasFailed && html`<${NotLoaded} />`}
    <div class="terminal" ref=${box}></div>`;
}

/** @param {any} screen @param {HTMLElement} box @param {any} pod @param {string} container */
function connect(screen, box, pod, container) {
  if (!document.getElementById("terminal-style")) {
    allowStyles();
    const link = Object.assign(document.createElement("link"), {
      id: "terminal-style",
      rel: "stylesheet",
      href: `${base}web/libraries/xterm.css`,
    });
    document.head.append(link);
  }
  screen.open(box);
  const refit = () => fit(screen, box);
  refit();
  addEventListener("resize", refit);
  // The shell takes all other keys, and the keyboard needs a way out (WCAG 2.1.2).
  screen.attachCustomKeyEventHandler(({ key, shiftKey }) => !(key === "Tab" && shiftKey));
  screen.focus();
  const query = new URLSearchParams({ container });
  for (const flag of ["stdin", "stdout", "tty", "hangup"]) query.set(flag, "true");
  for (const word of SHELL) query.append("command", word);
  const path = `${pathOf(PODS, pod.metadata.namespace, pod.metadata.name)}/exec?${query}`;
  const scheme = location.protocol === "https:" ? "wss:" : "ws:";
  const socket = new WebSocket(`${scheme}//${location.host}${base}${path}`, [
    "v5.channel.k8s.io",
    ...headerProtocols(),
  ]);
  socket.binaryType = "arraybuffer";
  const send = (channel, text) => {
    if (socket.readyState !== WebSocket.OPEN) return;
    const content = new TextEncoder().encode(text);
    const message = new Uint8Array(content.length + 1);
    message[0] = channel;
    message.set(content, 1);
    socket.send(message);
  };
  /** Input from before the connection was open. @type {string[]} */
  const early = [];
  const resize = () => send(SIZE, JSON.stringify({ Width: screen.cols, Height: screen.rows }));
  let wasOpen = false;
  let isGone = false;
  socket.addEventListener("open", () => {
    wasOpen = true;
    resize();
    for (const text of early) send(INPUT, text);
  });
  socket.addEventListener("message", ({ data }) => {
    const content = new Uint8Array(data);
    if (content[0] === OUTPUT || content[0] === ERRORS) screen.write(content.subarray(1));
    if (content[0] === RESULT) {
      const result = JSON.parse(new TextDecoder().decode(content.subarray(1)));
      screen.write(
        `\r\n[${result.status === "Success" ? "the shell has ended" : result.message}]\r\n`,
      );
    }
  });
  socket.addEventListener("close", async ({ reason }) => {
    if (isGone) return;
    // Browsers hide why a connection was rejected, but a normal request gets the error.
    const why = wasOpen
      ? reason
      : await request(path).then(
          () => "",
          (error) => error.message,
        );
    if (!isGone) screen.write(`\r\n[closed${why && `: ${why}`}]\r\n`);
  });
  screen.onData((text) => {
    if (socket.readyState === WebSocket.CONNECTING) early.push(text);
    else send(INPUT, text);
  });
  screen.onResize(resize);
  return () => {
    isGone = true;
    removeEventListener("resize", refit);
    socket.close();
    screen.dispose();
  };
}
