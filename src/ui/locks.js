// @ts-check
/// <reference lib="es2023" />
// Finds out from the requests of programs who held which lock until when. No request tells when a lease expires. So its
// end is computed: the TTL counts from the last renewal. An election delays the end; it counts as a renewal, so that no
// holder is blamed too early.

import { shortIds, timeText } from "./describe.js";
import { asksForLock, coversKey, isAboutLease, isApplied, needsNewKey, queueOf, valueOf } from "./requests.js";
import { firstAfter } from "./run.js";

/** @typedef {import("./requests.js").Item} Item */
/** @typedef {import("./requests.js").Request} Request */
/**
 * The time during which one holder has one lock.
 * @typedef {object} Hold
 * @property {string} key
 * @property {string} holder its lane; if the lane has several holders, such as threads, its value or its lease
 * @property {Request} request the request that took the lock
 * @property {Item} fields the operation that took it
 * @property {string} [leaseId]
 * @property {number} at
 * @property {number} until
 * @property {"held" | "released" | "expired" | "removed"} ending
 * @property {Request} [endedBy]
 * @property {number} delay the lock delay after `until`, during which nobody can take the lock
 * @property {number} unawareUntil later than `until` if the holder went on without knowing that its lock had ended
 * @property {Request} [lateWrite] the first write of the holder that was applied during this time
 * @property {Request} [told] the request whose response ended this time
 * @property {Hold} [next] the next hold of the same key
 */

const UNAWARE_REQUESTS_MAX = 1000; // how far the requests of a holder are followed after its lock has ended
const HOLDER_VALUE_LENGTH = 24; // a longer value is no name

/** @type {(fields: Item) => string | undefined} */
const leaseIdOf = ({ condition, lease }) => condition?.session ? "/v1/session/info/" + condition.session : lease?.id;
/** @type {(hold: Hold) => string} */
const idOf = ({ leaseId }) => leaseId?.split("/").at(-1) ?? "";

/**
 * Returns the holds, in the order of their beginnings.
 * @param {Request[]} answered the requests with a result, in the order of their responses
 * @param {number[]} elections the times at which a node became leader
 * @param {number} end the end of the run
 */
function followLocks(answered, elections, end) {
  const holds = /** @type {Hold[]} */ ([]), open = /** @type {Map<string, Hold>} */ (new Map());
  const latest = new Map(), leases = new Map(); // key -> its last hold; id -> the lease, with the time of its renewal
  /** @type {(hold: Hold, at: number, ending: Hold["ending"], request?: Request, isCertain?: boolean) => void} */
  const close = (hold, at, ending, request, isCertain = false) => {
    const { ttl_ms = Infinity, delay_ms = 0, renewed = hold.at } = leases.get(hold.leaseId) ?? {};
    let expiry = renewed + ttl_ms;
    for (const election of elections) if (election > renewed && election < expiry) expiry = election + ttl_ms;
    if (ending === "expired") expiry = Math.max(hold.at, Math.min(expiry, at - delay_ms));
    if (!isCertain && expiry <= at) Object.assign(hold, { until: expiry, ending: "expired", delay: delay_ms });
    else Object.assign(hold, { until: at, ending, endedBy: request });
    if (hold.ending !== "expired" && request?.fields.ends_lease && isAboutLease(request.fields)) hold.delay = delay_ms;
    hold.unawareUntil = hold.until;
    open.delete(hold.key);
  };
  for (const request of answered) {
    /** @type {(hold: Hold) => Hold["ending"]} */
    const endingOf = (hold) => hold.request.lane === request.lane ? "released" : "removed";
    for (const { fields } of request.operations) {
      const { key, lease, kind } = fields, hold = open.get(key), leaseId = leaseIdOf(fields);
      if (kind === "request" && fields.ends_lease) {
        for (const other of open.values()) // Consul's API also confirms the end of a session that has expired
          if (other.leaseId === fields.ends_lease)
            close(other, request.end, endingOf(other), request, !other.fields.lock);
      } else if (isApplied(fields) && asksForLock(fields)) {
        const isRenewal = hold && hold.leaseId === leaseId &&
          (fields.lock || !needsNewKey(fields) && hold.request.lane === request.lane);
        if (!isRenewal) {
          if (hold) close(hold, request.end, fields.lock || needsNewKey(fields) ? "expired" : endingOf(hold), request);
          /** @type {Hold} */
          const taken = { key, holder: request.lane, request, fields, leaseId, at: request.end, until: end,
            ending: "held", delay: 0, unawareUntil: end };
          if (latest.has(key)) latest.get(key).next = taken;
          holds.push(taken);
          open.set(key, taken);
          latest.set(key, taken);
        }
      } else if (isApplied(fields)) {
        for (const other of fields.is_prefix ? open.values() : hold ? [hold] : []) {
          const keepsLock = other.fields.lock && kind !== "delete" && fields.lock !== "release";
          if (!coversKey(fields, other.key) || keepsLock) continue;
          close(other, request.end, endingOf(other), request, fields.saw === true && !fields.is_prefix);
        }
      }
      const renews = lease && (kind === "request" || lease.id.startsWith("/kv/") || !leases.has(lease.id));
      if (renews) leases.set(lease.id, { ...lease, renewed: request.end });
    }
  }
  for (const hold of open.values()) close(hold, end, "held");
  return holds;
}

/**
 * Lets each hold in a queue begin when all older ones have ended. Returns the holds without those that only waited.
 * @param {Hold[]} holds
 */
function followQueues(holds) {
  const latest = new Map(), waiters = new Set(); // the name of a lock -> its last hold
  const queued = holds.filter(({ fields }) => queueOf(fields)).sort((a, b) => a.fields.modified - b.fields.modified);
  for (const hold of queued) {
    hold.key = queueOf(hold.fields) ?? hold.key;
    hold.next = undefined;
    const before = latest.get(hold.key);
    if (before && before.until >= hold.until) {
      waiters.add(hold);
      continue;
    }
    if (before) {
      before.next = hold;
      hold.at = Math.max(hold.at, before.until);
    }
    latest.set(hold.key, hold);
  }
  return holds.filter((hold) => !waiters.has(hold)).sort((a, b) => a.at - b.at);
}

/**
 * Follows a holder whose lock has ended without its request, until a response can have told it so.
 * @param {Hold} hold
 * @param {Hold[]} holds those of the same key
 * @param {{at: number, request: Request}[]} events the requests of the holder's lane, in the order of their ends
 * @param {Map<string | undefined, number>} grants when each lease was first used
 */
function followUnaware(hold, holds, events, grants) {
  const first = firstAfter(events, hold.until), ends = events.slice(first, first + UNAWARE_REQUESTS_MAX);
  // A write that has left during the hold is late, whatever the holder learns while the write is on its way.
  const delayed = ends.find(({ request }) => request.at >= hold.at && request.at < hold.until &&
    request.operations.some(({ fields }) => isApplied(fields) && !coversKey(fields, hold.fields.key) &&
      !asksForLock(fields)));
  if (delayed) {
    Object.assign(hold, { lateWrite: delayed.request, unawareUntil: delayed.at });
    return;
  }
  /** @type {(fields: Item) => boolean} */
  const usesOtherLease = (fields) =>
    leaseIdOf(fields) !== hold.leaseId && (grants.get(leaseIdOf(fields)) ?? Infinity) < hold.until;
  for (const { at, request } of ends) {
    const all = request.operations.map(({ fields }) => fields), other = holds[firstAfter(holds, request.at) - 1];
    const isOfOtherThread = other !== hold && other?.request.lane === request.lane && request.at <= other.until ||
      all.some((fields) => fields.key === hold.key && asksForLock(fields) && valueOf(fields) !== valueOf(hold.fields)) ||
      all.some((fields) => usesOtherLease(fields) && (asksForLock(fields) || isAboutLease(fields)));
    if (isOfOtherThread) continue;
    hold.unawareUntil = at;
    if (!request.hasResult && !/^4|not_found/.test(request.attempt.response)) continue;
    if (isAboutLease(request.fields) || all.some((fields) => coversKey(fields, hold.fields.key))) {
      hold.told = request;
      return;
    }
    if (all.some(isApplied)) hold.lateWrite ??= request;
  }
}

/**
 * Names the holders of one key. Threads share a lane, so their values, sessions or leases tell them apart.
 * @param {Hold[]} holds
 * @param {Map<string | undefined, number>} grants when each lease was first used
 */
function nameHolders(holds, grants) {
  const values = new Map(); // lane -> the values of its holds
  for (const { request: { lane }, fields } of holds)
    values.set(lane, (values.get(lane) ?? new Set()).add(valueOf(fields)));
  const threaded = new Set(holds.filter(({ request, leaseId, until, next }) => next?.request.lane === request.lane &&
    next.leaseId !== leaseId && (grants.get(next.leaseId) ?? Infinity) < until).map(({ request }) => request.lane));
  for (const hold of holds) {
    const { lane } = hold.request, value = shortIds(valueOf(hold.fields) ?? ""), { session } = hold.fields.condition;
    if (values.get(lane).size > 1 && value !== "" && value.length <= HOLDER_VALUE_LENGTH) hold.holder = value;
    else if (session && values.size === 1 && holds.some(({ leaseId }) => leaseId !== hold.leaseId))
      hold.holder = "session " + shortIds(session);
    else if (threaded.has(lane)) hold.holder = `${session ? "session" : "lease"} ${shortIds(idOf(hold))}`;
  }
}

/**
 * Returns who held which lock, in the order of the beginnings.
 * @param {{records: Item[], end: number}} run
 * @param {Request[]} requests
 */
export function findHolds(run, requests) {
  const byEnd = requests.toSorted((a, b) => a.end - b.end);
  const elections = run.records.filter(({ kind, role }) => kind === "node" && role === "leader").map(({ at }) => at);
  const holds = followQueues(followLocks(byEnd.filter(({ hasResult }) => hasResult), elections, run.end));
  const byKey = new Map(), byLane = new Map(), grants = new Map();
  for (const { fields: { lease }, end } of byEnd) if (lease && !grants.has(lease.id)) grants.set(lease.id, end);
  /** @type {(map: Map<string, object[]>, name: string, item: object) => void} */
  const file = (map, name, item) => void (map.get(name)?.push(item) ?? map.set(name, [item]));
  for (const hold of holds) file(byKey, hold.key, hold);
  for (const request of byEnd) file(byLane, request.lane, { at: request.end, request });
  for (const ofKey of byKey.values()) nameHolders(ofKey, grants);
  for (const hold of holds) {
    if (hold.ending === "expired" || hold.ending === "removed")
      followUnaware(hold, byKey.get(hold.key), byLane.get(hold.request.lane), grants);
  }
  return holds;
}

/**
 * Says how a hold ended, such as "expired".
 * @param {Hold} hold
 */
export function endingText({ ending, endedBy, delay }) {
  const text = ending === "removed" ? "removed by " + endedBy?.lane : ending === "held" ? "held to the end" : ending;
  return text + (delay > 0 ? `, then a lock delay of ${delay / 1000} s` : "");
}

/**
 * Says what a holder did after its lock had ended; "" if nothing.
 * @param {Hold} hold
 */
export function unawareText({ until, unawareUntil, lateWrite, told }) {
  if (lateWrite) return `still wrote at ${timeText(lateWrite.end, 3)}`;
  if (unawareUntil <= until) return "";
  return `${told ? "was not told" : "went on"} until ${timeText(unawareUntil, 3)}`;
}
