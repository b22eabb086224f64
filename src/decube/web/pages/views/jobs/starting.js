// Requests that start a run. Repeating one whose response was lost starts no second run.
import { Failure } from "../../core/api.js";
import { useRef } from "../../core/html.js";

const LOST_HINT = "The run may have started. If you repeat this unchanged, no second one starts.";

/**
 * Return a function that sends a request with an idempotency key. The same request keeps its key
 * until it has succeeded.
 * @returns {(request: unknown, send: (key: string) => Promise<any>) => Promise<any>}
 */
export function useStartOnce() {
  const keys = useRef(/** @type {Map<string, string>} */ (new Map())).current;
  return async (request, send) => {
    const text = JSON.stringify(request);
    // `randomUUID` needs HTTPS.
    const key = keys.get(text) ?? crypto.getRandomValues(new Uint32Array(4)).join("-");
    keys.set(text, key);
    try {
      const response = await send(key);
      keys.delete(text);
      return response;
    } catch (error) {
      // A response can also break off in its body.
      const { status, message } =
        error instanceof Failure ? error : new Failure(0, "the connection to the server broke");
      if (status && status < 500) throw error;
      throw new Failure(status, message, { hint: LOST_HINT });
    }
  };
}
