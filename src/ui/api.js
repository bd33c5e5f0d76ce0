// Requests to the node that this page came from. After a sign-in, each request has the secret of the access token.
import { forgetSecretEverywhere, getSecret, setSecret } from "./secret.js";

const TIMEOUT_MS = 6000;
const RETRY_MS = 10000;
const PAUSE_MS = 300;

export class ApiError extends Error {
  constructor(status, body) {
    super(body.err_msg ?? `The node answered with status ${status}.`);
    this.status = status;
    this.code = body.err_code ?? "";
    this.body = body;
  }
}

/**
 * Returns why a request has failed, without the node's "nothing was done". These words describe only this request, but
 * the user would apply them to an earlier write, too.
 * @param {Error} error
 * @returns {string}
 */
export function reasonOf(error) {
  return error.message.replace(/; nothing was done.*/, "");
}

function throwNoResponse() {
  throw new ApiError(0, { err_code: "no_response", err_msg: "The node does not answer." });
}

async function send(method, path, options = {}) {
  const { body, timeout = TIMEOUT_MS, signal = AbortSignal.timeout(timeout), secret = getSecret() } = options;
  // A client certificate alone allows no writes, and Authorization stays free for the password of a proxy.
  const headers = { "X-Requested-With": "kvserver", ...options.headers };
  if (secret !== "") headers["X-Token"] = secret;
  const response = await fetch(path, {
    method, headers, signal, body: body === undefined ? undefined : JSON.stringify(body),
    cache: "no-store", redirect: "error",
  }).catch(throwNoResponse);
  if (response.status === 401 && secret === getSecret()) {
    setSecret("");
    dispatchEvent(new Event("signed-out"));
  }
  return response;
}

async function decode(response) {
  // The timeout can expire, or the connection can break, between the head of a response and the end of its body.
  const body = await response.json().catch(response.ok ? throwNoResponse : () => ({}));
  if (!response.ok) throw new ApiError(response.status, body);
  const index = Number(response.headers.get("X-Raft-Index"));
  return index > 0 ? { ...body, index, cluster: response.headers.get("X-Cluster") } : body;
}

export async function get(path, timeout) {
  return decode(await send("GET", path, { timeout }));
}

export async function getText(path) {
  const response = await send("GET", path);
  if (!response.ok) throw new ApiError(response.status, {});
  return response.text();
}

/**
 * Starts a request without a timeout, and returns the response when its head has arrived.
 * @param {string} path
 * @param {AbortSignal} signal
 * @param {Record<string, string>} [headers]
 * @returns {Promise<Response>}
 */
export async function getStream(path, signal, headers) {
  const response = await send("GET", path, { signal, headers });
  if (!response.ok) throw new ApiError(response.status, await response.json().catch(() => ({})));
  return response;
}

/**
 * @typedef {object} Entry The response to GET /kv/{key}.
 * @property {number} modified the version; 0 if the key does not exist
 * @property {string} cluster the id of the cluster that has answered
 * @property {number} index a recent log index at which the key had this version
 * @property {string} [value]
 * @property {string} [value_base64] replaces `value` if the bytes are not UTF-8
 * @property {number} [lease]
 * @property {number} [expires_in_ms]
 */

/**
 * Updates the remaining time of an entry, because a renewal keeps the version. A listing has it without the value.
 * @param {string} key
 * @param {Entry} known the node has just confirmed it, so a stale read is recent enough
 * @returns {Promise<?Entry>} null if the key has changed meanwhile
 */
async function refreshExpiry(key, known) {
  if (known.expires_in_ms === undefined) return known;
  const { entries: [first] } = await get(`/kv?prefix=${encodeURIComponent(key)}&limit=1&keys_only=true&read=stale`);
  return first?.key === key && first.modified === known.modified ? { ...known, ...first } : null;
}

/**
 * Reads a key, which need not exist. If the key is unchanged, takes the value from `known`.
 * @param {string} key
 * @param {{known?: ?Entry, linearizable: boolean}} options
 * @returns {Promise<Entry>}
 */
export async function getEntry(key, { known, linearizable }) {
  const headers = known?.modified > 0 ? { "If-None-Match": `"${known.modified}"` } : {};
  const response = await send("GET", pathOf(key) + (linearizable ? "?read=readindex" : ""), { headers });
  const cluster = response.headers.get("X-Cluster"), index = Number(response.headers.get("X-Raft-Index"));
  if (response.status === 304) {
    const current = cluster === known.cluster ? await refreshExpiry(key, known) : null;
    return current ? { ...current, index: Math.max(index, known.index) } : getEntry(key, { linearizable });
  }
  try {
    const entry = await decode(response);
    return { ...entry, cluster, index: Math.max(index, entry.modified) };
  } catch (error) {
    if (error.code !== "not_found") throw error;
    return { modified: 0, cluster, index };
  }
}

const UNKNOWN_STATUSES = [0, 500, 502, 504]; // after these, a write may be applied; 502 comes from a proxy

/**
 * @param {ApiError} error of the last attempt
 * @returns {ApiError}
 */
function unknownOutcome(error) {
  return new ApiError(error.status, {
    err_code: "outcome_unknown",
    err_msg: "The outcome is unknown: the cluster may have applied this change, or may still apply it. It is safe to "
      + `try again. The last attempt failed: ${reasonOf(error)}`,
  });
}

/**
 * Sends a write, and retries it for up to RETRY_MS. A refusal describes only its own attempt, so once any attempt may
 * have been applied, the error has the code "outcome_unknown". A conflict is certain, because the cluster would have
 * replayed the response to an applied attempt instead.
 * @param {() => Promise<Response>} attempt
 * @param {number[]} temporary the statuses after which the write is retried
 * @param {boolean} [mayBeApplied] whether the outcome of an earlier attempt is already unknown
 */
async function retry(attempt, temporary, mayBeApplied = false) {
  const deadline = Date.now() + RETRY_MS;
  for (;;) {
    try {
      return await decode(await attempt());
    } catch (error) {
      mayBeApplied ||= UNKNOWN_STATUSES.includes(error.status);
      if (!temporary.includes(error.status) || Date.now() > deadline) {
        throw mayBeApplied && !isConflict(error) ? unknownOutcome(error) : error;
      }
      await new Promise(resume => setTimeout(resume, PAUSE_MS));
    }
  }
}

// Sends a request that changes the cluster, for example to add a member. A follower forwards the request to the leader,
// because a browser does not follow redirects to another node.
export function change(method, path, body) {
  return retry(() => send(method, `${path}?forward=true`, { body, timeout: 4 * TIMEOUT_MS }), [503]);
}

// ---- writes to keys ----

// Each write has a sequence number, so that it is applied only once, even if it is retried. This only works if each
// write is sent after the previous one has ended.
const clientId = "page-" + Array.from(crypto.getRandomValues(new Uint8Array(12)), byte => byte.toString(16)).join("");
let seq = 0;
let last = Promise.resolve();

// The last write, if its outcome is unknown. It keeps its number if the user repeats it with the same `base` object. A
// key that was read again has another object, so a later write that only looks the same is not answered by a replay.
let unconfirmed = null;

function write(method, key, base, body) {
  const { modified, cluster } = base;
  const condition = modified === 0 ? { "If-None-Match": "*" } : { "If-Match": `"${modified}"` };
  if (cluster) condition["X-Cluster"] = cluster;
  const result = last.then(async () => {
    const text = JSON.stringify([method, key, body]);
    const isRepeated = unconfirmed?.base === base && unconfirmed.text === text;
    const headers = { ...condition, "X-Client-Id": clientId, "X-Seq": String(isRepeated ? seq : ++seq) };
    const attempt = () => send(method, `${pathOf(key)}?forward=true`, { headers, body });
    unconfirmed = null;
    return retry(attempt, [503, ...UNKNOWN_STATUSES], isRepeated).catch(error => {
      if (error.code === "outcome_unknown") unconfirmed = { base, text };
      throw error;
    });
  });
  last = result.catch(() => {});
  return result;
}

export function pathOf(key) {
  if (key === "." || key === "..") throw new Error(`A browser cannot request the key "${key}". Use the console.`);
  return "/kv/" + encodeURIComponent(key);
}

// Sets a key if `base` is still its current Entry. Otherwise throws an error for which `isConflict` is true. `body` has
// the value. Without `lease` or a TTL in `body`, the key never expires.
export function put(key, base, body) {
  return write("PUT", key, base, body);
}

export function remove(key, base) {
  return write("DELETE", key, base);
}

/**
 * Returns whether a write was refused because its base entry is outdated.
 * @param {ApiError} error
 * @returns {boolean}
 */
export function isConflict(error) {
  return ["condition_failed", "lease_not_found", "other_cluster"].includes(error.code);
}

// ---- the access token ----

// The rights of this page. Without access tokens, everything is allowed.
export const session = { id: "", admin: true, grants: {} };

// Reads the rights from the node. Throws an ApiError with the status 401 if the page must sign in first.
export async function readSession() {
  const { id, admin, grants } = (await get("/session")).token;
  Object.assign(session, { id, admin, grants });
}

/**
 * Keeps a secret for further requests. Throws an ApiError with the status 401 if no token has it.
 * @param {string} secret
 */
export async function signIn(secret) {
  if (!/^[!-~]+$/.test(secret)) throw new ApiError(401, {}); // fetch rejects some other characters in a header
  await decode(await send("GET", "/session", { secret }));
  setSecret(secret);
}

export function signOut() {
  forgetSecretEverywhere();
  location.reload();
}

// Returns whether the token has this right ("r" or "w") for all keys that begin with `prefix`.
export function may(right, prefix) {
  return session.admin
    || Object.entries(session.grants).some(([grant, rights]) => prefix.startsWith(grant) && rights.includes(right));
}

/**
 * Returns whether the token may change a key. The page's writes are conditional, so they also need the right to read.
 * @param {string} key
 * @returns {boolean}
 */
export function mayEdit(key) {
  return may("r", key) && may("w", key);
}

/** @returns {boolean} whether the token may write no key at all */
export function isReadOnly() {
  return !session.admin && !Object.values(session.grants).some(rights => rights.includes("w"));
}
