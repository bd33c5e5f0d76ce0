// The recording of a run in memory (src/manual/reference/recording.md). It can grow, and it can go back to
// an earlier event.

const CHECKPOINT_RECORDS = 128; // a state is computed from the last checkpoint and at most this many changes

// ---- the log of a node ----
//
// A log is an array of pairs [last index, term, last index, term, ...]: the entries after the previous pair, up to the
// last index, have this term. So it stays short, because there are few terms.

export function logLast(log) {
  return log.length === 0 ? 0 : log[log.length - 2];
}

export function termAt(log, index) {
  for (let i = log.length - 2; i >= 0; i -= 2) {
    if ((i === 0 ? 0 : log[i - 2]) < index) return index <= log[i] ? log[i + 1] : 0;
  }
  return 0;
}

// Returns the last index of a log after a change, the field `log` of a record.
export function lastAfter(change) {
  let last = change[0] - 1;
  for (let i = 2; i < change.length; i += 2) last += change[i];
  return last;
}

// Applies the field `log` of a record. Returns a new log.
function changeLog(log, change) {
  const result = [];
  for (let i = 0; i < log.length && logLast(result) < change[0] - 1; i += 2)
    result.push(Math.min(log[i], change[0] - 1), log[i + 1]);
  let last = change[0] - 1;
  for (let i = 1; i < change.length; i += 2) {
    last += change[i + 1];
    if (result.length > 0 && result[result.length - 1] === change[i]) result[result.length - 2] = last;
    else result.push(last, change[i]);
  }
  return result;
}

function changeState(state, record) {
  for (const name in record) {
    if (name === "log") state.log = changeLog(state.log, record.log);
    else if (name !== "kind" && name !== "node") state[name] = record[name];
  }
}

// Returns the index of the first item whose `at` is greater than `at`.
export function firstAfter(list, at) {
  let low = 0, high = list.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (list[middle].at > at) high = middle;
    else low = middle + 1;
  }
  return low;
}

// The history of one node: its changes, some complete states, and the intervals with the same role and term.
class NodeHistory {
  constructor(id) {
    this.id = id;
    this.clear();
  }

  clear() {
    this.changes = [];
    this.checkpoints = [];
    this.state = { state: "unknown", role: "follower", term: 0, vote: null, leader: null, commit: 0, applied: 0,
      durable: 0, first: 1, snapshot: 0, log: [], members: {} };
    this.periods = []; // {at, event, state, role, term}
  }

  add(record) {
    if (this.changes.length % CHECKPOINT_RECORDS === 0) this.checkpoints.push({ ...this.state });
    this.changes.push(record);
    changeState(this.state, record);
    if (record.role === undefined && record.term === undefined && record.state === undefined) return;
    const { state, role, term } = this.state;
    const last = this.periods[this.periods.length - 1];
    if (last && last.state === state && last.role === role && last.term === term) return;
    if (last && last.at === record.at) this.periods.pop();
    this.periods.push({ at: record.at, event: record.event, state, role, term });
  }

  at(time) {
    const count = firstAfter(this.changes, time);
    if (count === this.changes.length) return { ...this.state };
    const start = Math.floor(count / CHECKPOINT_RECORDS);
    const state = { ...this.checkpoints[start] };
    for (let i = start * CHECKPOINT_RECORDS; i < count; i++) changeState(state, this.changes[i]);
    return state;
  }
}

export class Run {
  constructor() {
    this.clear();
  }

  clear() {
    this.info = {}; // the fields of the `run` records
    this.records = []; // all records, in the order of time
    this.histories = new Map(); // the id of a node -> its NodeHistory
    this.messages = []; // the `send` records, with `arrived`, `again` and `lost` (times) and `why`
    this.messagesById = new Map();
    this.operations = []; // {kind, at, event, fields}: `fields` are the newest ones of the operation
    this.operationsById = new Map();
    this.entries = new Map(); // "index:term" -> the `entry` record
    this.faults = [];
    this.requestFaults = []; // the `request_fault` records
    this.programs = []; // the `program` records
    this.outputs = []; // the `output` records
    this.marks = [];
    this.violation = null;
    this.begin = 0;
    this.end = 0;
  }

  // The ids of all nodes.
  get nodes() {
    return [...this.histories.keys()];
  }

  // Adds records, which must be in the order of time.
  append(records) {
    if (this.records.length === 0 && records.length > 0) this.begin = records[0].at;
    for (const record of records) {
      this.records.push(record);
      this.#add(record);
    }
    if (this.records.length > 0) this.end = this.records[this.records.length - 1].at;
  }

  #add(record) {
    switch (record.kind) {
    case "node":
      if (!this.histories.has(record.node)) this.histories.set(record.node, new NodeHistory(record.node));
      this.histories.get(record.node).add(record);
      break;
    case "send":
      record.arrived = record.again = record.lost = undefined;
      this.messages.push(record);
      this.messagesById.set(record.id, record);
      break;
    case "receive": {
      const message = this.messagesById.get(record.id);
      if (message === undefined) break; // it was sent before the recording began
      record.message = message;
      if (message.arrived === undefined) message.arrived = record.at;
      else message.again = record.at;
      break;
    }
    case "lose": {
      const message = this.messagesById.get(record.id);
      if (message === undefined) break;
      record.message = message;
      message.lost = record.at;
      message.why = record.why;
      break;
    }
    case "entry":
      this.entries.set(record.index + ":" + record.term, record);
      break;
    case "operation":
      this.#addOperation(record);
      break;
    case "fault":
      this.faults.push(record);
      break;
    case "request_fault":
      this.requestFaults.push(record);
      break;
    case "program":
      this.programs.push(record);
      break;
    case "output":
      this.outputs.push(record);
      break;
    case "mark":
      this.marks.push(record);
      break;
    case "violation":
      this.violation = record;
      break;
    case "run":
      for (const name in record) if (name !== "kind" && name !== "event") this.info[name] = record[name];
      for (const id of record.nodes ?? [])
        if (!this.histories.has(id)) this.histories.set(id, new NodeHistory(id));
      break;
    }
  }

  #addOperation(record) {
    const id = record.operation.id;
    let operation = this.operationsById.get(id);
    if (operation === undefined) {
      operation = { kind: "operation", at: record.operation.called, event: record.event };
      this.operations.push(operation);
      this.operationsById.set(id, operation);
    }
    operation.noted = operation.fields ? record.at : operation.at; // when `fields` were replaced last
    operation.fields = record.operation;
    record.item = operation;
  }

  // Removes all records of this event and of later ones.
  truncate(event) {
    let count = this.records.length;
    while (count > 0 && this.records[count - 1].event >= event) count--;
    const kept = this.records.slice(0, count);
    this.clear();
    this.append(kept);
  }

  // Returns the state of a node at the time `at`: {state, role, term, vote, leader, commit, applied, durable, first,
  // snapshot, log, members}.
  node(id, at) {
    return this.histories.get(id).at(at);
  }

  // Returns the log entry with this index and term, if a leader has created it during the recording.
  entry(index, term) {
    return this.entries.get(index + ":" + term);
  }

  // Returns the links that are cut at the time `at`, as "FROM>TO".
  cuts(at) {
    const cuts = new Set();
    for (const { at: begun, fault, node, peer } of this.faults) {
      if (begun > at) break;
      if (fault === "cut") cuts.add(peer + ">" + node);
      else if (fault === "reconnect") cuts.delete(peer + ">" + node);
    }
    return cuts;
  }
}
