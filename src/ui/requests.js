// @ts-check
/// <reference lib="es2023" />
// The requests of programs: which process sent each of them, which ones are heartbeats, and what they did, in words.

import { boundsText, shortIds, valueText } from "./describe.js";

/** @typedef {Record<string, any>} Item a record of the recording, an operation, or the fields of an operation */
/**
 * One HTTP request. It can have several operations, and with `seq`, one operation can have several requests.
 * @typedef {object} Request
 * @property {Item[]} operations
 * @property {Item} fields those of its first operation
 * @property {Item} attempt
 * @property {number} number
 * @property {number} at when it was sent
 * @property {number} end when the node answered; `at` if it has not
 * @property {string} lane
 * @property {boolean} hasResult whether the result of its operations is the result of this request
 * @property {Request[]} repeats the later requests that did the same, with the same result
 * @property {boolean} isRepeat whether it is among the repeats of another request
 * @property {boolean} isHeartbeat a renewal or a repeat that was answered
 */
/** @typedef {{operations: Item[], programs: Item[], requestFaults: Item[]}} Traffic the parts of `Run` (run.js) */

const SAME_NAME_MAX = 4; // more processes with one name share a lane
const REPEATS_MIN = 2; // a single repeat can be a retry, or a lost update
const REQUEST_OPERATIONS_MAX = 3, REQUEST_VALUE_LENGTH = 28, REQUEST_KEY_LENGTH = 70; // limits for a sentence

/** @type {[RegExp, string][]} the request lines that concern a lease, and their words */
const LEASE_REQUESTS = [
  [/^PUT \/v1\/session\/create/, "creates the session"], [/^POST \/leases(?:\?|$)/, "asks for the lease"],
  [/^PUT \/v1\/session\/renew\/([^?]+)/, "renews the session"], [/^POST \/leases\/(\d+)\/renew/, "renews the lease"],
  [/^PUT \/v1\/session\/destroy\/([^?]+)/, "ends the session"], [/^DELETE \/leases\/(\d+)/, "ends the lease"],
  [/^POST \/(?:etcdserverpb|v3)\S*lease\/?grant/i, "asks for the lease"],
  [/^POST \/(?:etcdserverpb|v3)\S*lease\/?keepalive/i, "renews the lease"],
  [/^POST \/(?:etcdserverpb|v3)\S*lease\/?revoke/i, "ends the lease"],
];
/** @type {Record<string, string>} */
const RANGE_FILTERS = {
  revision: "at", start_revision: "from", min_mod_revision: "changed since", max_mod_revision: "changed up to",
  min_create_revision: "created since", max_create_revision: "created up to",
};
/** @type {Record<string, string>} */
const NO_RESULTS = {
  connect: "it does not reach the node", closed: "no response", not_leader: "redirected to the leader",
  ok: "the cluster recognizes the retry, and does not apply it again",
};

// ---- facts ----

/** @type {(fields: Item) => string} the method and the path */
export const routeOf = ({ request }) => request.replace(/\?.*/s, "");
/** @type {(fields: Item) => string | undefined} */
export const valueOf = (fields) => fields.value ?? fields.value_base64;
/** @type {(fields: Item) => boolean} */
export const isWrite = ({ kind }) => kind !== "get" && kind !== "request";
/** @type {(fields: Item) => boolean} */
export const isApplied = (fields) =>
  isWrite(fields) && fields.outcome === "ok" && fields.saw !== false && !fields.skipped;
/** @type {(fields: Item) => boolean} */
export const needsNewKey = ({ condition }) =>
  condition?.exists === false || condition?.modified === 0 || condition?.created === 0;
/** @type {(fields: Item) => boolean} in the native API, a lock is a conditional write that expires */
export const asksForLock = ({ lock, expires, condition }) => lock === "acquire" || Boolean(expires && condition);
/**
 * Returns the name of the lock in whose queue an operation has put its key. Clients of etcd create NAME/LEASE, with
 * the id in hexadecimal, and the oldest such key holds the lock.
 * @param {Item} fields
 * @returns {string | undefined}
 */
export function queueOf({ key, lease, request }) {
  const [, name, id] = /^(.+)\/([\da-f]+)$/s.exec(key) ?? [];
  const isEtcd = /^POST \/(?:etcdserverpb|v3)/.test(request);
  return isEtcd && id && lease?.id === "/leases/" + BigInt("0x" + id) ? name : undefined;
}
/** @type {(fields: Item) => boolean} */
export const isAboutLease = ({ request }) => LEASE_REQUESTS.some(([pattern]) => pattern.test(request));
/** @type {(fields: Item) => boolean} */
const isWatch = ({ request }) => /^(?:GET |POST \/v3\w*|POST \/etcdserverpb\.Watch)\/watch(?:[ ?]|$)/i.test(request);
/** @type {(fields: Item, key: string) => boolean} */
export const coversKey = (fields, key) => fields.is_prefix ? key.startsWith(fields.key) : fields.key === key;

// ---- words ----

/** @type {(key: string) => string} */
export const keyText = (key) => key === "" ? "all keys" : valueText(shortIds(key), REQUEST_KEY_LENGTH);
/** @type {(value: string) => string} */
export const quotedValue = (value) =>
  value === "" ? "an empty value" : `“${valueText(shortIds(value), REQUEST_VALUE_LENGTH)}”`;

/** @param {Item} fields */
function conditionText(fields) {
  const { condition } = fields;
  if (!condition) return "";
  if (needsNewKey(fields)) return " if the key does not exist";
  if (condition.value !== undefined) return " if the key has " + quotedValue(condition.value);
  return condition.exists ? " if the key exists" : " if the key is unchanged";
}

/**
 * Says what an operation asks for, such as "writes “2” to count".
 * @param {Item} fields
 */
export function askText(fields) {
  const { range } = fields;
  if (range) {
    const filters = Object.entries(RANGE_FILTERS).filter(([name]) => range[name])
      .map(([name, words]) => ` ${words} revision ${range[name]}`);
    const keys = keyText(range.key) + (range.is_prefix && range.key !== "" ? "*" : "");
    return `${isWatch(fields) ? "watches" : "reads"} ${keys}${filters.join(",")}`;
  }
  if (routeOf(fields) === "GET /watch") {
    const query = new URLSearchParams(fields.request.replace(/^[^?]*/, "")), after = query.get("after");
    const prefix = query.get("prefix") ?? "", keys = keyText(query.get("key") ?? (prefix && prefix + "*"));
    return `watches ${keys}${after ? " after index " + after : ""}`;
  }
  if (fields.key === undefined) {
    const [pattern, words] = LEASE_REQUESTS.find(([pattern]) => pattern.test(fields.request)) ?? [];
    if (!pattern) return "sends " + valueText(shortIds(fields.request), REQUEST_KEY_LENGTH);
    const id = pattern.exec(fields.request)?.[1] ?? fields.lease?.id.split("/").at(-1);
    return id ? `${words} ${shortIds(id)}` : String(words).replace(" the ", " a ");
  }
  const key = keyText(fields.key) + (fields.is_prefix && fields.key !== "" ? "*" : "");
  const value = quotedValue(valueOf(fields) ?? "");
  if (fields.lock === "release") return `releases the lock “${key}”`;
  if (asksForLock(fields)) return `asks for the lock “${key}”`;
  if (fields.kind === "put" && needsNewKey(fields))
    return `tries to create ${key}${valueOf(fields) ? " with " + value : ""}`;
  switch (fields.kind) {
  case "get":
    if (/[?&]index=[1-9]/.test(fields.request)) return "waits for a change of " + key;
    return `reads ${key}${boundsText(fields)}${fields.stale ? " (stale)" : ""}`;
  case "add": return "adds to " + key;
  case "delete": return `deletes ${key}${conditionText(fields)}`;
  case "cas": {
    const expected = fields.expected ?? fields.expected_base64;
    const condition = expected === undefined ? { exists: false } : { value: expected };
    return `writes ${value} to ${key}${conditionText({ condition })}`;
  }
  default: return `writes ${value} to ${key}${conditionText(fields)}`;
  }
}

/**
 * Says what a node has answered to an operation whose outcome is "ok".
 * @param {Item} fields
 */
export function resultText(fields) {
  if (fields.key === undefined && !/^2/.test(fields.response)) return "status " + fields.response;
  const found = fields.range?.found;
  if (found !== undefined) return found === 1 ? "finds 1 key" : `finds ${found || "no"} keys`;
  if (fields.key === undefined) return isWatch(fields) ? "the stream begins" : "done";
  if (fields.kind === "get") {
    const { entries } = fields, saw = fields.saw ?? fields.saw_base64;
    if (fields.skipped) return "answered";
    if (!fields.is_prefix) return saw === undefined ? "the key does not exist" : "gets " + quotedValue(saw);
    if (!(entries?.length > 0)) return "finds no keys";
    const names = entries.slice(0, REQUEST_OPERATIONS_MAX).map((/** @type {Item} */ { key }) =>
      keyText(key?.slice(fields.key.length) || key || "?"));
    const rest = entries.length - names.length;
    return `finds ${names.join(", ")}${rest > 0 ? ` and ${rest} more` : ""}`;
  }
  if (fields.kind === "delete" && fields.saw === false && !fields.condition && !fields.skipped) return "no such key";
  if (!isApplied(fields))
    return needsNewKey(fields) && !fields.skipped && !asksForLock(fields) ? "refused, because it exists" : "refused";
  if (fields.kind === "add" && fields.value !== undefined) return "the sum is " + valueText(fields.value);
  if (queueOf(fields)) return needsNewKey(fields) ? "joins the queue" : "applied";
  return asksForLock(fields) ? "granted" : "applied";
}

/**
 * Says what a request asked for, and what became of it.
 * @param {Request} request
 * @param {boolean} [showsResult]
 */
export function requestText({ operations, attempt, hasResult }, showsResult = true) {
  const all = operations.map(({ fields }) => fields), executed = all.filter(({ skipped }) => !skipped);
  const listed = executed.length > 0 ? executed : all;
  const parts = listed.slice(0, REQUEST_OPERATIONS_MAX)
    .map((fields) => askText(fields) + (hasResult && showsResult ? ": " + resultText(fields) : ""));
  const text = parts.join("; ") + (listed.length > parts.length ? `; and ${listed.length - parts.length} more` : "");
  if (hasResult || !showsResult) return text;
  const { response } = attempt;
  if (response === "ok" && all[0].outcome !== "ok") return text + ": accepted";
  return `${text}: ${response === undefined ? "no response" : NO_RESULTS[response] ?? `fails (${response})`}`;
}

// ---- lanes and heartbeats ----

/**
 * Sets the field `lane` of the operations of programs. Returns each lane with its program, in the order of their
 * starts. A program has a lane, and so has each of its processes if several of them send requests.
 * @param {Traffic} run
 * @param {Item[]} operations
 * @returns {Map<string, string>}
 */
function assignLanes(run, operations) {
  /** @type {Map<string, Map<string, Map<number, Set<string>>>>} program -> name of a process -> pid -> its routes */
  const programs = new Map(run.programs.map(({ client }) => [client, new Map()]));
  for (const { fields } of operations) {
    const { client, process } = fields, names = programs.get(client) ?? new Map();
    programs.set(client, names);
    if (!process) continue;
    const pids = names.get(process.name) ?? new Map();
    names.set(process.name, pids.set(process.pid, (pids.get(process.pid) ?? new Set()).add(routeOf(fields))));
  }
  const lanes = new Map(), processLanes = new Map();
  for (const [client, names] of programs) {
    lanes.set(client, client);
    for (const [name, pids] of names) {
      // Processes that each do a single thing, such as the curls of a script, are the steps of one actor.
      const areSteps = [...pids.values()].every((routes) => routes.size === 1);
      const isShared = areSteps || pids.size === 1 || pids.size > SAME_NAME_MAX;
      if (isShared && names.size === 1) continue;
      [...pids.keys()].forEach((pid, i) => {
        let lane = isShared ? name : `${name} ${i + 1}`;
        if ((lanes.get(lane) ?? (programs.has(lane) ? lane : client)) !== client) lane = `${client}: ${lane}`;
        lanes.set(lane, client);
        processLanes.set(`${pid} ${client}`, lane);
      });
    }
  }
  for (const operation of operations) {
    const { client, process } = operation.fields;
    operation.lane = processLanes.get(`${process?.pid} ${client}`) ?? client;
  }
  return lanes;
}

/**
 * Finds the requests that only repeat an earlier one. A fault ends each series, and a change of a key ends the series
 * of writes to this key.
 * @param {Request[]} requests
 */
function findRepeats(requests) {
  const series = new Map(), written = new Map(); // key -> its last write, and the number of its changes
  for (const request of requests) {
    const { fields, attempt, operations } = request;
    if (attempt.fault !== undefined) {
      series.clear();
      continue;
    }
    const parts = operations.map(({ fields }) => {
      const write = JSON.stringify([fields.kind, valueOf(fields), fields.lock, fields.condition?.session]);
      const last = written.get(fields.key) ?? { changes: 0 };
      if (isApplied(fields) && last.write !== write) written.set(fields.key, { write, changes: last.changes + 1 });
      return [fields.key, write, isApplied(fields) && written.get(fields.key).changes, fields.saw, fields.entries];
    });
    const { lease, range } = fields;
    const name = JSON.stringify([request.lane, routeOf(fields), attempt.response, lease?.id, range?.found, parts]);
    if (series.has(name)) series.get(name).repeats.push(request);
    else series.set(name, request);
  }
  for (const request of requests) {
    if (request.repeats.length < REPEATS_MIN) request.repeats = [];
    for (const repeat of request.repeats) repeat.isRepeat = true;
    const { fields, attempt, hasResult, isRepeat } = request;
    const isRenewal = /\/renew\b/.test(routeOf(fields)) && attempt.response === "ok" && fields.key === undefined;
    request.isHeartbeat = hasResult && attempt.fault === undefined && (isRepeat || isRenewal);
    if (fields.attempts.length > 1) continue;
    for (const operation of request.operations) operation.isHeartbeat = request.isHeartbeat;
  }
}

/**
 * Returns the requests of all programs in the order of time, and their lanes (lane -> program). Sets the fields `lane`
 * and `isHeartbeat` of their operations.
 * @param {Traffic} run
 */
export function findRequests(run) {
  const operations = run.operations.filter(({ fields }) => fields.number !== undefined && fields.request !== undefined);
  const lanes = assignLanes(run, operations), calls = new Map();
  for (const operation of operations) {
    const name = operation.fields.batch ?? operation;
    if (calls.has(name)) calls.get(name).push(operation);
    else calls.set(name, [operation]);
  }
  /** @type {Request[]} */
  const requests = [];
  for (const operations of calls.values()) {
    const [{ fields, lane }] = operations, attempts = /** @type {Item[]} */ (fields.attempts);
    if (attempts.length === 0) attempts.push({ at: fields.called }); // it had no response when the run ended
    const decisive = fields.outcome === "ok" && (attempts.find(({ response }) => response === "ok") ?? attempts.at(-1));
    for (const attempt of attempts) {
      const { at, number = fields.number } = attempt, hasResult = attempt === decisive;
      requests.push({ operations, fields, attempt, number, at, end: hasResult ? fields.returned : at, lane, hasResult,
        repeats: [], isRepeat: false, isHeartbeat: false });
    }
  }
  requests.sort((a, b) => a.at - b.at);
  findRepeats(requests);
  return { requests, lanes };
}
