// @ts-check
// Keeps the entry of the open key current. It polls with conditional, linearizable reads, because each response then
// proves that the entry is current, whatever the page has missed before. A second stream of changes would also occupy
// another of the six connections that all tabs of a browser share.
import { getEntry, reasonOf } from "./api.js";

const INTERVAL_MS = 500;
const LATE_MS = 2000; // a slower response does not prove that the entry is still current

/** @typedef {import("./api.js").Entry} Entry */

/**
 * Compares two entries of a key. A replaced cluster uses the same version numbers for other values.
 * @param {Entry} entry
 * @param {?Entry} other
 * @returns {boolean}
 */
export function isSameVersion(entry, other) {
  return entry.modified === other?.modified && entry.cluster === other.cluster;
}

/**
 * Reads a key repeatedly, one request at a time. No callback runs after `signal` is aborted.
 * @param {string} key
 * @param {AbortSignal} signal
 * @param {object} callbacks
 * @param {(entry: Entry) => void} callbacks.onentry receives the result of each read
 * @param {() => void} callbacks.oncurrent the cluster has confirmed the last entry
 * @param {(reason: string) => void} callbacks.onproblem the last entry may be outdated
 */
export async function followEntry(key, signal, { onentry, oncurrent, onproblem }) {
  /** @type {?Entry} */
  let known = null;
  while (!signal.aborted) {
    // The first read uses the node's read policy, so that a node with the policy "stale" shows values without a leader.
    /** @type {boolean} */
    const linearizable = known !== null;
    const deadline = Date.now() + LATE_MS;
    const late = setTimeout(() => signal.aborted || onproblem("The node has not answered yet."), LATE_MS);
    try {
      known = await getEntry(key, { known, linearizable });
      if (signal.aborted) return;
      onentry(known);
      if (!linearizable) continue;
      if (Date.now() < deadline) oncurrent();
    } catch (error) {
      if (!signal.aborted) onproblem(reasonOf(/** @type {Error} */ (error)));
    } finally {
      clearTimeout(late);
    }
    await new Promise(resume => setTimeout(resume, INTERVAL_MS));
  }
}
