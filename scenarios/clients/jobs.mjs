// @ts-check
// The queue of the manual's recipes, for Node.js. Its workers can share a queue with those in Python.
import { randomInt, randomUUID } from "node:crypto";
import { kv } from "./kvclient.mjs";

/** Yields the entries with a prefix. @param {string} prefix */
async function* scan(prefix) {
  let after;
  do {
    const page = await kv("GET", "/kv", null, { prefix, after });
    yield* page.entries;
    after = /** @type {string} */ (page.next);
  } while (after);
}

/** Adds a job. @param {string} value */
export async function submit(value) {
  await kv("PUT", `/kv/queue/${Date.now()}000000-${randomUUID()}`, { value });
}

/**
 * Handles an old unclaimed job. `handle` can run twice for a job, but the writes that it returns are applied once.
 * @param {(text: string) => object[] | Promise<object[]>} handle returns operations for a transaction
 * @param {string} ttl after this time, another worker may take over
 * @returns {Promise<boolean>} whether there was such a job
 */
export async function work(handle, ttl = "30s") {
  const claims = new Set(), free = [];
  for await (const entry of scan("claims/queue/")) claims.add(entry.key);
  for await (const job of scan("queue/")) if (!claims.has("claims/" + job.key) && free.push(job) === 50) break;
  for (let tried = 0; tried < free.length; tried++) {
    const job = free[tried === 0 ? 0 : randomInt(free.length)]; // after a conflict, the workers spread out
    const claim = "claims/" + job.key, isOpen = { key: job.key, modified: job.modified };
    const take = { if: [isOpen, { key: claim, exists: false }], then: [{ put: claim, value: "", ttl }] };
    const taken = await kv("POST", "/txn", take).catch(error => {
      if (!error.message.includes("store_full")) throw error;
      return { ok: true }; // work without a claim, so that the queue can drain
    });
    if (taken.ok) {
      if (job.value === undefined) throw new Error(`${job.key}: expected a text`);
      const writes = [{ delete: job.key }, { delete: claim }, ...await handle(job.value)];
      const reply = await kv("POST", "/txn", { if: [isOpen], then: writes, else: [] });
      if (!reply.ok) throw new Error(JSON.stringify(reply));
      break;
    }
  }
  return free.length > 0;
}
