// Compose files that the swarm has not stored. They outlast a reload, but not the tab: a file may hold passwords, and
// another program may later serve this address.

const KEY = "drafts";

function load() {
  try {
    return JSON.parse(sessionStorage.getItem(KEY)) ?? [];
  } catch {
    return []; // the browser allows no storage
  }
}

/** `name` and `text`, by the stack's name; that of a new stack is empty. `isCopy`: it is the file of a new stack.
 * `isSent`: its deployment has begun, and its result is not known. */
const drafts = new Map(load());

export const draftOf = (stack) => drafts.get(stack);

/** Each text once. */
export const listDrafts = () => [...new Map([...drafts.values()].map((draft) => [draft.text, draft])).values()];

/** Without a `draft`, the stack has none any more. */
export function keepDraft(stack, draft = null) {
  if (draft) drafts.set(stack, draft);
  else drafts.delete(stack);
  try {
    sessionStorage.setItem(KEY, JSON.stringify([...drafts]));
  } catch {
    // The browser still asks before the page is left.
  }
}

/** The swarm has stored this file of the stack. */
export function forgetDrafts(stack, text) {
  for (const [key, draft] of drafts) if (draft.name === stack && draft.text === text) keepDraft(key);
}

addEventListener("beforeunload", (event) => drafts.size > 0 && event.preventDefault());
