// The daemon's API, through the page's server.

const HEADERS = { "X-Shoal-Page": "1" };
const OVERDUE_MS = 10000;

/** The reads that have waited long for their response, and what to call when their number changes. A change may take minutes. */
export const overdue = { requests: new Set(), changed() {} };

/** Whether the manager has refused a read because it gets no answer from a leader, and what to call when that changes. */
export const leader = { isSilent: false, changed() {} };

export const lacksLeader = (error) =>
  error.status === 503 && /The swarm does not have a leader|cannot serve the swarm's state/.test(error.message);

function noteLeader(isSilent) {
  if (leader.isSilent === isSilent) return;
  leader.isSilent = isSilent;
  leader.changed();
}

/** The feed comes from the manager's own copy, and goes on while its leader does not respond. This read needs the leader. */
export async function askLeader(signal) {
  await get("nodes", { filters: JSON.stringify({ id: ["none"] }) }, signal);
  noteLeader(false);
}

export class Refused extends Error {
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

async function answered(path, options = {}) {
  let answer;
  const timer = options.method
    ? 0
    : setTimeout(() => {
        overdue.requests.add(timer);
        overdue.changed();
      }, OVERDUE_MS);
  try {
    answer = await fetch(path, { ...options, headers: { ...HEADERS, ...options.headers } });
  } catch (error) {
    if (error.name === "AbortError") throw error;
    throw new Refused(0, "The web UI server does not respond. Is it still running?");
  } finally {
    clearTimeout(timer);
    if (overdue.requests.delete(timer)) overdue.changed();
  }
  if (answer.ok) return answer;
  let message = answer.statusText;
  try {
    message = (await answer.json()).message;
  } catch {
    /* the status has to do */
  }
  const refusal = new Refused(answer.status, message);
  if (lacksLeader(refusal)) noteLeader(true);
  throw refusal;
}

const query = (values) => {
  const text = new URLSearchParams(values).toString();
  return text ? `?${text}` : "";
};

export const get = async (path, values, signal) => (await answered(`/api/${path}${query(values)}`, { signal })).json();

export async function change(path, values, body) {
  const headers = body === undefined ? {} : { "Content-Type": "application/json" };
  const answer = await answered(`/api/${path}${query(values)}`, {
    method: "POST",
    headers,
    body: body === undefined ? undefined : JSON.stringify(body),
  });
  const text = await answer.text();
  return text.trim() ? JSON.parse(text) : null;
}

export const remove = (path, values) => answered(`/api/${path}${query(values)}`, { method: "DELETE" });

/** Fetch an image. The daemon tells a failure in the last line of its answer. */
export async function pull(name) {
  const lines = (await (await answered(`/api/images/create${query({ fromImage: name })}`, { method: "POST" })).text())
    .trim()
    .split("\n");
  const { error } = JSON.parse(lines.at(-1) || "{}");
  if (error) throw new Refused(0, error);
}

/** The compose file of a stack, and what can be done with a stack: `plan`, `deploy`, `rollback`, `remove`. */
export const stackFile = async (name) => (await answered(`/stacks/${encodeURIComponent(name)}`)).json();

export const revisionChanges = async (name, number) =>
  (await answered(`/stacks/${encodeURIComponent(name)}/revisions/${number}`)).json();

export const rejectedRevisions = async (name, signal) =>
  (await answered(`/stacks/${encodeURIComponent(name)}/revisions/rejected`, { signal })).json();

export const drainPlan = async (id) => (await answered(`/nodes/${id}/drain-plan`)).json();

export async function changeStack(name, verb, body = {}) {
  const text = await (
    await answered(`/stacks/${encodeURIComponent(name)}/${verb}`, {
      method: "POST",
      headers: { "Content-Type": "application/json" },
      body: JSON.stringify(body),
    })
  ).text();
  return text.trim() ? JSON.parse(text) : null;
}

/** Pieces of bytes, until the answer ends or `signal` is aborted. The first is empty, and shows that the answer has begun. */
export async function* pieces(path, values, signal) {
  const reader = (await answered(`${path}${query(values)}`, { signal })).body.getReader();
  yield new Uint8Array();
  while (true) {
    const { done, value } = await reader.read();
    if (done) return;
    yield value;
  }
}

/** Lists of JSON objects, one a line, as they come. */
export async function* objects(path, values, signal) {
  const decoder = new TextDecoder();
  let rest = [];
  for await (const piece of pieces(path, values, signal)) {
    const text = decoder.decode(piece, { stream: true });
    const end = text.lastIndexOf("\n");
    if (end < 0) {
      rest.push(text);
      yield [];
      continue;
    }
    const whole = rest.join("") + text.slice(0, end);
    rest = [text.slice(end + 1)];
    yield whole
      .split("\n")
      .filter((line) => line.trim())
      .map((line) => JSON.parse(line));
  }
}

/** As `answered`, but a request that a change of the host's networks broke off is sent again. */
async function insisted(path, options) {
  for (let left = 3; ; left--) {
    try {
      return await answered(path, options);
    } catch (error) {
      if (error.status !== 0 || !left) throw error;
    }
    await new Promise((go) => setTimeout(go, 300));
  }
}

export async function openSession(key) {
  await insisted("/session", {
    method: "POST",
    headers: { "Content-Type": "application/json" },
    body: JSON.stringify({ Key: key }),
  });
}

export const session = async () => (await insisted("/session")).json();
