// Signs this tab in: at an identity provider, or by a code of the command line or a token.
import { call, checkToken } from "../core/api.js";
import { focused, html, useEffect, useState } from "../core/html.js";
import { finish, hasReturned, leaveFor, providers } from "../core/provider.js";
import { useGo } from "../core/router.js";
import { setToken } from "../core/session.js";
import { Heading, Problem } from "../show/basics.js";

const CODE_LENGTH_MAX = 12;

/** @param {string} code */
async function useCode(code) {
  const opened = await call("api/v1/web/sessions", { method: "POST", body: { code } });
  setToken(opened.token);
}

/** Use a token of DeCube or of an identity provider. @param {string} text */
async function useToken(text) {
  setToken(text);
  try {
    await checkToken();
  } catch (error) {
    setToken("", /** @type {Error} */ (error).message);
    throw error;
  }
}

/** @param {{query: URLSearchParams}} props */
export function SignIn({ query }) {
  const go = useGo();
  const back = query.get("back") || "#/";
  // A link only fills in the form: nobody is signed in as somebody else by following one.
  const linkedCode = query.get("code") ?? "";
  const [failure, setFailure] = useState(/** @type {any} */ (null));
  const [isBusy, setIsBusy] = useState(hasReturned);
  const [known, setKnown] = useState(/** @type {import("../core/provider.js").Provider[]} */ ([]));
  /** @param {() => Promise<string | void>} step returns the view to open, if the sign-in is over */
  const attempt = async (step) => {
    setIsBusy(true);
    setFailure(null);
    try {
      const next = await step();
      if (next) go(next);
    } catch (error) {
      setFailure(error);
    }
    setIsBusy(false);
  };
  useEffect(() => {
    if (hasReturned()) void attempt(finish);
    providers().then(setKnown, setFailure);
  }, []);
  /** @param {SubmitEvent} event */
  const submit = (event) => {
    event.preventDefault();
    const typed = String(new FormData(/** @type {any} */ (event.target)).get("code")).trim();
    void attempt(async () => {
      await (typed.length > CODE_LENGTH_MAX ? useToken(typed) : useCode(typed));
      return back;
    });
  };
  return html`
    <${Heading} title="Sign in" />
    ${failure && html`<${Problem} failure=${failure} />`}
    <div class="note">
      ${known.map(
        (provider) => html`<p key=${provider.issuer}>
        <button class="primary" disabled=${isBusy} ref=${focused}
          onClick=${() => void attempt(() => leaveFor(provider, back))}>Continue with ${provider.name}</button></p>`,
      )}
      ${known.length > 0 && html`<h2>Or with a code</h2>`}
      <p>Run this where you use DeCube, or on the machine of the server:</p>
      <pre>decube login --web</pre>
      <form class="line" onSubmit=${submit}>
        <label>Its code, or your token
          <input name="code" placeholder="XXXX-XXXX" required ref=${known.length ? undefined : focused}
            autocomplete="one-time-code" defaultValue=${linkedCode}
            spellcheck="false" /></label>
        <button class=${known.length ? "" : "primary"} disabled=${isBusy}>Sign in</button>
      </form>
      <p class="soft">The page then acts for you, for 12 hours or until you close its last tab.</p>
    </div>`;
}
