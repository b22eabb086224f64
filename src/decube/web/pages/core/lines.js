// Streams of lines. Browsers open six connections to a server for all their windows, but hundreds
// of WebSockets, so a stream uses a WebSocket if no proxy prevents it.
import { base, checkOpen, request } from "./api.js";
import { headerProtocols } from "./session.js";

/** Whether WebSockets reach the server, null until that is known. A proxy can reject them. */
let arePassed = /** @type {boolean | null} */ (null);

/** Whether each stream takes one of the browser's six connections. */
export function areStreamsScarce() {
  return arePassed === false;
}

/** @typedef {{accept?: string, signal: AbortSignal}} Options */

/**
 * Open a WebSocket for a stream. Return null if it cannot be opened; a normal request then gets the error.
 * @param {string} path @param {Options} options
 * @returns {Promise<ReadableStream<Uint8Array> | null>}
 */
function opened(path, { accept, signal }) {
  const scheme = location.protocol === "https:" ? "wss:" : "ws:";
  const address = `${scheme}//${location.host}${base}${path}`;
  const socket = new WebSocket(address, ["decube.stream", ...headerProtocols(accept)]);
  socket.binaryType = "arraybuffer";
  return new Promise((done) => {
    /** @type {ReadableStreamDefaultController<Uint8Array>} */
    let controller;
    // It does not wait for the closing handshake, which a broken connection never completes.
    const close = () => {
      signal.removeEventListener("abort", end);
      socket.onopen = socket.onmessage = socket.onclose = null;
      socket.close();
      done(null);
    };
    const end = () => {
      close();
      controller.close();
    };
    const stream = new ReadableStream({
      start(own) {
        controller = own;
      },
      cancel: close,
    });
    signal.addEventListener("abort", end);
    socket.onopen = () => done(stream);
    socket.onmessage = ({ data }) => controller.enqueue(new Uint8Array(data));
    socket.onclose = end;
  });
}

/** @param {string} path @param {Options} options @returns {Promise<ReadableStream<Uint8Array>>} */
async function bodyOf(path, options) {
  checkOpen(path);
  options.signal.throwIfAborted();
  const stream = arePassed === false ? null : await opened(path, options);
  if (stream) {
    arePassed = true;
    return stream;
  }
  const response = await request(path, options);
  // The server is up. If WebSockets worked before, it has only just come back.
  arePassed ??= false;
  return /** @type {ReadableStream<Uint8Array>} */ (response.body);
}

/**
 * Read a stream of lines, as many together as have arrived. The first batch is empty, and says that the
 * stream is open. An incomplete last line is dropped.
 * @param {string} path relative to the page
 * @param {Options} options
 * @param {number} [lengthMax] longer lines lose their end
 * @returns {AsyncGenerator<string[]>}
 */
export async function* textLines(path, options, lengthMax) {
  const reader = (await bodyOf(path, options)).getReader();
  const decoder = new TextDecoder();
  let rest = "";
  try {
    yield [];
    for (;;) {
      // A broken stream ends like a closed one: the next request learns the reason.
      const { value } = await reader.read().catch(() => ({ value: undefined }));
      options.signal.throwIfAborted();
      if (!value) return;
      const text = rest + decoder.decode(value, { stream: true });
      const parts = text.split("\n").map((part) => part.slice(0, lengthMax));
      rest = parts.pop() ?? "";
      if (parts.length) yield parts;
    }
  } finally {
    reader.cancel().catch(() => {});
  }
}

/**
 * Read a stream of JSON lines, in the batches of `textLines`.
 * @param {string} path @param {Options} options @param {(line: string) => any} [parse]
 * @returns {AsyncGenerator<any[]>}
 */
export async function* lines(path, options, parse = JSON.parse) {
  for await (const batch of textLines(path, options)) {
    yield batch.filter(Boolean).map((line) => parse(line));
  }
}
