// Requests to the server of this page.
import { setToken, token } from "./session.js";
import { parseExactJson } from "./yaml.js";

/** The path of the page, so that everything works below a prefix of a proxy. */
export const base = new URL(".", document.baseURI).pathname;

/** An error of the server, or of the network. */
export class Failure extends Error {
  /**
   * @param {number} status 0 if there was no response
   * @param {string} message
   * @param {object} [details]
   * @param {string} [details.hint] what to do next
   * @param {string} [details.user] the user who was denied
   * @param {string} [details.field] the invalid field or parameter
   * @param {{field?: string, reason?: string, message: string}[]} [details.causes] those of a Kubernetes Status
   */
  constructor(status, message, details) {
    super(message);
    this.status = status;
    this.hint = details?.hint ?? "";
    this.user = details?.user ?? "";
    this.field = details?.field ?? "";
    this.causes = details?.causes ?? [];
  }

  /** Whether a sign-in can help. */
  get needsSignIn() {
    return this.status === 401 || (this.status === 403 && !token());
  }

  /**
   * Whether a write has failed because an object with this name does not exist. Kubernetes'
   * admission says that only in the message.
   * @param {string} name
   */
  isMissing(name) {
    const says = /not found|was found/.test(this.message) && this.message.includes(name);
    return [403, 404].includes(this.status) && says;
  }
}

/** Whether the server responded with an error. A watch then starts with a new list. @param {unknown} error */
export function isServerError(error) {
  return error instanceof Failure && error.status !== 0;
}

/** The paths that need a session, also while access control is off. */
const CLOSED = /^(kubernetes|api\/v1\/(jobs|jobsources|runs|schedules|executors|uploads))\b/;

const USER = "api/v1/access/user";
const DISCOVERY = "kubernetes/api";

/** Throw a failure if the server would reject a request without a session. @param {string} path */
export function checkOpen(path) {
  if (!token() && CLOSED.test(path)) throw new Failure(401, "this needs a sign-in");
}

/**
 * @typedef {object} Options
 * @property {string} [method]
 * @property {unknown} [body] a file, or data that is sent as JSON
 * @property {string} [type]
 * @property {string} [accept]
 * @property {AbortSignal} [signal]
 */

/**
 * Send a request. Throws `Failure`.
 * @param {string} path relative to the page
 * @param {Options} [options]
 */
export async function request(path, { method = "GET", body, type, accept, signal } = {}) {
  /** @type {Record<string, string>} */
  const headers = { accept: accept ?? "application/json" };
  const used = token();
  checkOpen(path);
  if (used) headers.authorization = `Bearer ${used}`;
  if (body !== undefined) headers["content-type"] = type ?? "application/json";
  const content = body instanceof Blob ? body : JSON.stringify(body, rejectRounded);
  let response;
  try {
    // A browser's cache would store logs, and repeat a request while an earlier one still streams.
    response = await fetch(base + path, {
      method,
      headers,
      body: content,
      signal,
      cache: "no-store",
    });
  } catch (error) {
    if (signal?.aborted) throw error;
    throw new Failure(0, "the server does not respond");
  }
  if (response.ok) return response;
  const failure = await failureOf(response);
  if (failure.status === 401 && used && token() === used) {
    if (path === USER || path === DISCOVERY) setToken("", failure.message);
    // Other APIs also reject valid tokens: without access control, jobs are only for the owner.
    else await checkToken().catch(() => {});
  }
  throw failure;
}

/** Without `JSON.rawJSON`, a 64-bit integer has lost digits, and must not be written. */
function rejectRounded(_key, value) {
  if ("rawJSON" in JSON || !Number.isInteger(value) || Number.isSafeInteger(value)) return value;
  const message = `this browser rounds large integers such as ${value}: use a newer one, or kubectl`;
  throw new Failure(400, message);
}

/** End the session if the server does not accept its token. Throws `Failure`. */
export async function checkToken() {
  const used = token();
  const { is_on: isOn, method } = await call(USER);
  if (isOn || method !== "anonymous") return;
  try {
    // Only the Kubernetes API knows the tokens of service accounts.
    await request(DISCOVERY);
  } catch (error) {
    if (/** @type {Failure} */ (error).status !== 404) throw error;
    if (token() === used) setToken("");
    throw new Failure(401, "access control is off, so there are no tokens");
  }
}

/** @param {string} path @param {Options} [options] @returns {Promise<any>} */
export async function call(path, options) {
  return (await request(path, options)).json();
}

/** Like `call`, but 64-bit integers are not rounded. @param {string} path @param {Options} [options] */
export async function callExactly(path, options) {
  return parseExactJson(await (await request(path, options)).text());
}

/** @param {Response} response */
async function failureOf(response) {
  const text = await response.text();
  try {
    const body = JSON.parse(text);
    // Kubernetes' API responds with a Status.
    const error = body.error ?? body;
    // Above the rate limit, a rejected token gets 429, and each retry would keep it there.
    const status = error.details?.reason === "credentials" ? 401 : response.status;
    if (error.message) return new Failure(status, error.message, error.details);
  } catch {
    // A proxy responded with HTML.
  }
  return new Failure(response.status, `the server responded with status ${response.status}`);
}

/** End the session of this tab, also if the server does not respond. */
export async function signOut() {
  try {
    await call("api/v1/web/sessions", { method: "DELETE" });
  } catch {
    // Without its token, the session is of no use.
  }
  setToken("");
}
