// @ts-check
/// <reference lib="es2023" />
// Tells the story of programs: the requests that a fault hit, their retries, what followed on the same keys, and who
// held the locks meanwhile. explain.js adds the faults and elections of the nodes.

import { shortIds, timeText, valueText } from "./describe.js";
import { plural } from "./dom.js";
import { RANKS } from "./operations.js";
import {
  askText, asksForLock, coversKey, isApplied, isWrite, keyText, needsNewKey, requestText, routeOf, valueOf,
} from "./requests.js";

/** @typedef {import("./requests.js").Item} Item */
/** @typedef {import("./requests.js").Request} Request */
/** @typedef {import("./locks.js").Hold} Hold */
/**
 * The parts of `Story` (explain.js) that this file uses.
 * @typedef {object} Teller
 * @property {{violation: Item, requestFaults: Item[], programs: Item[], outputs: Item[]}} run
 * @property {Request[]} requests
 * @property {Hold[]} holds
 * @property {Set<string>} findings
 * @property {(record: object, rank: number, step: object) => void} add
 * @property {(from: number, to: number) => void} concern
 */

const HITS_MAX = 3, HOLDS_MAX = 2; // the last faults, and the locks around each of them
const FOLLOWING_FIRST = 4, FOLLOWING_LAST = 2, OTHER_KEYS_MAX = 2, WITHOUT_FAULT_MAX = 6; // numbers of requests
const NEW_LINES_MAX = 3, NEW_LINE_LENGTH = 140; // of the output after a fault
const LAST_OUTPUT_MS = 1000; // what the failed program prints in this last time has its own place on the page
const TIMESTAMP = /^\[?(\d{4}[-/]\d\d[-/]\d\d[ T])?\d\d:\d\d:\d\d\S* +/;
const HIDES_RESULT = /^(lose_response|504|kill_)/; // the faults after which a program cannot know that it has written

/** @type {(request: Request) => Item[]} */
const fieldsOf = ({ operations }) => operations.map(({ fields }) => fields);
/** @type {(request: Request, keys: string[]) => boolean} */
const touchesKeys = (request, keys) => fieldsOf(request).some((fields) => keys.some((key) => coversKey(fields, key)));
/** @type {(hold: Hold) => string} */
const takingText = ({ key }) => `takes the lock “${keyText(key)}”`;
/** @type {(hold: Hold) => boolean} whether another holder took the lock while this one still counted on it */
const hasRival = ({ next, holder, unawareUntil }) =>
  next !== undefined && next.holder !== holder && next.at < unawareUntil;

/**
 * @param {Teller} story
 * @param {Request | undefined} request
 * @param {number} rank
 * @param {Item} [step] fields of the step that differ from the defaults, and `remark`: a sentence after its text
 */
function tellRequest(story, request, rank, { remark, ...step } = {}) {
  if (!request) return;
  const { repeats, lane, number, end, operations } = request, last = repeats.at(-1);
  const times = last ? ` (${repeats.length + 1} times, until ${timeText(last.at, 1)})` : "";
  const text = (step.text ?? requestText(request) + times) + (remark ? ". " + remark : "");
  // Threads share a lane. While one of them holds a lock, the requests that ask for no lock count as its own.
  const hold = !fieldsOf(request).some(asksForLock) &&
    story.holds.findLast((hold) => hold.request.lane === lane && hold.at <= request.at && request.at <= hold.until);
  story.add(operations[0], rank,
    { key: request, at: end, who: hold ? hold.holder : lane, number, tone: remark ? "cause" : "", ...step, text });
}

/**
 * Adds the retry of a request that a fault has hit, and the reads that return what this request has written.
 * @param {Teller} story
 * @param {Request} hit
 * @param {Request[]} later the later requests that concern its keys or have its path
 */
function tellRetry(story, hit, later) {
  const route = routeOf(hit.fields), written = fieldsOf(hit).find(isApplied);
  const retries = later.filter(({ fields, lane }) => fields === hit.fields ||
    lane === hit.lane && routeOf(fields) === route && askText(fields) === askText(hit.fields));
  const retry = retries.find(({ hasResult, attempt }) => hasResult || attempt.response === "ok");
  if (/^(pause|slow|lag)/.test(hit.attempt.fault)) return; // the program has got its response
  tellRequest(story, retries[0], RANKS.cause);
  tellRequest(story, retry, RANKS.cause);
  if (!written || !hit.hasResult || !HIDES_RESULT.test(hit.attempt.fault)) return;
  const next = later.find((request) => request.fields !== hit.fields &&
    fieldsOf(request).some((fields) => isApplied(fields) && coversKey(fields, written.key)));
  const read = later.find((request) => request.at < (next?.at ?? Infinity) && request.hasResult &&
    fieldsOf(request).some(({ kind, key, saw }) => kind === "get" && key === written.key && saw === valueOf(written)));
  tellRequest(story, read, RANKS.cause + 0.5, { remark: `This is the result of request ${hit.number}` });
  if (!retry || retry.fields === hit.fields) return;
  const again = fieldsOf(retry).find(({ key }) => key === written.key) ?? retry.fields, key = keyText(written.key);
  const verb = written.kind === "delete" ? "deleted" : needsNewKey(written) ? "created" : "changed";
  if (!isApplied(again) && retry.at < (next?.at ?? Infinity)) {
    tellRequest(story, retry, RANKS.proof, { remark: `Its own request ${hit.number} has ${verb} it` });
    story.findings.add(`${hit.lane} ${verb} ${key}, but did not learn this. So its retry was refused.`);
  } else if (isApplied(again) && again.kind === "add") {
    tellRequest(story, retry, RANKS.proof, { remark: `This repeats request ${hit.number}, which was applied, too` });
    story.findings.add(`${hit.lane} added to ${key} twice: it retried a request that had been applied.`);
  }
}

/**
 * Adds a request that a fault has hit, and the requests around it.
 * @param {Teller} story
 * @param {Item[]} faults the records that tell of this request
 * @param {Request} hit
 * @param {Hold[]} lost the holds that the story tells of. Other requests on their keys would only distract
 */
function tellHit(story, faults, hit, lost) {
  const [{ at }] = faults, { requests } = story, taken = story.holds.find(({ request }) => request === hit);
  const isToldLate = lost.some(({ lateWrite }) => lateWrite === hit); // its arrival has a step of its own
  for (const fault of isToldLate ? faults.slice(0, 1) : faults) {
    const what = shortIds(fault.text.replace(/^request \d+, \S+ \S+(?: \S+)??, /, "This request "));
    const isRead = hit.hasResult && !fieldsOf(hit).some(isWrite) && hit.end <= fault.at;
    const text = `${taken && taken.at <= fault.at ? takingText(taken) : requestText(hit, isRead)}. ${what}`;
    tellRequest(story, hit, RANKS.proof + 1,
      { text, at: fault.at, tone: "fault cause", key: fault === faults[0] ? hit : fault, fault, order: -2 });
  }
  const held = story.holds.filter((hold) => hold.request.lane === hit.lane && hold.at <= at && hold.until >= at);
  const own = fieldsOf(hit).flatMap(({ key }) => key ?? []), keys = own.length > 0 ? own : held.map(({ key }) => key);
  const prefixes = fieldsOf(hit).filter(({ is_prefix }) => is_prefix), route = routeOf(hit.fields);
  /** @param {Request} request */
  const isRelated = (request) => touchesKeys(request, keys) || own.length === 0 && routeOf(request.fields) === route ||
    fieldsOf(request).some(({ key }) => key !== undefined && prefixes.some((prefix) => coversKey(prefix, key)));
  const position = requests.indexOf(hit), later = requests.slice(position + 1), related = later.filter(isRelated);
  /** @param {Request} request */
  const isNews = ({ isRepeat, isHeartbeat }) => !isRepeat && !isHeartbeat;
  const before = requests.slice(0, position).findLast((request) => isRelated(request) && request.hasResult);
  tellRetry(story, hit, related);
  if (keys.length > 0 && keys.every((key) => lost.some((hold) => hold.key === key))) return;
  if (own.length > 0) tellRequest(story, before, RANKS.related, { text: before && requestText(before) });
  const following = related.filter(isNews), leftOut = following.slice(FOLLOWING_FIRST, -FOLLOWING_LAST);
  for (const request of [...following.slice(0, FOLLOWING_FIRST), ...following.slice(-FOLLOWING_LAST)])
    tellRequest(story, request, RANKS.related);
  if (leftOut.length === 1) tellRequest(story, leftOut[0], RANKS.related);
  if (leftOut.length > 1) {
    const text = `… and ${leftOut.length} more on the same keys, see the diagram`;
    story.add(leftOut[0].operations[0], RANKS.related, { key: leftOut, at: leftOut[0].end, text });
  }
  if (following.length < OTHER_KEYS_MAX) {
    const others = later.filter((request) => request.lane === hit.lane && isNews(request));
    for (const request of others.slice(0, OTHER_KEYS_MAX)) tellRequest(story, request, RANKS.context);
  }
  const overtaking = related.find(({ end }) => end > at && end < hit.end);
  if (overtaking && hit.end > faults[faults.length - 1].at) tellRequest(story, hit, RANKS.cause,
    { key: hit.fields, text: requestText(hit), remark: `It ends only now, after request ${overtaking.number}` });
}

/**
 * Adds a lock that ended without a request of its holder, the next holder, and what the old holder still did.
 * @param {Teller} story
 * @param {Hold} hold
 */
function tellLostLock(story, hold) {
  const { holder, request, until, unawareUntil, lateWrite, told, next, delay } = hold;
  const lock = `“${keyText(hold.key)}”`;
  /** @type {(hold: Hold, remark?: string) => void} */
  const tellTaking = (taken, remark) =>
    tellRequest(story, taken.request, RANKS.proof, { text: takingText(taken), at: taken.at, who: taken.holder, remark });
  tellTaking(hold);
  const lease = hold.fields.lock ? "session" : "lease";
  const how = hold.endedBy ? `${hold.endedBy.lane} removes it` : `its ${lease} expires`;
  story.add(request.operations[0], RANKS.proof, {
    key: hold, at: until, who: holder, tone: "cause",
    text: `loses the lock: ${how}${delay > 0 ? `. Nobody can take it for ${delay / 1000} s (the lock delay)` : ""}`,
  });
  const overlaps = next !== undefined && hasRival(hold);
  if (next) tellTaking(next, overlaps ? `${holder} has not been told of its loss` : undefined);
  if (next?.endedBy && next.until < unawareUntil)
    tellRequest(story, next.endedBy, RANKS.cause, { text: "releases the lock " + lock });
  const work = next ? story.requests.filter((other) => other.lane === next.request.lane && other.at >= next.at &&
    other.end <= next.until && other !== next.endedBy && !other.isHeartbeat && other !== lateWrite &&
    !touchesKeys(other, [hold.key, next.fields.key]) && other.fields.range?.key !== hold.key + "/") : [];
  const write = lateWrite && fieldsOf(lateWrite).find(isApplied);
  const overwritten = write?.kind !== "put" ? undefined : work.findLast((other) => other.end <= (lateWrite?.end ?? 0) &&
    fieldsOf(other).some((fields) => isApplied(fields) && fields.key === write.key));
  for (const other of [...work.slice(0, OTHER_KEYS_MAX), overwritten]) tellRequest(story, other, RANKS.cause);
  if (lateWrite) tellRequest(story, lateWrite, RANKS.proof, {
    who: holder,
    remark: "It no longer has the lock" + (overwritten ? `, and overwrites the write of ${next?.holder}` : ""),
    key: lateWrite.attempt.fault === undefined ? lateWrite : lateWrite.fields,
  });
  else if (told) tellRequest(story, told, RANKS.cause,
    { who: holder, text: requestText(told), remark: "Only now can it know that it has lost the lock" });
  const lost = `${holder} lost the lock ${lock} at ${timeText(until, 1)}`;
  if (write) story.findings.add(`${lost}, but still changed ${keyText(write.key)}` +
    (overlaps && next.at < lateWrite.end ? `, after ${next.holder} had taken the lock.` : "."));
  else if (overlaps) story.findings.add(`Two holders: ${lost}, and was not told before ${next.holder} took it.`);
}

/**
 * Adds the first lines that a program prints after a fault, and has not printed before, apart from their numbers.
 * @param {Teller} story
 * @param {Item} fault
 */
function tellNewOutput(story, { client, at }) {
  const { outputs, violation } = story.run, alike = new Map(); // a line without its numbers -> its records
  const end = violation.at - (client === violation.client ? LAST_OUTPUT_MS : 0);
  for (const record of outputs) {
    if (record.client !== client || !/^\S/.test(record.text)) continue; // such as the lines of a stack trace
    const shape = record.text.replace(/\d+/g, "");
    if (!alike.get(shape)?.push(record)) alike.set(shape, [record]);
  }
  const news = [...alike.values()].filter(([first]) => first.at > at && first.at <= end);
  for (const records of news.slice(0, NEW_LINES_MAX)) {
    const line = valueText(shortIds(records[0].text.replace(TIMESTAMP, "")), NEW_LINE_LENGTH);
    const times = records.length > 1 ? `, and ${plural(records.length - 1, "more line")} like this` : "";
    story.add(records[0], RANKS.related, { who: client, text: `prints “${line}”${times}`, tone: "printed" });
  }
}

/**
 * Adds what the programs did, from just before their last faults to the failure.
 * @param {Teller} story
 */
export function tellPrograms(story) {
  const { run, requests } = story, { violation } = run;
  const clients = new Set(run.programs.map(({ client }) => client));
  const byNumber = new Map(requests.map((request) => [`${request.number} ${request.fields.client}`, request]));
  /** @type {Map<Request | Item, Item[]>} a request, or a fault without one -> its records */
  const hits = new Map(), latest = new Map();
  for (const fault of run.requestFaults) {
    if (fault.at > violation.at || !clients.has(fault.client)) continue;
    const hit = byNumber.get(`${/^request (\d+),/.exec(fault.text)?.[1]} ${fault.client}`) ?? fault;
    const previous = latest.get(fault.client);
    latest.set(fault.client, fault);
    if (hits.has(hit)) hits.get(hit)?.push(fault);
    else if (previous?.fault !== fault.fault || hits.size < HITS_MAX) hits.set(hit, [fault]); // not each of many
  }
  const told = [...hits].slice(-HITS_MAX);
  const own = requests.filter(({ fields, isRepeat, isHeartbeat, at }) => !isRepeat && !isHeartbeat &&
    at <= violation.at && (violation.client === undefined || fields.client === violation.client));
  const last = told.length > 0 ? [] : own.slice(-WITHOUT_FAULT_MAX);
  for (const request of last) tellRequest(story, request, RANKS.related);
  const from = told[0]?.[1][0].at ?? last[0]?.at ?? 0;
  const lost = story.holds.filter(({ ending, until, unawareUntil, next }) => (told.length === 0 || until >= from) &&
    until <= violation.at && (ending === "expired" || ending === "removed") && (next || unawareUntil > until));
  /** @type {(hold: Hold) => number} */
  const weightOf = (hold) => Number(hasRival(hold)) * 2 + Number(hold.lateWrite !== undefined);
  lost.sort((a, b) => weightOf(b) - weightOf(a));
  const chosen = lost.slice(0, HOLDS_MAX).filter((hold) => weightOf(hold) === weightOf(lost[0]));
  for (const hold of chosen) tellLostLock(story, hold);
  for (const [hit, faults] of told) {
    if (hit !== faults[0]) tellHit(story, faults, /** @type {Request} */ (hit), chosen);
    else story.add(hit, RANKS.proof + 1,
      { who: faults[0].client, text: shortIds(faults[0].text), tone: "fault cause" });
  }
  if (told.length > 0) tellNewOutput(story, told[told.length - 1][1][0]);
  const started = new Set();
  for (const record of run.programs) {
    const { client, at, state, text } = record, isStart = !started.has(client);
    started.add(client);
    const isOfFault = state === "paused" && told.some(([, [fault]]) => fault.at === at); // its step tells of the pause
    if (at < from || isOfFault || isStart && client !== violation.client) continue;
    story.add(record, client === violation.client ? RANKS.cause : RANKS.related,
      { who: client, text: text.slice(client.length + 1), order: 2 });
  }
  story.concern(from, violation.at);
}
