// @ts-check
/// <reference lib="es2023" />
// Chooses the operations that a failure depends on, and describes them. explain.js adds the faults and elections.

import { operationText, outcomeText, recordText, timeText } from "./describe.js";
import { termAt } from "./run.js";

/** @typedef {{node: string, at: number, response?: string, number?: number, fault?: string}} Attempt */
/** @typedef {{kind: string, at: number, noted: number, lane?: string, fields: Record<string, any>}} Operation */
/** @typedef {Record<string, any>} Item a record of the recording */
/**
 * The parts of `Story` (explain.js) and of `Run` (run.js) that this file uses.
 * @typedef {object} Recording
 * @property {Item} info
 * @property {Item} violation
 * @property {string[]} nodes
 * @property {Operation[]} operations
 * @property {Map<number | string, Operation>} operationsById
 * @property {Map<string, Item>} entries
 * @property {Item[]} requestFaults
 * @property {Item[]} programs
 * @property {(id: string, at: number) => Item} node
 *
 * @typedef {object} Teller
 * @property {Recording} run
 * @property {(record: object, rank: number, step: object) => void} add
 * @property {(from: number, to: number, nodes?: string[], rank?: number) => void} concern
 */

/** The importance of a step. */
export const RANKS = { minor: 0, context: 1, related: 2, cause: 3, proof: 4 };

const DOUBTFUL_MAX = 2; // the number of operations with a doubtful outcome that the story of an assertion shows
const WORKER_HITS_MAX = 5; // the number of kills and pauses that a story shows
const OLD_WRITE_MS = 2000; // an assertion is not about a write that succeeded longer ago
const UNCERTAIN_RESPONSES = ["timeout", "closed"]; // after these, a client cannot know what the node has done

// ---- facts about operations ----

/** @type {(operation: Operation) => Attempt[]} */
const attemptsOf = ({ fields }) => Array.isArray(fields.attempts) ? fields.attempts : [];
/** @type {(operation: Operation) => string} the process of a program (requests.js), the worker, or the client */
export const senderOf = ({ lane, fields }) => lane ?? authorOf(fields);
/** @type {(fields: Operation["fields"]) => string} the name of the sender in the record of a fault */
const authorOf = (fields) => fields.worker ?? fields.client;
/** @type {(operation: Operation) => number} */
const endOf = ({ fields, noted }) => fields.returned ?? noted;
/** @type {(operation: Operation) => string | undefined} */
const writtenBy = ({ fields }) => fields.kind === "delete" ? undefined : fields.value ?? fields.value_base64;
/** @type {(operation: Operation) => string | undefined} */
const seenBy = ({ fields }) => fields.saw ?? fields.saw_base64;
/** @type {(operation: Operation) => boolean} */
const mayHaveWritten = ({ fields }) => ["put", "cas", "add", "delete"].includes(fields.kind) &&
  fields.outcome !== "fail" && fields.saw !== false && !fields.skipped;
/** @type {(operation: Operation) => boolean} */
const hasWritten = (operation) => mayHaveWritten(operation) && operation.fields.outcome === "ok";
/** @type {(operation: Operation) => boolean} */
const hasRead = ({ fields }) => fields.kind === "get" && fields.outcome === "ok" && !fields.skipped &&
  !fields.is_prefix;
/** @type {(operation: Operation) => boolean} */
const wasRepeated = (operation) => attemptsOf(operation).slice(0, -1)
  .some(({ response, fault }) => fault !== undefined || UNCERTAIN_RESPONSES.includes(response ?? ""));

/**
 * Returns the operations on the key of an operation.
 * @param {Recording} run
 * @param {Operation} operation
 */
function onSameKey(run, { fields: { key } }) {
  return key === undefined ? [] : run.operations.filter(({ fields }) =>
    fields.is_prefix ? key.startsWith(fields.key) : fields.key === key);
}

/**
 * Returns the log entries of a write. Only the simulator records entries. Without a client id, an entry is recognized
 * by its text, by its node, and by its time.
 * @param {Recording} run
 * @param {Operation} operation
 */
function entriesOf(run, operation) {
  const { client, seq, key, kind } = operation.fields, value = writtenBy(operation);
  const asked = attemptsOf(operation).map(({ node }) => node);
  return [...run.entries.values()].filter((entry) => {
    if (seq !== undefined) return entry.client === client && entry.seq === seq;
    if (entry.client !== undefined || entry.at < operation.at || entry.at > endOf(operation)) return false;
    const [, entryKey, entryValue] = /^\S+ (\S+)(?: = (.*?)(?:\.\.\.)?)?$/s.exec(entry.text) ?? [];
    if (entryKey !== key || !asked.includes(entry.node)) return false;
    return kind === "add" || entryValue === value || entry.text.endsWith("...") && value?.startsWith(entryValue);
  });
}

/**
 * Returns the entries of a write that were committed before the failure.
 * @param {Recording} run
 * @param {Operation} operation
 */
function committedEntriesOf(run, operation) {
  const nodes = run.nodes.map((id) => run.node(id, run.violation.at));
  return entriesOf(run, operation).filter(({ index, term }) =>
    nodes.some(({ commit, log }) => commit >= index && termAt(log, index) === term));
}

// ---- steps ----

/**
 * Describes an operation with its attempts, and with what became of it if the client could not know.
 * @param {Recording} run
 * @param {Operation} operation
 */
function sentenceOf(run, operation) {
  const { fields } = operation, attempts = attemptsOf(operation);
  let text = `${senderOf(operation)}: ${operationText(fields)}: `;
  const isGivenUp = fields.outcome === "unknown" && attempts.at(-1)?.response !== undefined;
  text += isGivenUp ? "the client does not learn the outcome" : outcomeText(fields);
  const failed = attempts.filter(({ response }, i) => response && (i < attempts.length - 1 || fields.outcome !== "ok"))
    .filter(({ response }) => response !== "not_leader" || fields.outcome === "fail");
  const reasons = [...new Set(failed.map(({ node, response }) => `${response} at ${node}`))].slice(0, 2).join(", ");
  if (reasons) text += fields.outcome === "ok" ? `, after ${attempts.length} attempts (${reasons})` : ` (${reasons})`;
  if (!mayHaveWritten(operation) || fields.outcome === "ok" && !wasRepeated(operation)) return text;
  const indices = committedEntriesOf(run, operation).map(({ index }) => index);
  if (indices.length > 0 && fields.outcome !== "ok") return `${text}, but it is committed as entry ${indices[0]}`;
  if (indices.length > 1) return `${text}; it is committed ${indices.length} times, as entries ${indices.join(", ")}`;
  return text + (fields.outcome === "ok" && fields.seq === undefined ? "; without seq, each can be applied" : "");
}

/**
 * Adds an operation, and says that the faults during the operation matter.
 * @param {Teller} story
 * @param {Operation | undefined} operation
 * @param {number} rank
 * @param {string} [remark]
 */
function tellOperation(story, operation, rank, remark) {
  if (!operation) return;
  const text = sentenceOf(story.run, operation) + (remark ? ". " + remark : "");
  const at = hasRead(operation) ? endOf(operation) : operation.at; // a read that waits sees a later state
  story.add(operation, remark ? rank + 0.5 : rank, { text, at, tone: remark ? "cause" : "" });
  const attempts = attemptsOf(operation), { outcome, node, id } = operation.fields;
  if (outcome !== "ok" || wasRepeated(operation)) {
    const nodes = [node, ...attempts.map((attempt) => attempt.node)];
    const isPending = outcome === "unknown" && operation.noted === operation.at;
    story.concern(operation.at, isPending ? story.run.violation.at : endOf(operation), nodes,
      Math.min(rank, RANKS.cause));
  }
  for (const fault of story.run.requestFaults)
    if (Array.isArray(fault.operations) && fault.operations.includes(id)) tellRequestFault(story, fault, RANKS.proof);
}

/**
 * @param {Teller} story
 * @param {Item} fault
 * @param {number} rank
 */
function tellRequestFault(story, fault, rank) {
  story.add(fault, rank, { text: recordText(fault), tone: "fault cause", order: 1 });
}

/**
 * Returns whether random faults have hit requests or workers several times. The last ones are then no more likely to
 * matter than the others, because the damage of such a fault can stay unnoticed for long.
 * @param {Recording} run
 */
export function hasManySuspects({ info, requestFaults }) {
  return info.has_random_faults === true && requestFaults.length > 1;
}

/**
 * Returns the faults of requests and workers that the story may show without evidence that they matter. The faults of
 * a script or of a shrunk run are there for a reason, but most random ones are harmless.
 * @param {Recording} run
 */
function suspectsOf(run) {
  return hasManySuspects(run) ? [] : run.requestFaults.filter(({ at }) => at <= run.violation.at);
}

/**
 * Adds a read, the write whose value it returned, and a later write that it missed. Returns whether it missed one.
 * @param {Teller} story
 * @param {Operation} read
 * @param {number} rank
 */
function tellRead(story, read, rank) {
  const { run } = story, { node, stale } = read.fields;
  const writes = onSameKey(run, read).filter((other) => mayHaveWritten(other) && other.at <= endOf(read));
  const alike = writes.filter((write) => writtenBy(write) === seenBy(read)), { modified } = read.fields;
  const source = alike.find(({ fields }) => modified !== undefined && fields.modified === modified) ?? alike.at(-1);
  const isKnown = source ? source.fields.outcome === "ok" : seenBy(read) === undefined &&
    !writes.some(({ fields }) => fields.expires);
  const missed = !isKnown ? undefined
    : writes.find((write) => hasWritten(write) && endOf(write) <= read.at && (!source || write.at >= endOf(source)) &&
      write !== source);
  tellOperation(story, source, missed ? rank : Math.min(rank, RANKS.related));
  if (!missed) {
    tellOperation(story, read, rank);
    return false;
  }
  const applied = node && run.node(node, endOf(read)).applied, index = missed.fields.modified;
  const lag = applied && applied < index ? `: ${node} has applied the log only up to index ${applied}, and the write ` +
    `has index ${index}` : stale ? ", which a stale read may do" : "";
  tellOperation(story, missed, rank);
  tellOperation(story, read, rank, `It misses “${operationText(missed.fields)}” of ${timeText(missed.at, 3)}${lag}`);
  story.concern(missed.at, endOf(read), [node], RANKS.cause);
  story.concern(source ? endOf(source) : missed.at, missed.at, [node]);
  return true;
}

// ---- the failures of checks and of assertions ----

/**
 * Returns the operations that prove a violation. The simulator names none, but its message names a request, or the
 * violation happens while a client gets a response.
 * @param {Recording} run
 * @param {{requests: {client: string, seq: number}[]}} names
 * @returns {Operation[]}
 */
function proofOf(run, { requests }) {
  const { operations, rule, node, at } = run.violation;
  // The check of acknowledged writes ends with the read that has missed the write.
  const finalRead = rule === "acknowledged writes" ? [run.violation.last_operation] : [];
  if (Array.isArray(operations)) return [...operations, ...finalRead].flatMap((id) => run.operationsById.get(id) ?? []);
  if (requests.length > 0) return run.operations.filter(({ fields }) =>
    requests.some(({ client, seq }) => fields.client === client && fields.seq === seq));
  const isAtResponse = rule === "reads" || rule === "acknowledged writes";
  return run.operations.filter(({ fields }) => isAtResponse && fields.returned === at && fields.node === node);
}

/**
 * @param {Teller} story
 * @param {Operation[]} proof
 * @param {number[]} indices the log indices that the message names
 */
function tellProof(story, proof, indices) {
  const { run } = story, { rule, node, at } = run.violation;
  const all = [...proof];
  if (rule === "reads") { // the second index of the message is that of the acknowledged write
    const entry = [...run.entries.values()].findLast(({ index }) => index === indices[1]);
    const write = run.operations.find(({ fields }) => fields.modified === indices[1] ||
      entry?.client !== undefined && fields.client === entry.client && fields.seq === entry.seq);
    tellOperation(story, write, RANKS.proof, `This is entry ${indices[1]}, which ${node} does not apply in time`);
    if (entry && !write)
      story.add(entry, RANKS.proof, { text: `${entry.node} creates entry ${entry.index}: ${entry.text}` });
    story.concern((write ?? entry)?.at ?? at, at, [node], RANKS.cause);
  }
  for (const operation of proof) {
    if (hasRead(operation)) tellRead(story, operation, RANKS.proof);
    else tellOperation(story, operation, RANKS.proof);
    const entries = mayHaveWritten(operation) ? entriesOf(run, operation) : [];
    if (entries.length < 2 && rule !== "acknowledged writes") continue;
    for (const entry of entries.slice(0, 3)) {
      const text = `${entry.node} creates entry ${entry.index} for “${operationText(operation.fields)}”`;
      story.add(entry, RANKS.cause, { text: `${text}, in term ${entry.term}` });
    }
  }
  if (proof.length === 1 && rule === "linearizability" && !hasRead(proof[0])) {
    all.push(...onSameKey(run, proof[0]).filter((other) => hasWritten(other) && other.at < proof[0].at).slice(-2));
    for (const write of all) tellOperation(story, write, RANKS.related);
  }
  const nodes = all.flatMap((operation) => attemptsOf(operation).map((attempt) => attempt.node));
  const to = rule === "watch" || node ? at : Math.max(...all.map(endOf));
  story.concern(Math.min(...all.map((operation) => operation.at)), to,
    rule === "acknowledged writes" ? undefined : [node, ...nodes]);
}

/**
 * Adds the first lost update: two clients read the same value, and then both write the same new value.
 * @param {Teller} story
 * @param {Operation[]} operations those on one key
 */
function tellLostUpdate(story, operations) {
  // A write that was delayed has begun first, but takes effect last. Consul's API gives no version.
  const writes = operations.filter(hasWritten).sort((a, b) =>
    a.fields.modified && b.fields.modified ? a.fields.modified - b.fields.modified : endOf(a) - endOf(b));
  /** @type {(write: Operation) => Operation | undefined} */
  const readBefore = (write) => operations.findLast((other) =>
    hasRead(other) && senderOf(other) === senderOf(write) && other.at <= write.at);
  for (let i = 1; i < writes.length; i++) {
    const first = writes[i - 1], second = writes[i];
    const isSame = writtenBy(first) === writtenBy(second) && senderOf(first) !== senderOf(second);
    if (!isSame || second.fields.kind !== "put" || second.fields.condition) continue;
    const read = readBefore(second), other = readBefore(first);
    if (!read || !other || seenBy(read) !== seenBy(other) || seenBy(read) === writtenBy(second)) continue;
    tellOperation(story, other, RANKS.cause);
    tellRead(story, read, RANKS.cause);
    tellOperation(story, first, RANKS.cause);
    tellOperation(story, second, RANKS.cause, `This loses the update of ${senderOf(first)}`);
    return;
  }
}

/**
 * An assertion names no operation. It probably tests the result of the last operation of its task, so the story has
 * this operation, and what can have gone wrong with its key.
 * @param {Teller} story
 * @param {Operation} last
 */
function tellAssertion(story, last) {
  const { run } = story, { key } = last.fields, client = authorOf(last.fields);
  const operations = onSameKey(run, last).filter((operation) => operation.at <= run.violation.at);
  for (const fault of suspectsOf(run)) {
    const isOfKey = Array.isArray(fault.operations) &&
      fault.operations.some((/** @type {number} */ id) => run.operationsById.get(id)?.fields.key === key);
    if (isOfKey || fault.client === client) tellRequestFault(story, fault, RANKS.proof);
  }
  if (hasRead(last) && tellRead(story, last, RANKS.proof)) return;
  if (!hasWritten(last) || run.violation.at - endOf(last) < OLD_WRITE_MS) {
    tellOperation(story, last, RANKS.proof);
    const previous = run.operations.findLast(({ fields }) => authorOf(fields) === client && fields.id < last.fields.id);
    tellOperation(story, previous, RANKS.context);
  }
  const doubtful = operations.filter((operation) => mayHaveWritten(operation) &&
    (operation.fields.outcome === "unknown" ? operation.noted > operation.at
      : wasRepeated(operation) && operation.fields.seq === undefined));
  const applied = doubtful.slice(-50).filter((operation) => committedEntriesOf(run, operation).length > 0);
  for (const operation of (applied.length > 0 ? applied : doubtful).slice(-DOUBTFUL_MAX)) {
    const isUnknown = operation.fields.outcome === "unknown";
    tellOperation(story, operation, RANKS.cause);
    const next = isUnknown && operations.find((other) =>
      other.at > operation.at && authorOf(other.fields) === authorOf(operation.fields) && hasWritten(other));
    const twice = `the write of ${timeText(operation.at, 3)} ${applied[0] ? "takes" : "may take"} effect twice`;
    if (next) tellOperation(story, next, RANKS.cause, "If this is a retry, " + twice);
  }
  tellLostUpdate(story, operations);
}

/**
 * Adds the last kills and pauses of workers, each with the last operation of its worker.
 * @param {Teller} story
 */
export function tellWorkers(story) {
  const { operations } = story.run;
  const hits = suspectsOf(story.run).filter(({ fault }) => String(fault).endsWith("_worker"));
  for (const hit of hits.slice(-WORKER_HITS_MAX)) {
    const last = operations.findLast(({ fields, at }) => authorOf(fields) === hit.client && at <= hit.at);
    tellOperation(story, last, RANKS.related);
    tellRequestFault(story, hit, RANKS.proof);
  }
}

/**
 * Adds the operations that a violation depends on. Returns true if the story needs no other beginning.
 * @param {Teller} story
 * @param {{requests: {client: string, seq: number}[], indices: number[]}} names what the message of the violation names
 */
export function tellOperations(story, names) {
  const { run } = story, { client, rule, text, source = "", at, from } = run.violation;
  const proof = proofOf(run, names);
  if (proof.length > 0) tellProof(story, proof, names.indices);
  if (client !== undefined || proof.length > 0) return true;
  if (from !== undefined) {
    const waiting = run.operations.filter((operation) => operation.at <= run.violation.to &&
      (operation.fields.outcome === "ok" ? endOf(operation) >= run.violation.to : endOf(operation) > from));
    for (const operation of waiting.slice(0, DOUBTFUL_MAX)) tellOperation(story, operation, RANKS.related);
  }
  if (rule !== undefined) return false;
  // If the failing task has no operations, as in kv.always, the message or the line may name a key.
  const words = new Set(`${text.replace(/^[^:]*:\d+: /, "")} ${source}`.split(/[\s"'(),:]+/));
  const own = run.operationsById.get(run.violation.last_operation);
  const isSetup = own && hasManySuspects(run) && endOf(own) <= run.requestFaults[0].at;
  const last = (isSetup ? undefined : own) ??
    run.operations.findLast((operation) => operation.at <= at && words.has(operation.fields.key));
  if (last) tellAssertion(story, last);
  else if (run.programs.length === 0)
    for (const fault of suspectsOf(run).slice(-DOUBTFUL_MAX)) tellRequestFault(story, fault, RANKS.related);
  return last !== undefined && endOf(last) === at;
}
