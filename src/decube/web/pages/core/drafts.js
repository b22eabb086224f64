// Unsaved edits. They outlast their views, and a session that the server ends: they are then
// suspended until the same user signs in again. A sign-out, or another user, discards them.
//
// They leave the memory only for the visit to an identity provider, and never with a Secret.
import { useLayoutEffect, useState } from "./html.js";
import { onSession, rejection, token } from "./session.js";

const DRAFTS_MAX = 10;
const STORED = "decube.drafts";

/** @type {Map<string, any>} */
let drafts = new Map();
/** The user of the session, "" until that is known. */
let owner = "";
/** @type {{owner: string, entries: [string, any][]} | null} */
let suspended = null;
/** @type {Set<() => void>} */
const listeners = new Set();

onSession(() => {
  const hasSignedOut = !token() && !rejection();
  if (hasSignedOut) suspended = null;
  else if (owner && drafts.size) suspended = { owner, entries: [...drafts] };
  drafts.clear();
  owner = "";
});
addEventListener("beforeunload", (event) => {
  if (drafts.size || suspended) event.preventDefault();
});
// "Back" can return from the provider without running this module again.
addEventListener("pageshow", takeStoredDrafts);
takeStoredDrafts();

/**
 * The state of an unsaved edit; null without one.
 * @param {string} key @returns {[any, (draft: any) => void]}
 */
export function useDraft(key) {
  const [, draw] = useState({});
  useLayoutEffect(() => {
    const listener = () => draw({});
    listeners.add(listener);
    return () => void listeners.delete(listener);
  }, []);
  const setDraft = (draft) => {
    drafts.delete(key);
    if (draft) drafts.set(key, draft);
    if (drafts.size > DRAFTS_MAX) drafts.delete([...drafts.keys()][0]);
    draw({});
  };
  return [drafts.get(key) ?? null, setDraft];
}

/** Name the user of the session, who gets their suspended edits back. @param {string} user */
export function setDraftOwner(user) {
  owner = user;
  if (suspended?.owner === user) drafts = new Map([...suspended.entries, ...drafts]);
  suspended = null;
  for (const listener of listeners) listener();
}

/** Keep the suspended edits for the next load of the page in this tab. */
export function storeDrafts() {
  const text = JSON.stringify(suspended);
  // Browsers save the session storage on disk. Without a copy there, they ask before they leave.
  if (!suspended || /\bSecret\b/.test(text)) return;
  try {
    sessionStorage.setItem(STORED, text);
    suspended = null;
  } catch {
    // They exceed the quota, so the browser asks before it leaves.
  }
}

function takeStoredDrafts() {
  suspended ??= JSON.parse(sessionStorage.getItem(STORED) ?? "null");
  sessionStorage.removeItem(STORED);
}
