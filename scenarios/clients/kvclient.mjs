// @ts-check
// A client for kvserver. Copy this file into your Node.js project, or install its folder with npm.
//
//     import { Client } from "./kvclient.mjs"; // or "kvserver-client"
//
//     const client = new Client(); // reads the same environment variables as kvctl
//     await client.put("greeting", "hello", { ttl: 60 });
//     await client.update("cart", items => (items ?? "") + "apple,");
//     await client.lock("locks/report", {}, lock => client.put("report", "done", { ifUnchanged: lock }));
//
// Create one client, and share it. It fails over between nodes, and the cluster applies each call at most once. If a
// write throws or is aborted, it may still be applied, but not after a later write of the same client, unless the
// client has switched to another access token. That write can need an extra commit, so a time limit must allow for
// two. All times are seconds.
//
// A client sends 128 ordinary calls at a time, and queues the others. The requests that `watch` and `lock` make
// themselves, long polls and lease renewals do not wait behind them, but the calls in a lock's callback do. `timeout`
// and `retryFor` begin when a call leaves the queue. During an outage, a long queue therefore takes `retryFor` for
// every 128 calls, and only a `signal` limits the total time.
//
// Requests use Node's global agents. In Node.js 18, each request then needs a DNS lookup, a connection and possibly a
// TLS handshake, so a burst can delay the renewal of a lock until it is lost. To reuse connections there, set
// keepAlive = true on both http.globalAgent and https.globalAgent. Only after a failure at a host name does the client
// look the name up itself, and test its other addresses with plain TCP connections.
import { randomUUID } from "node:crypto";
import dns from "node:dns";
import { setMaxListeners } from "node:events";
import { closeSync, openSync, readFileSync, readSync, unlinkSync, writeFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import net from "node:net";
import { hostname, tmpdir, uptime } from "node:os";
import { join } from "node:path";
import { env } from "node:process";
import { setImmediate as nextTurn, setTimeout as delay } from "node:timers/promises";
import { urlToHttpOptions } from "node:url";
import { types } from "node:util";

const OUTCOMES = ["condition_failed", "cas_failed", "out_of_range", "lease_not_found", "compacted"];
const TEMPORARY_STATUSES = [0, 408, 429, 502, 503, 504];
const WRITE_FIELDS = [
  "put", "delete", "add", "get", "value", "value_base64", "ttl", "ttl_ms", "lease", "by", "min", "max",
];
const POLL_WAIT = 2; // long polls are short, because a node that waits cannot be distinguished from one that hangs
const POLL_TIMEOUT = 3;
const SUSPECT_AFTER = 0.05; // an aborted call leaves its node if the response was this late
const EXTRA_CANCELLERS_MAX = 32; // connections that cancel abandoned writes, in addition to one for each waiting write
const IDLE_MAX = 60; // a node closes a connection that has been idle for this long
const PROBE_TIME = 1; // the connect timeout for the other addresses of a name, and the pause between their probes
const CALLS_MAX = 128; // in flight; each needs a connection, and thousands of TLS handshakes at once would time out
const SAFE_BODY_BYTES = 1500000; // by default, even a node with little memory accepts a body of this size
const FIRST_PAGE_KEYS = 100; // few, because many callers of a scan need only the first entries
const PAGE_KEYS_MAX = 10000; // the most that a node lists in one response
const SCAN_MEMORY_BYTES = 8 * 2 ** 20; // the pages of a scan beyond this size wait in a temporary file
const ENTRIES_PER_TURN = 100; // a scan then lets the event loop run, so that locks are renewed and signals can abort
const CLOCK_JUMP = 0.05; // if the wall clock jumps by more than this, the machine may have been suspended
const UPTIME_STEP = 0.01; // the resolution of the uptime

/** @typedef {string | Uint8Array} Value */
/** @typedef {{signal?: AbortSignal}} Abortable When `signal` aborts, the call throws the signal's reason. */
/**
 * @typedef {{key: string, exists?: boolean, value?: Value, value_base64?: string, modified?: number,
 *   created?: number}} Condition A condition of POST /txn.
 */
/**
 * @typedef {{put?: string, delete?: string, add?: string, value?: Value, value_base64?: string, ttl?: string,
 *   ttl_ms?: number, lease?: number, by?: number, min?: number, max?: number}} Write A write of POST /txn.
 */
/** @typedef {Abortable & {min?: number, max?: number, ttl?: number}} AddOptions */
/** @typedef {Record<string, unknown> | Iterable<[string, unknown]> | Headers} RequestHeaders */
/**
 * @typedef {Abortable & {headers?: RequestHeaders, timeout?: number, retryFor?: number,
 *   [parameter: string]: unknown}} RequestOptions
 */
/**
 * @typedef {object} ClientOptions
 * @property {string | null} [token] the secret of an access token (default: KVSERVER_TOKEN). Without `ca`, it requires
 *   that each endpoint is on loopback, or begins with http:// or https://
 * @property {string | false | null} [ca] turns TLS on: the path of the CA's certificate (default: KVSERVER_CA). Only
 *   false ignores that variable
 * @property {string | null} [cert] the path of a client certificate (default: KVSERVER_CLIENT_CERT)
 * @property {string | null} [key] the path of its key (default: KVSERVER_CLIENT_KEY)
 * @property {number} [timeout] how long a node may be silent before the client tries the next one (default: 7)
 * @property {number} [retryFor] how long the client starts new attempts (default: 240). Keep it below the nodes'
 *   retry window, by default 300
 */

/**
 * A call has failed. `code` is an `err_code` of the HTTP API, such as "store_full", or one of these:
 *
 * - "timeout": no node has served the request within `retryFor`.
 * - "untrusted": no endpoint has a certificate that the client can verify.
 * - "lock_lost": a lock was lost before its callback ended.
 * - "temporary_file": a large scan could not use its temporary file.
 * - "expiry_unknown": the node has not reported the `expires_in_ms` of an entry.
 * - "bad_response": the response does not come from kvserver.
 */
class ClientError extends Error {
  /** @param {string} message @param {string} code */
  constructor(message, code) {
    super(message);
    this.code = code;
  }
}
export { ClientError as Error };

/** @type {WeakMap<Lock, string>} the cluster in which each lock is valid */
const lockOrigins = new WeakMap();
/** @type {(condition: Entry | Lock | Condition) => string | undefined} the cluster in which a condition is valid */
let originOf;
/** @type {(entry: Entry) => number | undefined} the lease of an entry whose key expires */
let leaseOf;
/** An option of a call: a successful response is not decoded, and the result has it in `data`. */
const KEEPS_BYTES = Symbol("keepsBytes");
/** The property `value` of an entry whose value is not UTF-8. */
const BINARY_VALUE = {
  /** @this {Entry} */
  get() {
    throw new TypeError(`${this.key}: expected a text, but the value is not UTF-8; use data`);
  },
  configurable: true,
};

/** A key as it was at the log index `index`. As a condition, it requires that the key still has this version. */
export class Entry {
  #cluster;
  #lease;
  #expiresInMs;

  static { // a WeakMap would also hide these fields from other modules, but would double the time of a scan
    originOf = condition => #cluster in condition ? condition.#cluster : lockOrigins.get(Object(condition));
    leaseOf = entry => entry.#lease;
  }

  /**
   * @param {string} key
   * @param {{value?: string, value_base64?: string, modified?: number, lease?: number, expires_in_ms?: number}} fields
   * @param {number} index
   * @param {string} [cluster]
   */
  constructor(key, fields, index, cluster) {
    this.#cluster = cluster;
    this.#lease = fields.lease;
    this.#expiresInMs = fields.expires_in_ms;
    /** @readonly */
    this.key = key;
    let data;
    if (fields.value_base64 === undefined) {
      /**
       * The value as text, or null if the key is missing. Reading it throws if the value is not UTF-8.
       * @readonly @type {string | null}
       */
      this.value = fields.value ?? null;
      data = this.value === null ? null : Buffer.from(this.value);
    } else {
      Object.defineProperty(this, "value", BINARY_VALUE);
      data = Buffer.from(fields.value_base64, "base64");
    }
    /** The value as bytes, in a Buffer, or null if the key is missing. @readonly @type {Uint8Array | null} */
    this.data = data;
    /** The version of the key, or 0 if it is missing. @readonly */
    this.modified = fields.modified ?? 0;
    /** @readonly */
    this.index = index;
  }

  /** The milliseconds that the key had left when it was fetched, or null if it does not expire. */
  get expires_in_ms() {
    if (!this.#lease) return null;
    if (this.#expiresInMs !== undefined) return this.#expiresInMs;
    throw new ClientError(`${this.key} expires, but the node has not said when; upgrade the nodes, or read the key ` +
      "with scan(prefix, { snapshot: false })", "expiry_unknown");
  }
}

/** A lock from Client.lock. As a condition, it requires that the lock is still held. */
export class Lock {
  /** @param {string} name @param {number} token @param {(margin?: number) => boolean} isHeld */
  constructor(name, token, isHeld) {
    /** @readonly */
    this.name = name;
    /** The fencing token, which increases with each holder. Pass it to other protected resources. @readonly */
    this.token = token;
    /**
     * Returns whether the lock is held, and cannot expire within `margin` (default: 0). Sends no request. A lost lock
     * stays lost. While renewals succeed promptly, over half of the TTL remains.
     * @readonly
     */
    this.isHeld = isHeld;
  }
}

/** A client of one cluster. If that cluster is restored or replaced, calls fail with the code "other_cluster". */
export class Client {
  #transport;

  /**
   * @param {string | readonly string[] | ClientOptions} [endpoints] the address of each node, as an array or as
   *   "HOST:PORT,HOST:PORT" (default: KVSERVER_ENDPOINTS). The options can take its place
   * @param {ClientOptions} [options] the files of TLS are read once, here
   */
  constructor(endpoints, options) {
    if (isPlainObject(endpoints) && options === undefined) [endpoints, options] = [undefined, endpoints];
    checkOptions(options, ["token", "ca", "cert", "key", "timeout", "retryFor"]);
    const { token = env.KVSERVER_TOKEN, timeout = 7, retryFor = 240 } = options ?? {};
    /**
     * The secret of the access token. Assign the new one after a rotation; locks and watches then use it, too.
     * @type {string | null | undefined}
     */
    this.token = token;
    Object.defineProperty(this, "token", { enumerable: false }); // a logged client does not show the secret
    this.#transport = new Transport(parseEndpoints(endpoints), readTlsFiles(options ?? {}), {
      token: () => text("token", this.token ?? "").trim(),
      timeout: seconds("timeout", timeout, 0.001),
      retryFor: seconds("retryFor", retryFor, 0),
    });
    if (this.#transport.settings.token()) this.#transport.checkTokenIsSafe();
  }

  /**
   * Reads a key. A missing key has an entry, too, whose `value` is null.
   * @param {string} key
   * @param {Abortable} [options]
   * @returns {Promise<Entry>}
   */
  async get(key, options = {}) {
    return this.#read(key, options, "call");
  }

  /**
   * Sets a key. It expires after `ttl`; without `ttl`, it becomes permanent.
   * @param {string} key
   * @param {Value} value
   * @param {Abortable & {ttl?: number, ifUnchanged?: Entry | Lock}} [options]
   * @param {[]} extra further arguments throw
   * @returns {Promise<boolean>} false, without a change, if `ifUnchanged` is an outdated entry or a lost lock
   */
  async put(key, value, options = {}, ...extra) {
    checkOptions(options, ["ttl", "ifUnchanged", "signal"], extra);
    return this.txn(guard(options), [{ put: text("key", key), value, ...expiry(options) }], { signal: options.signal });
  }

  /**
   * Deletes a key if it exists.
   * @param {string} key
   * @param {Abortable & {ifUnchanged?: Entry | Lock}} [options]
   * @param {[]} extra further arguments throw
   * @returns {Promise<boolean>} false only if `ifUnchanged` is an outdated entry or a lost lock
   */
  async delete(key, options = {}, ...extra) {
    checkOptions(options, ["ifUnchanged", "signal"], extra);
    return this.txn(guard(options), [{ delete: text("key", key) }], { signal: options.signal });
  }

  /**
   * Atomically replaces a key's value with change(value), and returns the new value. The key keeps its expiry.
   * @template {Value} T
   * @param {string} key
   * @param {(value: string | null) => T | Promise<T>} change gets null for a missing key. It is called again after
   *   each conflict with another writer, so it should have no side effects. If it throws, nothing is written
   * @param {Abortable} [options]
   * @param {[]} extra further arguments throw
   * @returns {Promise<T>}
   */
  async update(key, change, options = {}, ...extra) {
    checkOptions(options, ["signal"], extra);
    for (let pause = 0.005; ; pause = Math.min(2 * pause, 0.5)) {
      const entry = await this.get(key, options);
      const value = await change(entry.value);
      const lease = leaseOf(entry) ? { lease: leaseOf(entry) } : {};
      if (await this.txn([entry], [{ put: key, value, ...lease }], options)) return value;
      await sleep(Math.random() * pause, options.signal);
    }
  }

  /**
   * Adds `by` (default: 1) to a counter. A missing key counts as 0, and only then does `ttl` apply.
   * @param {string} key
   * @param {[options?: AddOptions & {by?: number}] | [by: number, options?: AddOptions]} rest
   * @returns {Promise<number | null>} the sum; or null, without a change, if it would be below `min` or above `max`.
   *   Test for this with `=== null`, because a sum can be 0. A sum beyond 2^53 is stored, but throws a RangeError
   */
  async add(key, ...rest) {
    const hasAmount = rest.length > 1 || (rest.length === 1 && !isPlainObject(rest[0]));
    const [options = {}, ...extra] = /** @type {AddOptions[]} */ (rest.slice(hasAmount ? 1 : 0));
    checkOptions(options, ["min", "max", "ttl", "signal", ...(hasAmount ? [] : ["by"])], extra);
    const numbers = Object.entries(options).filter(([name]) => ["by", "min", "max"].includes(name));
    const amount = hasAmount ? { by: rest[0] } : {};
    const body = fieldsOf({ key: text("key", key), ...amount, ...Object.fromEntries(numbers), ...expiry(options) });
    const reply = await this.#transport.call("POST", "/kv/add", body, { signal: options.signal });
    if (!reply.ok) return null;
    const sum = Number(reply.value);
    if (!Number.isSafeInteger(sum)) throw new RangeError(`${key}: the new sum, ${reply.value}, does not fit a number`);
    return sum;
  }

  /**
   * Atomically applies the writes if all conditions hold. If a write is impossible, nothing changes, and it throws.
   * @param {readonly (Entry | Lock | Condition)[]} conditions entries that must be unchanged, locks that must be held,
   *   or conditions such as { key: "a", exists: false }
   * @param {readonly Write[]} writes such as { put: "a", value: "1", ttl: "30s" }, { delete: "b" } or { add: "c" }
   * @param {Abortable} [options]
   * @param {[]} extra further arguments throw
   * @returns {Promise<boolean>} whether the conditions held
   */
  async txn(conditions, writes, options = {}, ...extra) {
    checkOptions(options, ["signal"], extra);
    if (!Array.isArray(conditions)) throw wrongType("conditions", "an array", conditions);
    if (!Array.isArray(writes)) throw wrongType("writes", "an array", writes);
    if (conditions.length === 0 && writes.length === 0) return true;
    const body = new Transaction(Array.from(conditions, conditionOf), Array.from(writes, writeOf));
    for (const [i, condition] of conditions.entries()) {
      const origin = originOf(condition), { key } = body.if[i];
      // If another client has made the condition, this one may still have to learn its cluster.
      if (origin && !this.#transport.cluster) await this.get(key, options);
      if (origin && origin !== this.#transport.cluster) {
        throw new ClientError(`the condition on ${key} comes from another cluster`, "other_cluster");
      }
    }
    // The cluster may still have the key, but a lost lock stays lost.
    const locks = conditions.filter(each => each instanceof Lock);
    const reply = await this.#transport.call("POST", "/txn", body, options, () => locks.every(lock => lock.isHeld()));
    if (!reply) return false;
    if (!reply.ok) throw new ClientError(`${reply.err_code}: ${reply.err_msg}`, reply.err_code);
    return reply.succeeded;
  }

  /**
   * Yields the entries whose keys have a prefix, in byte order. All are of one state, and have its `index`.
   *
   * The first page has up to 100 entries. When the caller wants more, all the rest is fetched at once, into a temporary
   * file if it is large. If no node has the first page's state in its history by then, this throws an Error with the
   * code "compacted".
   * @param {string} prefix
   * @param {Abortable & {snapshot?: boolean}} [options] with `snapshot: false`, each page is read when the caller
   *   reaches it, and shows the state of that moment. The length of the pages doubles, up to 10,000 entries
   * @returns {AsyncGenerator<Entry, void, void>}
   */
  async* scan(prefix, options = {}) {
    checkOptions(options, ["snapshot", "signal"]);
    const { snapshot = true, signal } = options;
    if (typeof snapshot !== "boolean") throw wrongType("snapshot", "true or false", snapshot);
    let count = 0;
    for await (const { entries, raft_index: index } of this.#pages(text("prefix", prefix), snapshot, signal)) {
      for (const fields of entries) {
        if (++count % ENTRIES_PER_TURN === 0) await nextTurn();
        signal?.throwIfAborted();
        yield this.#entry(fields.key, fields, index);
      }
    }
  }

  /**
   * Yields a key's current entry, and then the latest one after each change, including a deletion. Versions can be
   * skipped. Like every call, a watch throws if the cluster is unavailable for `retryFor`.
   * @param {string} key
   * @param {Abortable} [options]
   * @returns {AsyncGenerator<Entry, void, void>}
   */
  async* watch(key, options = {}) {
    const transport = this.#transport, timeout = Math.min(transport.settings.timeout, POLL_TIMEOUT);
    let entry = await this.#read(key, options, "callNow");
    let index = entry.index;
    yield entry;
    for (;;) {
      await transport.callNow("GET", "/watch", null, { ...options, key, after: index, wait: POLL_WAIT, timeout });
      // The poll only waits. A read also sees the changes that a lagging node lacks, or that were compacted.
      const headers = entry.data ? { "If-None-Match": `"${entry.modified}"` } : {};
      const reply = await transport.callNow("GET", keyPath(key), null, { ...options, headers });
      index = reply.raft_index;
      const isDeleted = entry.data && reply.err_code === "not_found";
      if (reply.ok || isDeleted) {
        entry = this.#entry(key, reply, index);
        yield entry;
      }
    }
  }

  /**
   * Waits for a lock, and holds it while `callback` runs. It is neither reentrant nor fair.
   *
   * `name` is an ordinary key, which exists while the lock is held. Do not store data in it: overwriting the key
   * loses the lock, and a permanent key blocks all waiters.
   *
   * The lock excludes those of `kvctl lock` and of the other languages.
   * A timer renews the lock. If this process is paused, blocked or cut off for `ttl`, the lock is lost while the
   * callback keeps running, so make it a condition of your writes. Afterwards, this method throws an Error with the
   * code "lock_lost", unless the callback has thrown.
   * @template T
   * @param {string} name
   * @param {Abortable & {ttl?: number}} options `ttl` defaults to 30. `signal` ends only the wait for the lock
   * @param {(lock: Lock) => T | Promise<T>} callback
   * @returns {Promise<T>} the result of the callback
   */
  async lock(name, options, callback) {
    if (typeof callback !== "function") throw wrongType("lock", "a callback as the third argument", callback);
    checkOptions(options, ["ttl", "signal"]);
    const holder = await this.#acquire(name, { ttl: 30, ...options });
    const lock = new Lock(name, holder.token, margin => holder.isHeld(margin));
    lockOrigins.set(lock, this.#transport.cluster);
    let result, loss;
    try {
      options?.signal?.throwIfAborted();
      holder.keep();
      result = await callback(lock);
    } finally {
      loss = await holder.release();
    }
    if (loss) throw new ClientError(`the lock ${name} was lost: ${loss}`, "lock_lost");
    return result;
  }

  /**
   * Sends any request of the HTTP API, such as request("GET", "/kv", null, { prefix: "a/" }), and retries it safely.
   * @param {string} method
   * @param {string} path not percent-encoded, and without URL parameters
   * @param {unknown} [body] sent as JSON, except for text or bytes with `raw: true`
   * @param {RequestOptions} [options] all but `headers`, `timeout`, `retryFor` and `signal` are URL parameters
   * @param {[]} extra further arguments throw
   * @returns {Promise<any>} the JSON response, plus `raft_index` and `etag`. Its `ok` is false for a missing key or
   *   lease, a false condition, a sum out of range, a compacted index, and 304. Other errors throw
   */
  async request(method, path, body, options = {}, ...extra) {
    rejectExtra(extra);
    return this.#transport.call(method, path, body, checkRequest(method, path, body, options));
  }

  /** @param {string} key @param {Abortable} options @param {"call" | "callNow"} send the method of the transport */
  async #read(key, options, send) {
    checkOptions(options, ["signal"]);
    try {
      const reply = await this.#transport[send]("GET", keyPath(key), null, options);
      return this.#entry(key, reply, reply.raft_index);
    } catch (error) {
      if (!(error instanceof ClientError && error.code === "too_large")) throw error;
    }
    // The key does not fit into a URL.
    const reply = await this.#transport[send]("POST", "/txn", { then: [{ get: key }] }, options);
    return this.#entry(key, reply.results[0], reply.raft_index);
  }

  /** Yields the pages of a scan. @param {string} prefix @param {boolean} snapshot @param {AbortSignal} [signal] */
  async* #pages(prefix, snapshot, signal) {
    let after, index, limit = FIRST_PAGE_KEYS;
    do {
      const page = await this.#transport.call("GET", "/kv", null, { prefix, after, limit, signal });
      limit = Math.min(2 * limit, PAGE_KEYS_MAX);
      [after, index] = /** @type {[string, number]} */ ([page.next, page.raft_index]);
      yield page;
    } while (after && !snapshot);
    const spool = new Spool();
    try {
      while (after) {
        const data = await this.#pastPage(prefix, after, index, signal);
        spool.add(data);
        after = String(JSON.parse("{" + data.subarray(data.lastIndexOf('"next":'))).next); // it follows the entries
      }
      for (const json of spool) yield { ...JSON.parse(json), raft_index: index };
    } finally {
      spool.close();
    }
  }

  /**
   * Returns the JSON of a page of the state at the index `at`.
   * @param {string} prefix @param {string} after @param {number} at @param {AbortSignal} [signal]
   * @returns {Promise<Buffer>}
   */
  async #pastPage(prefix, after, at, signal) {
    const options = { prefix, after, limit: PAGE_KEYS_MAX, at, remaining: true, signal, [KEEPS_BYTES]: true };
    let reply;
    for (let i = 0; i < this.#transport.nodes.length; i++) { // after "compacted", the transport prefers another node
      reply = await this.#transport.call("GET", "/kv", null, options);
      if (reply.ok) return reply.data;
    }
    throw new ClientError(`the scan of "${prefix}" cannot continue in the state of its first page ` +
      `(${reply.err_msg}); collect the entries before you work on them, raise the nodes' --watch-history-bytes, ` +
      "or pass { snapshot: false }", reply.err_code);
  }

  /**
   * @param {string} key @param {{value?: string, lease?: number, expires_in_ms?: number}} fields @param {number} index
   */
  #entry(key, fields, index) {
    return new Entry(key, fields, index, this.#transport.cluster);
  }

  /** @param {string} name @param {Abortable & {ttl: number}} options */
  async #acquire(name, { ttl, signal }) {
    seconds("ttl", ttl, 0.5);
    for (let pause = 0, hasWarned = false; ;) {
      for await (const entry of this.watch(name, { signal })) {
        if (!entry.data) break;
        if (leaseOf(entry) || hasWarned) continue;
        console.warn(`the key of the lock ${name} never expires; waiting until somebody deletes it`);
        hasWarned = true;
      }
      const start = now(), holder = new Holder(this.#transport, name, ttl);
      if (await holder.take(signal)) return holder;
      pause = Math.min(2 * pause + now() - start, 2); // the losers of a race spread out
      await sleep(Math.random() * pause, signal);
    }
  }
}

/** Takes, renews and releases a lock. */
class Holder {
  token = 0;
  lease = 0;
  renewedAt = now(); // a lease counts from no earlier than its request
  latency = 0; // of the last grant or renewal
  loss = ""; // why the lock was lost
  renewalError = "this process was paused or busy";
  released = new AbortController();

  /** @param {Transport} transport @param {string} name @param {number} ttl */
  constructor(transport, name, ttl) {
    this.transport = transport;
    this.name = name;
    this.ttl = ttl;
    this.timeoutMax = Math.min(ttl / 2, transport.settings.timeout);
  }

  /**
   * Tries to create the key. The lease comes first, so that an aborted attempt can be undone.
   * @param {AbortSignal} [signal]
   */
  async take(signal) {
    const { transport, name, ttl } = this;
    this.lease = (await transport.callNow("POST", "/leases", expiry({ ttl }), { signal })).lease;
    this.latency = now() - this.renewedAt;
    const body = { value: hostname(), lease: this.lease }, headers = { "If-None-Match": "*" };
    const reply = await transport.callNow("PUT", keyPath(name), body, { headers, signal }).catch(async error => {
      await transport.callNow("DELETE", `/leases/${this.lease}`, null, { timeout: 1, retryFor: 0.1 }).catch(() => {});
      throw error;
    });
    if (reply.ok) {
      this.token = Number(reply.etag.replace(/\D/g, ""));
      // After a late response, the lease may even have ended.
      if (this.timeLeft() < ttl * 3 / 4) await this.renew(now() + ttl);
      if (this.isHeld()) return true;
    }
    if (reply.err_code !== "condition_failed") {
      console.warn(`the TTL of the lock ${name} has passed during its acquisition; trying again`);
    }
    await this.release();
    return false;
  }

  isHeld(margin = 0) {
    const timeLeft = this.timeLeft();
    if (timeLeft <= 0) this.loss ||= `it was not renewed in time: ${this.renewalError}`;
    return !this.loss && !this.released.signal.aborted && timeLeft > seconds("margin", margin, 0);
  }

  timeLeft() {
    return this.renewedAt + this.ttl - now();
  }

  /** Returns a timeout that leaves time for other nodes, but is long enough for a slow cluster. */
  timeout() {
    return Math.min(Math.max(this.ttl / 8, 2 * this.latency), this.timeoutMax);
  }

  /** Waits, but only until the lock is released. @param {number} time */
  async pause(time) {
    await sleep(time, this.released.signal).catch(() => {});
  }

  /** Renews the lease after each quarter of its TTL, until the lock is released or lost. Never throws. */
  async keep() {
    while (this.isHeld()) {
      await this.pause(this.timeLeft() - this.ttl * 3 / 4);
      await this.renew(this.renewedAt + this.ttl);
      if (this.isHeld()) this.checkKey(); // in a slow cluster, the check must not delay the next renewal
    }
  }

  /**
   * Retries every error until the deadline, because the lease is valid until then whatever a node responds.
   * @param {number} deadline
   */
  async renew(deadline) {
    const path = `/leases/${this.lease}/renew`;
    let timeout = this.timeout();
    while (now() < deadline && !this.released.signal.aborted && !this.loss) {
      const start = now();
      try {
        const reply = await this.transport.callNow("POST", path, null, { timeout, retryFor: timeout });
        if (reply.ok) [this.renewedAt, this.latency] = [start, now() - start];
        else this.loss = "its lease has ended";
        return;
      } catch (error) {
        if (error instanceof ClientError && error.code === "other_cluster") this.loss = "the cluster was replaced";
        this.renewalError = String(error);
        timeout = Math.min(2 * timeout, this.timeoutMax);
        await this.pause(Math.min(this.ttl / 100, 1));
      }
    }
  }

  /** Notices if somebody has deleted or overwritten the key, which does not end the lease. */
  async checkKey() {
    const options = { timeout: this.timeout(), retryFor: 0 };
    const reply = await this.transport.callNow("GET", keyPath(this.name), null, options).catch(() => null);
    if (reply && reply.lease !== this.lease) this.loss = "its key was deleted or overwritten";
  }

  /** Ends the lease. Returns the reason if the lock had been lost, and otherwise an empty string. */
  async release() {
    const loss = this.isHeld() ? "" : this.loss;
    this.released.abort();
    const timeout = this.timeout(), retryFor = Math.min(this.ttl, timeout + 5);
    try {
      const reply = await this.transport.callNow("DELETE", `/leases/${this.lease}`, null, { timeout, retryFor });
      // An expiry after the callback is no loss.
      if (!loss && !reply.deleted && this.timeLeft() > 0) return "its key was deleted or overwritten";
    } catch (error) {
      if (error instanceof ClientError && error.code === "other_cluster") return "the cluster was replaced";
      console.warn(`the lock ${this.name} was not released, and will expire: ${error}`);
    }
    return loss;
  }
}

/** The pages that a scan has fetched ahead of its caller. */
class Spool {
  /** Closes the file of a scan that its caller has dropped without ending it. */
  static #dropped = new FinalizationRegistry(closeSync);

  /** @type {(Buffer | {position: number, length: number})[]} a page, or its place in the file */
  #pages = [];
  #size = 0;
  #fileSize = 0;
  #file = -1;

  /** @param {Buffer} data */
  add(data) {
    this.#size += data.length;
    if (this.#size <= SCAN_MEMORY_BYTES) {
      this.#pages.push(data);
      return;
    }
    try {
      if (this.#file < 0) {
        const path = join(tmpdir(), `kvclient-${randomUUID()}`);
        this.#file = openSync(path, "wx+", 0o600);
        Spool.#dropped.register(this, this.#file, this);
        unlinkSync(path);
      }
      writeFileSync(this.#file, data);
    } catch (error) {
      throw Spool.#explain(error);
    }
    this.#pages.push({ position: this.#fileSize, length: data.length });
    this.#fileSize += data.length;
  }

  * [Symbol.iterator]() {
    for (const page of this.#pages) yield String(Buffer.isBuffer(page) ? page : this.#read(page));
  }

  close() {
    if (Spool.#dropped.unregister(this)) closeSync(this.#file);
  }

  /** @param {{position: number, length: number}} place */
  #read({ position, length }) {
    const data = Buffer.allocUnsafe(length);
    try {
      return data.subarray(0, readSync(this.#file, data, 0, length, position));
    } catch (error) {
      throw Spool.#explain(error);
    }
  }

  /** @param {unknown} error */
  static #explain(error) {
    return new ClientError(`a large scan needs a temporary file (${error}); set TMPDIR to a writable directory with ` +
      "free space, or pass { snapshot: false }", "temporary_file");
  }
}

// ---- time ----

const uptimeAtStart = uptime() - performance.now() / 1000;
let suspendedFor = 0, wallClockLead = (Date.now() - performance.now()) / 1000;

/**
 * Returns the seconds since the start. On Linux, performance.now stops while the machine is suspended, but leases and
 * the retry window do not. The uptime includes a suspension; it is slow and coarse, so it is read only after a jump.
 * A suspension is rounded up, so that a lock does not seem to outlast its lease.
 */
function now() {
  const running = performance.now() / 1000, lead = Date.now() / 1000 - running;
  if (Math.abs(lead - wallClockLead) > CLOCK_JUMP) {
    wallClockLead = lead;
    const awake = performance.now() / 1000;
    suspendedFor = Math.max(suspendedFor, uptime() + UPTIME_STEP - uptimeAtStart - awake);
  }
  return running + suspendedFor;
}

/** Converts seconds for a timer, which would fire at once if it were set to more than 24 days. @param {number} time */
function milliseconds(time) {
  return Math.min(Math.max(0, time) * 1000, 2 ** 31 - 1);
}

/** @param {number} time @param {AbortSignal} [signal] */
async function sleep(time, signal) {
  await delay(milliseconds(time), null, { signal }).catch(() => signal?.throwIfAborted());
}

// ---- arguments ----

/** @param {string} name @param {string} expected @param {unknown} value */
function wrongType(name, expected, value) {
  const got = value == null || typeof value === "number" ? value : value.constructor?.name;
  return new TypeError(`${name}: expected ${expected}, got ${got}`);
}

/** Excludes arrays, maps and promises. @param {unknown} value @returns {value is Record<string, unknown>} */
function isPlainObject(value) {
  return Object.prototype.toString.call(value) === "[object Object]";
}

/** @param {unknown} options @param {string[]} names @param {unknown[]} extra the arguments after the options */
function checkOptions(options = {}, names, extra = []) {
  rejectExtra(extra);
  if (!isPlainObject(options)) throw wrongType("options", "an object", options);
  for (const name in options) {
    if (!names.includes(name)) throw new TypeError(`${name}: unknown option; expected ${names.join(", ")}`);
  }
  rejectInherited(options, names);
}

/** @param {unknown[]} extra the arguments after the options */
function rejectExtra(extra) {
  if (extra.some(each => each !== undefined)) throw new TypeError("too many arguments; pass all options in one object");
}

/** Rejects the properties that a copy of an object would lack. @param {object} object @param {string[]} names */
function rejectInherited(object, names) {
  const name = names.find(each => each in object && !Object.prototype.propertyIsEnumerable.call(object, each));
  if (name) throw new TypeError(`${name}: expected an own, enumerable property`);
}

/** @param {string} name @param {unknown} value @returns {string} */
function text(name, value) {
  if (typeof value !== "string") throw wrongType(name, "a string", value);
  if (/\p{Surrogate}/u.test(value)) throw new TypeError(`${name}: contains a lone surrogate, which has no UTF-8 form`);
  return value;
}

/** @param {string} name @param {unknown} value @param {number} least @returns {number} */
function seconds(name, value, least) {
  if (typeof value !== "number" || Number.isNaN(value)) throw wrongType(name, "a number of seconds", value);
  if (value < least) throw new RangeError(`${name}: expected at least ${least} seconds, got ${value}`);
  return value;
}

/** @param {unknown} endpoints */
function parseEndpoints(endpoints = env.KVSERVER_ENDPOINTS || "127.0.0.1:7000") {
  const nodes = [endpoints].flat().flatMap(each => text("endpoints", each).split(/[,\s]+/)).filter(Boolean);
  if (nodes.some(node => node.includes("@"))) { // the message below would show the password
    throw new TypeError("endpoints: cannot contain a user or password; use a token, or an Authorization header");
  }
  for (const node of nodes.length > 0 ? nodes : [""]) {
    if (!/^(https?:\/\/)?([\w.-]+|\[.+\])(:\d{1,5})?\/?$/.test(node)) {
      throw new TypeError(`endpoints: expected HOST:PORT or http(s)://HOST:PORT, got "${node}"`);
    }
  }
  return nodes;
}

/** @param {URL} url has the canonical form of its host */
function isLoopback({ hostname }) {
  return ["localhost", "[::1]"].includes(hostname) || (net.isIPv4(hostname) && hostname.startsWith("127."));
}

/** @param {ClientOptions} options */
function readTlsFiles({ ca = env.KVSERVER_CA, cert = env.KVSERVER_CLIENT_CERT, key = env.KVSERVER_CLIENT_KEY }) {
  if (!ca && ca !== false && env.KVSERVER_CA) {
    throw new TypeError(`ca: got ${JSON.stringify(ca)} although KVSERVER_CA is set; omit ca to use that variable, or ` +
      "pass ca: false to turn TLS off");
  }
  const read = (/** @type {ClientOptions["ca"]} */ path) => path ? readFileSync(path) : undefined;
  // The CA can be an intermediate one.
  return { ca: read(ca), cert: read(cert), key: read(key), allowPartialTrustChain: Boolean(ca) };
}

/** @param {string} key */
function keyPath(key) {
  return "/kv/" + text("key", key);
}

/** @param {{ttl?: number}} options */
function expiry(options) {
  return "ttl" in options ? fieldsOf({ ttl_ms: Math.round(seconds("ttl", options.ttl, 0.5) * 1000) }) : {};
}

/** @param {{ifUnchanged?: Entry | Lock}} options */
function guard(options) {
  if (!("ifUnchanged" in options)) return [];
  const { ifUnchanged } = options;
  if (ifUnchanged instanceof Entry || ifUnchanged instanceof Lock) return [ifUnchanged];
  throw wrongType("ifUnchanged", "an Entry or a Lock", ifUnchanged);
}

/** @param {unknown} condition */
function conditionOf(condition) {
  if (condition instanceof Entry) return { key: condition.key, modified: condition.modified };
  if (condition instanceof Lock) return { key: condition.name, created: condition.token };
  if (!isPlainObject(condition)) throw wrongType("conditions", "entries, locks and objects", condition);
  return fieldsOf(condition);
}

/** @param {unknown} write */
function writeOf(write) {
  if (!isPlainObject(write)) throw wrongType("writes", "objects", write);
  for (const name in write) if (!WRITE_FIELDS.includes(name)) throw new TypeError(`${name}: unknown field of a write`);
  rejectInherited(write, WRITE_FIELDS);
  return fieldsOf(write);
}

/**
 * Prepares a JSON object. Rejects null, undefined and NaN, because a node would treat the field as absent.
 * @param {Record<string, unknown>} given
 */
function fieldsOf(given) {
  /** @type {Record<string, any>} */
  const fields = {};
  for (const [name, value] of Object.entries(given)) {
    if (name === "value") Object.assign(fields, encodeValue(value));
    else if (["string", "boolean"].includes(typeof value) || Number.isSafeInteger(value)) fields[name] = value;
    else throw wrongType(name, typeof value === "number" ? "a safe integer" : "a string, number or boolean", value);
  }
  return fields;
}

/** @param {unknown} value */
function encodeValue(value) {
  if (typeof value === "string") return { value: text("value", value) };
  const data = bytesOf(value);
  if (!data) throw wrongType("value", "a string or bytes", value);
  return { value_base64: data.toString("base64") };
}

/** Returns a copy of a text or of binary data as bytes, and null for other types. @param {unknown} value */
function bytesOf(value) {
  if (typeof value === "string") return Buffer.from(text("value", value));
  if (ArrayBuffer.isView(value)) return Buffer.from(new Uint8Array(value.buffer, value.byteOffset, value.byteLength));
  return types.isAnyArrayBuffer(value) ? Buffer.from(new Uint8Array(value)) : null;
}

/** The body of Client.txn. */
class Transaction {
  /** @param {Record<string, any>[]} conditions @param {Record<string, any>[]} writes */
  constructor(conditions, writes) {
    this.if = conditions;
    this.then = writes;
    this.else = /** @type {never[]} */ ([]);
  }

  /** Returns the JSON. Escapes can make a text six times as long, so a large body may use base64 instead. */
  encode() {
    const json = JSON.stringify(this), texts = [...this.if, ...this.then].filter(fields => "value" in fields);
    const plainLength = texts.reduce((sum, fields) => sum + fields.value.length, 0);
    if (json.length <= 1.5 * plainLength || Buffer.byteLength(json) <= SAFE_BODY_BYTES) return json;
    for (const fields of texts) Object.assign(fields, encodeValue(Buffer.from(fields.value)), { value: undefined });
    const other = JSON.stringify(this);
    return Buffer.byteLength(other) < Buffer.byteLength(json) ? other : json;
  }
}

// ---- requests ----

/**
 * Converts an object, a Headers, a Map or a list of pairs to an object with names such as "If-Match".
 * @param {any} given
 */
function normalizeHeaders(given) {
  /** @type {Record<string, unknown>} */
  const headers = {};
  for (const [name, value] of given?.[Symbol.iterator] ? given : Object.entries(given ?? {})) {
    headers[String(name).toLowerCase().replace(/\b\w/g, letter => letter.toUpperCase())] = value;
  }
  return headers;
}

/** Returns whether a value looks like headers with a condition. @param {any} value */
function hasCondition(value) {
  if (typeof value !== "object" || value === null || ArrayBuffer.isView(value)) return false;
  const names = value[Symbol.iterator] ? Array.from(value, pair => pair?.[0]) : Object.keys(value);
  return names.some(name => /^if-(none-)?match$/i.test(name));
}

/**
 * Returns whether a request has a token in one of the places at which the three APIs of a node accept it.
 * @param {Record<string, unknown>} headers @param {Record<string, unknown>} parameters
 */
function hasToken(headers, parameters) {
  return Boolean(parameters.token) || Object.entries(headers).some(([name, value]) =>
    value && (/token$/i.test(name) || (/authorization$/i.test(name) && !/^basic /i.test(String(value)))));
}

/** @param {Record<string, unknown>} headers @param {Record<string, unknown>} parameters */
function isRaw(headers, parameters) {
  if (/^(true|1|)$/i.test(String(parameters.raw))) return true;
  return /^application\/octet-stream/i.test(String(headers["Content-Type"]));
}

/**
 * Reports the mistakes in a user's request that would go unnoticed at the node.
 * @param {string} method @param {string} path @param {unknown} body @param {RequestOptions} options
 * @returns the options, with normalized headers
 */
function checkRequest(method, path, body, options) {
  if (/\?(raw$|raw&|(ttl|ttl_ms|lease|at|read|mode|forward|min_index)=)/.test(path)) {
    throw new TypeError(`${path}: the parameters would become part of the key; pass them as options`);
  }
  const { headers: given, timeout, retryFor, signal, ...others } = options;
  const headers = normalizeHeaders(given), checked = { ...others, headers, timeout, retryFor, signal };
  if ("If-Match" in headers && !headers["If-Match"] && !headers["If-None-Match"]) {
    throw new TypeError(`If-Match: expected the etag of a response, got ${JSON.stringify(headers["If-Match"])}; ` +
      "a missing key has the ETag '\"0\"'");
  }
  if (/^(GET|HEAD)$/i.test(method)) return checked;

  const fields = isRaw(headers, others) ? {} : body ?? {};
  const places = [{ ...others, options }, { ...fields, fields }, headers];
  for (const [name, value] of places.flatMap(Object.entries)) {
    if (/^ifUnchanged$/i.test(name) || hasCondition(value)) {
      throw new TypeError(`${method} ${path}: a condition would be ignored; pass { headers } as the fourth argument`);
    }
  }
  return checked;
}

/**
 * Rejects NaN and Infinity in a body, which JSON.stringify turns into null. For a node, null means "no limit".
 * @param {string} name @param {any} given
 */
function rejectNonFinite(name, given) {
  const value = typeof given?.toJSON === "function" ? given.toJSON(name) : given;
  if (typeof value === "object" && value !== null) {
    for (const inner of Object.keys(value)) rejectNonFinite(inner, value[inner]);
  }
  if (typeof value !== "number" || Number.isFinite(value)) return;
  if (value === -Infinity && name === "min") return;
  if (value === Infinity && ["max", "ttl", "ttl_ms", "expires_in_ms"].includes(name)) return;
  throw wrongType(name, "a finite number", value);
}

/** @param {unknown} body @param {boolean} isValue whether the body is a raw value @returns {string | Buffer} */
function encodeBody(body, isValue) {
  if (body == null) return "";
  if (body instanceof Transaction) return body.encode();
  const bytes = isValue && bytesOf(body);
  if (bytes) return bytes;
  const json = JSON.stringify(body);
  if (!isValue && json.includes("null")) rejectNonFinite("", body);
  const isLost = json === "null" || (json === "{}" && !isPlainObject(body)); // such as NaN, a Map or a promise
  if (isValue && isLost) throw wrongType("body", "a string, bytes, or a value that JSON can represent", body);
  return json;
}

/**
 * Returns one of the keys that a request can write.
 * @param {string} method @param {string} path @param {any} body @param {URLSearchParams} query
 * @returns {string | undefined}
 */
function writtenKey(method, path, body, query) {
  if (["PUT", "DELETE"].includes(method) && path.startsWith("/kv")) {
    return path.slice("/kv/".length) || query.get("prefix") || "any";
  }
  if (method !== "POST" || !["/txn", "/kv/add", "/kv/cas", "/kv/mput", "/kv/mdelete"].includes(path)) return undefined;
  return [body, body?.keys, body?.entries, body?.then, body?.else].flat()
    .map(item => item?.key ?? item?.put ?? item?.delete ?? item?.add ?? item)
    .find(key => typeof key === "string");
}

/** An encoded request, which is the same for all attempts. */
class Call {
  /**
   * @param {string} method @param {string} path @param {unknown} body
   * @param {RequestOptions & {headers: Record<string, unknown>, timeout: number, retryFor: number}} options
   */
  constructor(method, path, body, { headers, timeout, retryFor, signal, ...parameters }) {
    const query = new URLSearchParams("forward=true&mode=sync&read=readindex");
    for (const [name, value] of Object.entries(parameters)) {
      if (value != null) query.set(name, text(name, String(value)));
    }
    // The node may wait this long for changes, in addition to the timeout.
    this.wait = path === "/watch" ? Number((query.get("wait") ?? "30").replace(/s$/, "")) : 0;
    if (Number.isNaN(this.wait)) throw new TypeError("wait: expected seconds");
    if (path === "/watch") query.set("wait", `${this.wait.toFixed(3)}s`);
    this.method = method.toUpperCase();
    this.path = path;
    this.target = `${path.split("/").map(encodeURIComponent).join("/")}?${query}`;
    this.data = encodeBody(body, isRaw(headers, parameters));
    /** @type {Record<string, any>} */
    this.headers = { "Content-Length": Buffer.byteLength(this.data), ...headers };
    this.timeout = timeout;
    this.retryFor = retryFor;
    this.deadline = 0;
    this.signal = signal ?? undefined;
    this.writtenKey = writtenKey(this.method, path, body, query);
    this.keepsBytes = KEEPS_BYTES in parameters;
    this.openAttempts = 0; // the attempts that the cluster may have applied, or may yet apply
    /** @type {Route | undefined} where the last attempt of this client id was answered */
    this.answeredBy = undefined;
  }

  /** Starts the retry time, and completes the headers. @param {Record<string, unknown>} [defaults] */
  begin(defaults) {
    this.deadline = now() + Number(this.wait + this.retryFor);
    this.headers = { ...defaults, ...this.headers };
    for (const name in this.headers) if (!this.headers[name]) delete this.headers[name];
  }
}

/** The outcome of one attempt. */
class Attempt {
  status = 0; // 0 if no complete response has arrived
  text = "";
  /** @type {any} */
  body = null;
  /** @type {http.IncomingHttpHeaders} */
  headers = {};
  isUntrusted = false;
  isRefused = false; // the attempt certainly has no effect
  isStale = false; // a reused connection was closed, which healthy nodes and proxies do, too

  /** @param {URL} node */
  constructor(node) {
    this.node = node;
  }

  /** @param {Call} call */
  describe(call) {
    return `${call.method} ${call.path} at ${this.node.host}: ${this.text || this.status}`;
  }
}

// ---- connections and retries ----

/**
 * Returns whether an error shows a wrong certificate, or a server without TLS. OpenSSL's versions have different names
 * for the latter, so every failed handshake counts, except for a closed connection and an alert from the server.
 * @param {any} error @param {import("node:tls").TLSSocket | null} socket
 */
function showsUntrusted(error, socket) {
  if (socket?.authorizationError) return socket.authorizationError === (error.code || error.message);
  return socket?.authorized === false && /^(EPROTO|ERR_SSL_)/.test(error.code) && !/alert|eof/i.test(error.message);
}

/** Where an attempt goes. */
class Route {
  start = now();
  address = ""; // of the connection, or the one that is being dialed
  detour = ""; // the address that leads around a failed one; without one, Node.js dials the name in its own way
  hasMetStranger = false; // the detour has led to a server of another cluster, or one that does not serve the name

  /**
   * @param {Endpoint} node
   * @param {string} [goodAddress] the address that has answered the last attempt of this client id
   * @param {string} [failedAddress] the address at which the last attempt of this call has failed
   */
  constructor(node, goodAddress, failedAddress) {
    this.node = node;
    this.failedAddress = failedAddress;
    if (node.addresses.length < 2) return;
    const reachable = node.addresses.filter(address => node.reachable.has(address));
    let [best = ""] = reachable.sort((a, b) => this.rank(a) - this.rank(b));
    // One call that fails everywhere must not send the others away from the address that answers them.
    if (this.rank(best) > 0 && goodAddress && reachable.includes(goodAddress)) best = goodAddress;
    this.detour = node.addresses.some(other => other !== best && this.rank(other) > 0) ? best : "";
  }

  /** Returns 0 if an address has not failed, and otherwise more for a later failure. @param {string} address */
  rank(address) {
    return address === this.failedAddress ? Infinity : this.node.failures.get(address) ?? 0;
  }

  /** Returns whether the connection leads to the address of the detour. */
  isOnDetour() {
    return this.detour !== "" && this.address === this.detour;
  }

  /** Sets `hasMetStranger`. @param {string} found the cluster of a response @param {string} known that of the client */
  noteCluster(found, known) {
    const { node } = this, expected = known || node.cluster;
    if (!this.isOnDetour()) node.cluster = /^0*$/.test(found) ? "" : found;
    else this.hasMetStranger = found === "" || (expected !== "" && found !== expected);
  }

  /** Returns whether to refuse an idle connection. The agent pools them by name, whatever their address is. */
  refusesConnection() {
    const { node, address, detour } = this;
    if (this.rank(address) === 0 || node.addresses.length === 0) return false;
    // The address has left the name, unless new connections still lead there.
    if (!node.addresses.includes(address)) return address !== node.redialed;
    return detour !== "" && detour !== address;
  }

  /**
   * Replaces dns.lookup, and returns only the detour if the name still has this address.
   * @type {net.LookupFunction}
   */
  lookup = (name, options, done) => dns.lookup(name, { ...options, all: true }, (_, found) => {
    const detour = Array.isArray(found) && found.find(each => each.address === this.detour);
    if (!detour) return dns.lookup(name, options, done);
    return options.all ? done(null, [detour]) : done(null, detour.address, detour.family);
  });
}

/**
 * An endpoint, and what has failed there. Calls prefer the endpoint whose last failure is the oldest, and likewise
 * among the addresses of a name. Node.js alone would stay at the first address that accepts connections, which a hung
 * node does, too. Requests still go to the name, because certificates and proxies depend on it.
 *
 * The other addresses are looked up only after a failure, and used only after they have accepted a probe. An address
 * that drops packets therefore costs an attempt only a part of its timeout. An aborted call is no such failure.
 *
 * An error response causes no detour. It often means that the leader hangs, and the next address may be the leader's.
 */
class Endpoint {
  /** @type {Map<string, string>} by host, where the last dial without a detour has led; clients share one pool */
  static usualAddresses = new Map();

  failedAt = 0;
  /** @type {Map<string, number>} the time of the last failure, by address, until its next success */
  failures = new Map();
  /** @type {string[]} the result of the last search */
  addresses = [];
  /** @type {Set<string>} the addresses that have accepted their last probe */
  reachable = new Set();
  cluster = ""; // of the last response without a detour, even if it was an error
  redialed = ""; // the last failed address to which a new connection has led
  isSearching = false;
  searchedAt = -Infinity;
  waitUntil = 0; // the longest that attempts wait for the current search

  /** @param {URL} url */
  constructor(url) {
    this.url = url;
    this.options = urlToHttpOptions(url); // given a URL, https.request of Node.js 18 would ignore `path`
    this.port = Number(url.port) || (url.protocol === "https:" ? 443 : 80);
    this.isName = !url.hostname.startsWith("[") && !net.isIP(url.hostname);
  }

  /** @param {Route} route @param {boolean} hasResponse */
  noteFailure({ address, start, hasMetStranger }, hasResponse) {
    this.failedAt = now();
    if (hasMetStranger) this.failures.clear(); // Node.js dials the name in its own way again
    if (!address || hasMetStranger) return;
    if (hasResponse) { // calls return to the usual address
      const usual = Endpoint.usualAddresses.get(this.url.host) ?? address;
      this.failures.delete(usual);
      if (address === usual) return;
    }
    this.failures.set(address, now());
    if (this.isSearching || now() < this.searchedAt + PROBE_TIME) return;
    // Waiting for the search costs less than another attempt at the failed address.
    this.waitUntil = now() + Math.min(Math.max((now() - start) / 4, SUSPECT_AFTER), PROBE_TIME);
    this.isSearching = true;
    this.search().catch(() => this.addresses = []).finally(() => [this.isSearching, this.searchedAt] = [false, now()]);
  }

  /** Notes where a new connection has led. @param {Route} route */
  noteConnection({ address, detour }) {
    if (address !== detour) {
      Endpoint.usualAddresses.set(this.url.host, address);
      this.reachable.delete(detour);
    }
    if (this.failures.has(address)) this.redialed = address;
  }

  /** Looks up the name. If one of several addresses has failed, finds out which of them accept connections. */
  async search() {
    const { hostname } = this.url;
    this.addresses = []; // until DNS answers, no other address can be dialed
    /** @type {dns.LookupAddress[]} */
    const found = await new Promise(resolve => dns.lookup(hostname, { all: true }, (_, list) => resolve(list)));
    const addresses = this.addresses = Array.isArray(found) ? [...new Set(found.map(each => each.address))] : [];
    for (const address of this.reachable) if (!addresses.includes(address)) this.reachable.delete(address);
    for (const [address, time] of this.failures) {
      // An address that has left the name can still have idle connections.
      if (!addresses.includes(address) && now() - time > IDLE_MAX) this.failures.delete(address);
    }
    if (addresses.length < 2 || !addresses.some(address => this.failures.has(address))) return;
    const options = { port: this.port, timeout: milliseconds(PROBE_TIME) };
    await Promise.all(addresses.map(async host => {
      const probe = net.connect({ host, ...options });
      const hasAccepted = await new Promise(resolve => {
        for (const event of ["connect", "error", "timeout"]) probe.on(event, () => resolve(event === "connect"));
      });
      probe.destroy();
      if (hasAccepted) this.reachable.add(host);
      else this.reachable.delete(host);
    }));
  }
}

/** A call that waits in a queue. */
class Waiter {
  /**
   * @param {(value?: unknown) => void} resolve @param {(reason: unknown) => void} reject
   * @param {AbortSignal} [signal]
   */
  constructor(resolve, reject, signal) {
    this.resolve = resolve;
    this.reject = reject;
    this.signal = signal;
  }
}

/** Limits the calls in flight. The others get a slot in their order of arrival. */
class Queue {
  #freeSlots = CALLS_MAX;
  /** @type {Set<Waiter>} */
  #waiters = new Set();
  #oldest = this.#waiters.values(); // a new iterator would have to step over all the deleted entries
  /**
   * Waiters share one listener per signal, because adding a listener takes longer with each one that a signal has.
   * @type {Map<AbortSignal, Set<Waiter>>}
   */
  #bySignal = new Map();

  /** Takes a slot if one is free, and returns whether it was. */
  tryEnter() {
    if (this.#freeSlots === 0) return false;
    this.#freeSlots--;
    return true;
  }

  /** Waits for the slot of another call. @param {AbortSignal} [signal] */
  wait(signal) {
    return new Promise((resolve, reject) => {
      const waiter = new Waiter(resolve, reject, signal);
      this.#waiters.add(waiter);
      if (!signal) return;
      this.#bySignal.set(signal, (this.#bySignal.get(signal) ?? new Set()).add(waiter));
      signal.addEventListener("abort", this.#abort); // has no effect the second time
    });
  }

  /** Passes a slot on to the oldest waiter, or frees it. */
  leave() {
    if (this.#waiters.size === 0) this.#freeSlots++;
    else this.#remove(/** @type {Waiter} */ (this.#oldest.next().value)).resolve();
  }

  /** @param {Event} event */
  #abort = event => {
    const signal = /** @type {AbortSignal} */ (event.target);
    for (const waiter of this.#bySignal.get(signal) ?? []) this.#remove(waiter).reject(signal.reason);
  };

  /** @param {Waiter} waiter */
  #remove(waiter) {
    this.#waiters.delete(waiter);
    const { signal } = waiter, group = signal && this.#bySignal.get(signal);
    group?.delete(waiter);
    if (signal && group?.size === 0) {
      this.#bySignal.delete(signal);
      signal.removeEventListener("abort", this.#abort);
    }
    return waiter;
  }
}

/** Sends requests, and retries them on other nodes. */
class Transport {
  cluster = ""; // the id of the first cluster that answered; versions and leases are valid only there
  /**
   * Client ids with their last sequence numbers; each serves one call at a time.
   * @type {{id: string, seq: number, answeredBy?: Route}[]}
   */
  idle = [];
  /** @type {Map<string, number>} the id and seq of each write that has ended, but may still be in transit */
  abandoned = new Map();
  extraCancellers = 0;
  calls = new Queue();
  renewals = new Queue(); // behind a burst of other calls, a lease would expire

  /**
   * @param {string[]} endpoints
   * @param {{ca?: Buffer, cert?: Buffer, key?: Buffer}} tls
   * @param {{token: () => string | undefined, timeout: number, retryFor: number}} settings
   */
  constructor(endpoints, tls, settings) {
    this.nodes = endpoints.map(endpoint => {
      const scheme = tls.ca || endpoint.startsWith("https://") ? "https://" : "http://";
      return new Endpoint(new URL(scheme + endpoint.split("://").pop()));
    });
    this.exposed = endpoints.find((each, i) => !tls.ca && !each.includes("://") && !isLoopback(this.nodes[i].url));
    this.tls = tls;
    this.settings = settings;
  }

  /** Throws if a token would cross a network in plain text, and the endpoint does not ask for that. */
  checkTokenIsSafe() {
    if (!this.exposed) return;
    throw new TypeError(`the token would be sent to ${this.exposed} without TLS; set KVSERVER_CA or the option ca, ` +
      `or write the endpoint as http://${this.exposed} to allow this`);
  }

  /**
   * Sends a request when its turn has come.
   * @param {string} method @param {string} path @param {unknown} body @param {RequestOptions} options
   * @param {() => boolean} [isWanted] is asked before and after the wait. If it is false, the result is null
   * @returns {Promise<any>}
   */
  async call(method, path, body, options, isWanted) {
    if (isWanted?.() === false) return null;
    const call = this.encode(method, path, body, options);
    // A long poll would keep its slot while it waits, perhaps for a write that is queued behind it.
    if (path === "/watch" || options.wait != null || options.index != null) return this.run(call);
    const queue = path.startsWith("/leases/") && path.endsWith("/renew") ? this.renewals : this.calls;
    if (!queue.tryEnter()) await queue.wait(call.signal);
    try {
      return isWanted?.() === false ? null : await this.run(call);
    } finally {
      queue.leave();
    }
  }

  /**
   * Sends a request of a watch or a lock, which a burst of other calls must not delay.
   * @param {string} method @param {string} path @param {unknown} body @param {RequestOptions} options
   * @returns {Promise<any>}
   */
  async callNow(method, path, body, options) {
    return this.run(this.encode(method, path, body, options));
  }

  /**
   * Captures the arguments and the token of a call, so that the program can change them while the call is queued.
   * @param {string} method @param {string} path @param {unknown} body @param {RequestOptions} options
   */
  encode(method, path, body, options) {
    const { timeout = this.settings.timeout, retryFor = this.settings.retryFor } = options;
    options.signal?.throwIfAborted();
    if (options.signal instanceof EventTarget) setMaxListeners(Infinity, options.signal); // many calls can share it
    const headers = { "X-Token": this.settings.token(), ...options.headers };
    if (hasToken(headers, options)) this.checkTokenIsSafe();
    return new Call(method, path, body, { ...options, headers, timeout, retryFor });
  }

  /** Sends a call with a client id that no other call is using. @param {Call} call */
  async run(call) {
    const session = this.idle.pop() ?? { id: randomUUID(), seq: 0 };
    try {
      call.begin({ "X-Client-Id": session.id, "X-Seq": ++session.seq, "X-Cluster": this.cluster });
      call.answeredBy = session.answeredBy;
      return call.writtenKey ? await this.write(session, call) : this.result(call, await this.retry(call));
    } finally {
      session.answeredBy = call.answeredBy;
      this.idle.push(session);
    }
  }

  /**
   * Sends a write so that no abandoned write can be applied after it.
   * @param {{id: string, seq: number}} session @param {Call} call
   */
  async write({ id, seq }, call) {
    if (this.abandoned.size > 0) await this.cancelAbandoned(call);
    const abandon = () => call.openAttempts > 0 && this.abandoned.set(id, seq);
    call.signal?.addEventListener("abort", abandon); // the next write can begin before this one has thrown
    try {
      const result = this.result(call, await this.retry(call));
      if (result.ok) this.abandoned.delete(id); // a higher seq cancels the earlier writes of the same id
      return result;
    } catch (error) {
      abandon();
      throw error;
    } finally {
      call.signal?.removeEventListener("abort", abandon);
    }
  }

  /**
   * Uses up the seq of each abandoned write of another id.
   *
   * The cluster applies only the first request with an id and a seq, so the write is then either past or void. The
   * transaction has no condition, so its deletion never runs. It needs no room, and only the rights of `call`.
   * All cancellations together can take one timeout beyond the deadline. The next write continues with the rest.
   * @param {Call} call
   */
  async cancelAbandoned(call) {
    // If an id returns after its cancellation, its write has ended after the start of `call`, so it is no earlier one.
    const done = new Set([call.headers["X-Client-Id"]]);
    const next = () => {
      for (const write of this.abandoned) if (!done.has(write[0])) return write;
      return undefined;
    };
    const shared = Object.entries(call.headers).filter(([name]) => !/^(If|Content|Idempotency)-/.test(name));
    const cancelNext = async () => {
      const [id, seq] = /** @type {[string, number]} */ (next());
      this.abandoned.delete(id);
      this.abandoned.set(id, seq); // it is now the last one, so concurrent cancellations share the work
      const headers = { ...Object.fromEntries(shared), "X-Client-Id": id, "X-Seq": seq };
      const options = { headers, timeout: call.timeout, retryFor: call.deadline - now(), signal: call.signal };
      const nothing = new Call("POST", "/txn", { else: [{ delete: call.writtenKey }] }, options);
      nothing.begin();
      const attempt = await this.retry(nothing, call);
      if (attempt.status !== 200 && !attempt.headers["x-replay"]) {
        throw new ClientError(attempt.describe(call), attempt.body?.err_code ?? "bad_response");
      }
      done.add(id);
      if (this.abandoned.get(id) === seq) this.abandoned.delete(id);
      if (call.timeout > 0 && now() - call.deadline >= call.timeout) {
        throw new ClientError(`${call.method} ${call.path}: not sent, because the client was still cancelling ` +
          "earlier writes that had failed", "timeout");
      }
    };
    let hasEnded = false;
    const help = async () => {
      this.extraCancellers++;
      try {
        while (!hasEnded && this.abandoned.size > this.extraCancellers && next()) await cancelNext();
      } catch {
        // The node may have no room for another connection. `finish` does the rest, and reports a lasting error.
      } finally {
        this.extraCancellers--;
      }
    };
    const finish = async () => { while (!hasEnded && next()) await cancelNext(); };

    if (next()) await cancelNext(); // while the outage lasts, further connections would not help
    const finished = finish(); // first, so that it gets the open connection
    const helpers = Array.from({ length: EXTRA_CANCELLERS_MAX - this.extraCancellers }, help);
    await Promise.all([finished, ...helpers]).finally(() => hasEnded = true);
  }

  /**
   * Tries the nodes in turn, and returns the first response that is not a temporary error.
   * @param {Call} call @param {Call} [onBehalfOf] the call that error messages name
   */
  async retry(call, onBehalfOf = call) {
    const untrusted = new Map();
    /** @type {Map<Endpoint, string>} */
    const failedAddresses = new Map();
    let untried = this.nodes, hasResponse = false;
    for (let attempts = 1; ; attempts++) {
      if (untried.length === 0) untried = this.nodes;
      let node = untried.reduce((best, other) => other.failedAt < best.failedAt ? other : best);
      // One call that fails everywhere must not send the others away from the node that answers them.
      if (node.failedAt > 0 && call.answeredBy) node = call.answeredBy.node;
      const latest = now() + (call.timeout || Infinity) / 4;
      while (node.isSearching && now() < Math.min(node.waitUntil, latest)) await sleep(0.005, call.signal);
      call.signal?.throwIfAborted();
      const route = new Route(node, call.answeredBy?.address, failedAddresses.get(node));
      call.answeredBy = undefined;
      call.openAttempts++;
      const attempt = await this.send(route, call);
      if (attempt.isRefused) call.openAttempts--;
      if (!TEMPORARY_STATUSES.includes(attempt.status) && attempt.body?.err_code !== "removed") {
        if (attempts > 1) node.failedAt = 0;
        node.failures.delete(route.address);
        // Another node may have a longer history.
        if (call.path === "/kv" && attempt.body?.err_code === "compacted") node.failedAt = now();
        else call.answeredBy = route;
        return attempt;
      }
      call.signal?.throwIfAborted();
      if (!attempt.isStale || attempts > 1) { // other calls can refill the pool, so a node is excused only once
        node.noteFailure(route, attempt.status !== 0);
        failedAddresses.set(node, route.hasMetStranger || attempt.status !== 0 ? "" : route.address);
        untried = untried.filter(other => other !== node);
      }

      const problem = attempt.describe(onBehalfOf);
      hasResponse ||= attempt.status !== 0;
      if (attempt.isUntrusted) untrusted.set(node, problem);
      // Attempts can repeat an address before the probes have ended.
      const hasTriedAll = untried.length === 0 &&
        this.nodes.every(each => attempts >= (2 * each.addresses.length - 1) * this.nodes.length);
      if (untrusted.size > 0 && hasTriedAll && !hasResponse && attempts >= 3) {
        // If the settings have worked before, a node that is down now may come back with a valid certificate.
        if (!this.cluster || untrusted.size === this.nodes.length) {
          throw new ClientError([...untrusted.values()].join("; "), "untrusted");
        }
      }
      if (now() >= call.deadline) throw new ClientError(problem, "timeout");
      if (attempts % 10 === 0) console.warn(`still retrying ${problem}`);
      await sleep(Math.min(0.02 * attempts, 1), call.signal);
      // After a long pause of this process, the retry window may have passed.
      if (now() >= call.deadline + 30) throw new ClientError(problem, "timeout");
    }
  }

  /** Makes one attempt. @param {Route} route @param {Call} call @returns {Promise<Attempt>} */
  async send(route, call) {
    const { method, target, data, timeout, wait, signal } = call;
    // Even before the client's first result, no other cluster may apply a request on a detour.
    const expected = route.detour && route.node.cluster;
    const headers = expected ? { "X-Cluster": expected, ...call.headers } : call.headers;
    const { node } = route, attempt = new Attempt(node.url), due = now() + wait + SUSPECT_AFTER;
    const { protocol, hostname, port } = node.options;
    const dialMs = Math.ceil(milliseconds(Math.min(timeout / 2 || Infinity, PROBE_TIME)));
    // Node.js gives up each address but the last one after this time. Its default is too short for a distant node.
    const autoSelectFamilyAttemptTimeout = Math.max(dialMs, net.getDefaultAutoSelectFamilyAttemptTimeout?.() ?? 0);
    const request = (protocol === "https:" ? https : http).request({
      protocol, hostname, port, method, path: target, headers, timeout: milliseconds(timeout + wait),
      ...route.detour ? { lookup: route.lookup } : {}, ...{ autoSelectFamilyAttemptTimeout }, ...this.tls,
    });
    let isMisrouted = false, isDialingDetour = false, dialTimer;
    /** Follows the address of a connection. @param {net.Socket} socket */
    const observe = socket => {
      // A connection to another port leads to a proxy, which chooses the address itself.
      const addressOf = () => socket.remotePort === node.port ? socket.remoteAddress ?? "" : "";
      if (!socket.connecting) {
        route.address = addressOf();
        isMisrouted = request.reusedSocket && route.refusesConnection();
        return;
      }
      socket.once("lookup", (_, address) => {
        route.address = address ?? "";
        isDialingDetour = route.detour !== "" && address === route.detour;
        if (!isDialingDetour) return;
        const giveUp = () => isDialingDetour && request.destroy(new Error("timed out"));
        dialTimer = setTimeout(giveUp, dialMs);
      });
      socket.once("connect", () => {
        [route.address, isDialingDetour] = [addressOf(), false];
        node.noteConnection(route);
      });
    };
    const abort = () => {
      if (now() > due) node.failedAt = now(); // with a time limit below the timeout, no call would leave a hung node
      request.destroy(new Error("aborted"));
    };
    signal?.addEventListener("abort", abort);
    try {
      await new Promise((resolve, reject) => {
        request.on("response", response => {
          route.noteCluster(String(response.headers["x-cluster"] ?? ""), this.cluster);
          // The name can have moved to another cluster, which then refuses the added header.
          if (expected && !call.headers["X-Cluster"] && response.headers["x-cluster"] !== expected) {
            route.hasMetStranger = true;
          }
          if (route.hasMetStranger) {
            reject(new Error(`the server at ${route.address} does not belong to the cluster`));
            response.on("error", () => {});
            request.destroy(); // the agent must not offer this connection again
            return;
          }
          const { socket } = response, chunks = /** @type {Buffer[]} */ ([]);
          response.on("data", chunk => chunks.push(chunk)).on("error", reject);
          response.on("end", () => {
            const isJson = response.headers["content-type"] === "application/json", received = Buffer.concat(chunks);
            if (call.keepsBytes && isJson && response.statusCode === 200) attempt.body = { data: received };
            else attempt.text = String(received);
            if (route.isOnDetour() && response.statusCode === 403 && attempt.text.includes('"foreign_site"')) {
              route.hasMetStranger = true; // this member does not accept the name
              socket.destroy();
              reject(new Error(attempt.text));
              return;
            }
            resolve(Object.assign(attempt, { status: response.statusCode, headers: response.headers }));
          });
        });
        request.on("timeout", () => request.destroy(new Error("timed out"))).on("error", reject);
        const end = () => {
          try {
            request.end(data);
          } catch (error) {
            request.destroy(/** @type {Error} */ (error));
          }
        };
        request.on("socket", socket => {
          if (node.isName) observe(socket);
          if (isMisrouted) request.destroy(new Error("not sent, because this address has failed"));
          // Node.js takes a write that waits for the TLS handshake for progress, and then waits a second timeout.
          else if ("encrypted" in socket && socket.connecting) socket.once("secureConnect", end);
          else end();
        });
      });
    } catch (error) {
      if (isDialingDetour) {
        node.reachable.delete(route.detour);
        route.detour = "";
      }
      if ((isMisrouted || isDialingDetour) && !signal?.aborted) { // nothing was sent
        return this.send(Object.assign(route, { address: "" }), call);
      }
      const socket = /** @type {import("node:tls").TLSSocket | null} */ (request.socket);
      let isUntrusted = showsUntrusted(error, socket);
      const isRefused = isUntrusted || ["ECONNREFUSED", "ENOTFOUND", "EAI_AGAIN"].includes(Object(error).code);
      const isStale = request.reusedSocket && ["ECONNRESET", "EPIPE"].includes(Object(error).code);
      // The certificate at the end of a detour says nothing about the usual address of the name.
      if (isUntrusted && route.isOnDetour()) [route.hasMetStranger, isUntrusted] = [true, false];
      const causes = Object(error).errors ?? [error]; // an AggregateError has one for each address, and no message
      return Object.assign(new Attempt(node.url), { text: causes.join(", "), isUntrusted, isRefused, isStale });
    } finally {
      clearTimeout(dialTimer);
      signal?.removeEventListener("abort", abort);
    }
    if (attempt.text && attempt.headers["content-type"] === "application/json") attempt.body = JSON.parse(attempt.text);
    attempt.isRefused = Boolean(attempt.body?.err_code) && ![500, 504].includes(attempt.status);
    return attempt;
  }

  /** @param {Call} call @param {Attempt} attempt */
  result(call, attempt) {
    const { status, headers, body } = attempt, code = body?.err_code;
    const isOk = status === 200 && Boolean(body);
    const isMissing = code === "not_found" && call.path.startsWith("/kv/");
    if (!(isOk || isMissing || status === 304 || OUTCOMES.includes(code))) {
      throw new ClientError(attempt.describe(call), code ?? "bad_response");
    }
    const index = Number(headers["x-raft-index"] ?? body?.index ?? 0);
    if (index) this.cluster ||= String(headers["x-cluster"] ?? "");
    return { ok: isOk, raft_index: index, etag: headers.etag, ...body };
  }
}

// ---- kv() ----

/** @type {Client | undefined} */
let shared;

/**
 * Calls `request` on a shared Client. The first call creates it, with the settings of the environment.
 * @param {string} method
 * @param {string} path
 * @param {unknown} [body]
 * @param {RequestOptions} [options]
 * @param {[]} extra further arguments throw
 * @returns {Promise<any>}
 */
export async function kv(method, path, body, options = {}, ...extra) {
  shared ??= new Client();
  return shared.request(method, path, body, options, ...extra);
}
