// Describes records and states in words.

import { FAULT_TEXTS } from "./fault_texts.js";
import { lastAfter } from "./run.js";

const LOSSES = {
  cut: "the link is cut", dropped: "the scenario dropped it", network: "the network lost it",
  connection: "its connection broke", down: "the receiver is down",
};

export function timeText(ms, digits = 6) {
  return (ms / 1000).toFixed(digits) + " s";
}

export function isHeartbeat(message) {
  return message.type === "append" && message.entries === 0;
}

function entriesText(first, count) {
  return count === 1 ? "entry " + first : "entries " + first + " to " + (first + count - 1);
}

// Says what a message means, such as "entries 7 to 9, sent in term 2".
export function messageText(message) {
  switch (message.type) {
  case "append":
    if (message.entries === 0) return "heartbeat of term " + message.term + ", committed up to " + message.commit;
    return entriesText(message.prev + 1, message.entries) + ", sent in term " + message.term;
  case "append_reply":
    return message.success ? "has the log on disk up to index " + message.match
      : "refuses the entries: continue at index " + message.conflict;
  case "vote":
    return (message.pre ? "would you vote for me in term " : "request for a vote in term ") + message.term +
      (message.pre ? "?" : "") + " (log ends at index " + message.last + ", term " + message.last_term + ")";
  case "vote_reply":
    return (message.granted ? message.pre ? "would vote" : "grants its vote" : message.pre ? "would not vote"
      : "refuses its vote") + " in term " + message.vote_term;
  case "timeout_now": return "start an election at once";
  case "read": return "request for a read index";
  case "read_reply": return message.ok ? "read index " + message.index : "no read index: not the leader";
  case "install": return "piece of the snapshot of index " + message.index + (message.done ? " (the last one)" : "");
  case "install_reply":
    return message.done ? "has the snapshot of index " + message.index : "request for the next piece";
  case "hello": return "request for the identity of the receiver";
  case "identity": return "identity of the sender";
  default: return message.type;
  }
}

// Shortens each UUID, and each other long hexadecimal id, to its first 8 digits.
export function shortIds(text) {
  return text.replace(/\b([\da-f]{8})(?:(?:-[\da-f]{4}){3}-[\da-f]{12}|[\da-f]{24,})\b/gi, "$1");
}

export function valueText(value, lengthMax = 40) {
  const text = value === undefined || value === null ? "nothing" : value === "" ? '""'
    : String(value).replace(/([a-z])\1{7,}$/, "$1$1…"); // the values of the simulator's load end with a filler
  return text.length > lengthMax ? text.slice(0, lengthMax - 3) + "..." : text;
}

// Describes an operation, such as "put k3 = c1-7".
export function operationText(fields) {
  const value = fields.value ?? fields.value_base64;
  if (fields.request !== undefined) {
    const lacksKey = /^POST \/txn(\?|$)/.test(fields.request) && fields.key !== undefined;
    return shortIds(fields.request) + (lacksKey ? ` (key ${valueText(fields.key)})` : "");
  }
  if (fields.kind === "put") return "put " + fields.key + " = " + valueText(value);
  if (fields.kind === "cas") {
    const expected = fields.expected ?? fields.expected_base64;
    return "cas " + fields.key + ": " + (expected === undefined ? "no key" : valueText(expected)) + " → " +
      valueText(value);
  }
  return (fields.stale ? "stale " : "") + fields.kind + " " + fields.key + (fields.is_prefix ? "*" : "") +
    boundsText(fields);
}

/**
 * Describes the bounds and the order of a listing, such as " before log/4 in reverse".
 * @param {Record<string, any>} fields
 */
export function boundsText({ after, before, reverse }) {
  return (after ? " after " + valueText(after) : "") + (before ? " before " + valueText(before) : "") +
    (reverse ? " in reverse" : "");
}

export function outcomeText(fields) {
  const where = fields.node ? " at " + fields.node : "";
  if (fields.response === "connect") return "does not reach the node";
  if (fields.response === "closed") return "no response";
  if (fields.response !== undefined) return valueText(fields.response) + where;
  if (fields.outcome === "fail") return "not applied";
  if (fields.outcome !== "ok") return fields.returned === undefined ? "no response yet" : "unknown outcome";
  if (fields.skipped) return (fields.kind === "get" ? "no value" : "not executed") + where;
  if (fields.entries) return "saw " + fields.entries.length + (fields.entries.length === 1 ? " key" : " keys") + where;
  if (fields.kind === "get") return "saw " + valueText(fields.saw ?? fields.saw_base64) + where;
  if (fields.kind === "cas") return (fields.saw ? "done" : "refused: different value") + where;
  if (fields.kind === "add" && fields.saw) return "the sum is " + valueText(fields.value) + where;
  if (fields.kind === "delete" && fields.saw !== undefined)
    return (fields.saw ? "removed it" : "found nothing") + where;
  return (fields.saw === false ? "refused: condition is false" : "acknowledged") + where;
}

function stateChangeText(record) {
  const parts = [];
  if (record.state !== undefined) parts.push("is " + (record.state === "failed" ? "ended by an error" : record.state));
  if (record.role !== undefined) parts.push("is " + record.role);
  if (record.term !== undefined) parts.push("is in term " + record.term);
  if (record.vote) parts.push("votes for " + record.vote);
  if (record.leader) parts.push("knows the leader " + record.leader);
  if (record.log !== undefined) {
    const appended = lastAfter(record.log) - record.log[0] + 1;
    parts.push(appended > 0 ? "has new " + entriesText(record.log[0], appended)
      : "removes its entries from index " + record.log[0] + " on");
  }
  if (record.durable !== undefined) parts.push("has its log on disk up to " + record.durable);
  if (record.commit !== undefined) parts.push("knows that " + record.commit + " is committed");
  if (record.applied !== undefined) parts.push("has applied " + record.applied);
  if (record.snapshot) parts.push("has a snapshot of index " + record.snapshot);
  if (record.members !== undefined)
    parts.push("uses the members " + Object.keys(record.members).join(", "));
  return record.node + " " + parts.join(", ");
}

// Returns the text of a violation without the simulator's prefix (time, node and rule).
export function violationText({ text, rule, node }) {
  const rest = text.replace(/^at [\d.]+ s: (n\d+: )?/, "");
  const sentence = rest.startsWith(rule + ": ") ? rest.slice(rule.length + 2) : rest;
  return node ? sentence.replace(/^([a-z ]+: )?the node\b/, "$1" + node) : sentence;
}

// Describes any record in one line.
export function recordText(record) {
  switch (record.kind) {
  case "send": return record.from + " → " + record.to + " sends: " + messageText(record);
  case "receive":
    if (record.message === undefined) return "a message from before this recording arrives";
    return record.message.to + " ← " + record.message.from + " receives: " + messageText(record.message) +
      (record.message.again === record.at ? " (once more)" : "");
  case "lose":
    if (record.message === undefined) return "a message from before this recording is lost";
    return record.message.from + " → " + record.message.to + " lost, " + (LOSSES[record.why] ?? record.why) + ": " +
      messageText(record.message);
  case "node": return stateChangeText(record);
  case "entry":
    return record.node + " creates entry " + record.index + ": " + record.text +
      (record.client ? " (client " + record.client + ", seq " + record.seq + ")" : "");
  case "fault":
    return (FAULT_TEXTS[record.fault]?.text ?? "NODE " + record.fault.replaceAll("_", " "))
      .replace(/NODE|PEER/g, (name) => record[name.toLowerCase()] ?? "");
  case "operation": {
    const fields = (record.item ?? record).fields ?? record.operation;
    const now = record.operation ?? fields;
    return ((record.item ?? record).lane ?? now.worker ?? now.client) + ": " + operationText(now) + ": " +
      (now.outcome === "unknown" && now.returned === undefined ? "begins" : outcomeText(now));
  }
  case "mark": case "program": return record.text;
  case "request_fault": return record.client + ": " + shortIds(record.text);
  case "output": return record.client + ": " + record.text;
  case "violation": return "broken: " + violationText(record);
  case "run": return record.verdict ? "the scenario ends: " + record.verdict : "the scenario begins";
  default: return record.kind;
  }
}
