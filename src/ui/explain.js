// Finds the events that led to a violation:
// - the events about the terms, log entries and requests that the text of the violation mentions;
// - the operations that prove the violation;
// - the latest faults.

import { operationText, recordText } from "./describe.js";
import { lastAfter, logLast, termAt } from "./run.js";

const STEPS_MAX = 16, FAULTS_MAX = 4;
const MINOR_FAULTS = ["untold", "reconnect"]; // these would displace the faults that explain a violation

function numbersIn(text, pattern) {
  return [...new Set([...text.matchAll(pattern)].flatMap((match) => match.slice(1)).filter(Boolean).map(Number))];
}

// Returns the {terms, indices, requests} that the text of a violation mentions. A request is {client, seq}.
export function namesIn(text) {
  const requests = [...text.matchAll(/seq (\d+) of client ([^\s,]+)|client ([^\s,]+), seq (\d+)/g)];
  return {
    terms: numbersIn(text, /\bterm (?:is |decreases from )?(\d+)(?: to (\d+))?/g),
    indices: numbersIn(text, /\b(?:index|indices|entries up to|those up to) (\d+)(?: and (\d+))?/g),
    requests: requests.map((match) => ({ client: match[2] ?? match[3], seq: Number(match[1] ?? match[4]) })),
  };
}

// Says where the log of a node ends at the time `at`. In an election, each voter compares this position with the end of
// its own log.
function logEndText(run, node, at) {
  const { log } = run.node(node, at), last = logLast(log);
  return last === 0 ? "log is empty" : "log ends at index " + last + ", term " + termAt(log, last);
}

function addElections(run, term, add) {
  for (const record of run.records) {
    if (record.kind === "node" && record.term === term && record.role === "candidate")
      add(record, record.node + " becomes a candidate in term " + term +
        " (its " + logEndText(run, record.node, record.at) + ")");
    else if (record.kind === "node" && record.role === "leader" && run.node(record.node, record.at).term === term)
      add(record, record.node + " becomes leader of term " + term);
    else if (record.kind === "send" && record.type === "vote_reply" && record.granted && !record.pre &&
             record.vote_term === term)
      add(record, record.from + " sends its vote for term " + term + " to " + record.to +
        " (its own " + logEndText(run, record.from, record.at) + ")");
  }
}

function addEntry(run, index, node, add) {
  for (const record of run.records) {
    if (record.kind === "entry" && record.index === index)
      add(record, record.node + " creates entry " + index + " in term " + record.term + ": " + record.text);
  }
  for (const [id, history] of run.histories) {
    let last = 0, durable = 0, commit = 0, applied = 0;
    for (const record of history.changes) {
      const changes = [];
      const before = last;
      if (record.log) last = lastAfter(record.log);
      if (record.log && record.log[0] <= index && before >= index)
        changes.push((last < index ? "removes entry " : "replaces entry ") + index);
      if (durable < index && record.durable >= index) changes.push("has entry " + index + " on disk");
      if (commit < index && record.commit >= index && (id === node || run.node(id, record.at).role === "leader"))
        changes.push("treats entry " + index + " as committed");
      if (applied < index && record.applied >= index && id === node) changes.push("applies entry " + index);
      durable = record.durable ?? durable;
      commit = record.commit ?? commit;
      applied = record.applied ?? applied;
      if (changes.length > 0) add(record, id + " " + changes.join(", "));
    }
  }
}

function addRequest(run, { client, seq }, add) {
  for (const operation of run.operations) {
    if (operation.fields.client === client && operation.fields.seq === seq)
      add(operation, client + " begins: " + operationText(operation.fields));
  }
  for (const record of run.records) {
    if (record.kind === "entry" && record.client === client && record.seq === seq)
      add(record, record.node + " creates entry " + record.index + " for this request, in term " + record.term);
  }
}

// Returns the steps that led to the violation, in chronological order: [{record, text}].
export function explain(run) {
  const { violation } = run;
  if (!violation) return [];
  const steps = new Map();
  const add = (record, text) => {
    if (record.at <= violation.at && !steps.has(record)) steps.set(record, text);
  };
  const { terms, indices, requests } = namesIn(violation.text);
  for (const request of requests) addRequest(run, request, add);
  if (requests.length === 0) {
    for (const term of terms.slice(0, 2)) addElections(run, term, add);
    for (const index of indices.slice(0, 2)) addEntry(run, index, violation.node, add);
  }
  for (const id of violation.operations ?? []) {
    const operation = run.operationsById.get(id);
    if (operation) add(operation, recordText(operation));
  }
  const faults = run.faults.filter((fault) => fault.at <= violation.at && !MINOR_FAULTS.includes(fault.fault));
  for (const fault of faults.slice(-FAULTS_MAX)) add(fault, recordText(fault));
  return [...steps].map(([record, text]) => ({ record, text })).sort((a, b) => a.record.at - b.record.at)
    .slice(-STEPS_MAX);
}
