// @ts-check
// The queue of the manual's recipes, for Node.js. Its workers can share a queue with those in Python.
import { randomInt, randomUUID } from "node:crypto";
import { Client } from "./kvclient.mjs";

const client = new Client();
Object.defineProperty(client, "token", { get: () => process.env.KVSERVER_TOKEN }); // the program can rotate the token

/** Adds a job. @param {string} value */
export async function submit(value) {
  await client.put(`queue/${Date.now()}000000-${randomUUID()}`, value);
}

/**
 * Handles an old unclaimed job. `handle` can run twice for a job, but the writes that it returns are applied once.
 * @param {(text: string) => object[] | Promise<object[]>} handle returns operations for a transaction
 * @param {string} ttl after this time, another worker may take over
 * @returns {Promise<boolean>} whether there was such a job
 */
export async function work(handle, ttl = "30s") {
  const claims = new Set(), free = [];
  const lazily = { snapshot: false }; // the transaction checks each job, and a snapshot would fetch the whole queue
  for await (const entry of client.scan("claims/queue/", lazily)) claims.add(entry.key);
  for await (const job of client.scan("queue/", lazily)) {
    if (!claims.has("claims/" + job.key) && free.push(job) === 50) break;
  }
  for (let tried = 0; tried < free.length; tried++) {
    const job = free[tried === 0 ? 0 : randomInt(free.length)]; // after a conflict, the workers spread out
    const claim = "claims/" + job.key, isFree = { key: claim, exists: false };
    const isTaken = await client.txn([job, isFree], [{ put: claim, value: "", ttl }]).catch(error => {
      if (error.code !== "store_full") throw error;
      return true; // work without a claim, so that the queue can drain
    });
    if (isTaken) {
      const writes = [{ delete: job.key }, { delete: claim }, ...await handle(job.value ?? "")];
      const isOpen = { key: job.key, modified: job.modified };
      // Unlike `txn`, a plain request accepts operations with undefined fields.
      const reply = await client.request("POST", "/txn", { if: [isOpen], then: writes, else: [] });
      if (!reply.ok) throw new Error(JSON.stringify(reply));
      break;
    }
  }
  return free.length > 0;
}
