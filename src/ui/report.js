// The report of a run. The page contains the recording, compressed with gzip and written as base64.

import { Run } from "./run.js";
import { Diagram, MESSAGE_GROUPS } from "./diagram.js";
import { MomentTable } from "./moment.js";
import { recordText, timeText, violationText } from "./describe.js";
import { explain, namesIn } from "./explain.js";

const CONTEXT_MS = 25; // the time in view before a violation, if its explanation does not say more
const PIECE_CHARACTERS = 65536; // a multiple of 4, so that each piece of the recording is valid base64
const byId = (id) => document.getElementById(id);

function decodeBase64(text) {
  if (Uint8Array.fromBase64) return Uint8Array.fromBase64(text); // faster, but older browsers do not have it
  const characters = atob(text), bytes = new Uint8Array(characters.length);
  for (let i = 0; i < bytes.length; i++) bytes[i] = characters.charCodeAt(i);
  return bytes;
}

// Decodes the recording piece by piece. This is faster than decoding it as a whole, because it avoids several copies of
// a text that can have tens of megabytes.
async function readRun() {
  const encoded = byId("recording").textContent.trim();
  byId("recording").remove();
  let offset = 0;
  const compressed = new ReadableStream({
    pull(controller) {
      controller.enqueue(decodeBase64(encoded.slice(offset, offset += PIECE_CHARACTERS)));
      if (offset >= encoded.length) controller.close();
    },
  });
  const text = compressed.pipeThrough(new DecompressionStream("gzip")).pipeThrough(new TextDecoderStream());
  const reader = text.getReader();
  const run = new Run();
  let unfinished = ""; // the beginning of a line that continues in the next piece
  for (let piece = await reader.read(); !piece.done; piece = await reader.read()) {
    const lines = (unfinished + piece.value).split("\n");
    unfinished = lines.pop();
    run.append(lines.map((line) => JSON.parse(line)));
  }
  return run;
}

function addItem(parent, name, text) {
  const item = document.createElement(name);
  if (text !== undefined) item.textContent = text;
  parent.append(item);
  return item;
}

async function copyText(button, text) {
  const before = button.textContent;
  try {
    await navigator.clipboard.writeText(text);
    button.textContent = "Copied";
  } catch {
    button.textContent = "Copying is not allowed here";
  }
  setTimeout(() => { button.textContent = before; }, 1500);
}

const run = await readRun();
const { info, violation } = run;
const steps = explain(run);
const namedIndex = violation ? namesIn(violation.text).indices[0] ?? 0 : 0;

// ---- the head ----

const VERDICTS = { pass: "✓ Passed", fail: "✗ Failed", undecided: "? Undecided", skipped: "– Skipped" };
document.title = (info.name ?? "Run") + " (" + (info.verdict ?? "incomplete") + ")";
byId("name").textContent = info.name ?? "A run";
const verdict = addItem(byId("facts"), "strong", VERDICTS[info.verdict] ?? "Incomplete");
verdict.className = "verdict";
verdict.dataset.verdict = info.verdict;
byId("facts").append(" " + [
  info.world === "sim" ? "simulated" : info.world, "seed " + info.seed, run.nodes.length + " nodes",
  (run.end / 1000).toFixed(3) + " s", run.operations.length + " operations", run.messages.length + " messages",
].join(" · "));
if (info.replay) {
  byId("replay").textContent = info.replay;
  byId("replay-section").hidden = false;
  byId("copy").addEventListener("click", () => copyText(byId("copy"), info.replay));
}

// ---- the diagram and the state of the nodes ----

const moment = new MomentTable(byId("moment"), run, (entry) => diagram.select(entry));

function showEvent(item) {
  const list = byId("event"), event = item?.event;
  const records = event === undefined ? [] : run.records.filter((record) => record.event === event);
  list.replaceChildren();
  byId("event-title").textContent = event === undefined ? "Event" : "Event " + event;
  if (item && !records.includes(item)) addItem(list, "li", recordText(item)).className = "chosen";
  for (const record of records)
    if (record.kind !== "run") addItem(list, "li", recordText(record)).className = record === item ? "chosen" : "";
  if (!item) addItem(list, "li", "Choose a message, an operation or a fault in the diagram.");
  byId("until").textContent = event && info.replay
    ? "Add --until " + event + " to the command below to stop just before this event." : "";
}

let address = 0;
const diagram = new Diagram(byId("diagram"), run, {
  onselect: showEvent,
  onmoment(at) {
    byId("moment-title").textContent = "Every node at " + timeText(at);
    moment.show(at, namedIndex);
    clearTimeout(address);
    address = setTimeout(() => history.replaceState(null, "", "#at=" + at.toFixed(3)), 300);
  },
  onnode(id) {
    const changes = run.histories.get(id).changes.filter((change) => change.at <= diagram.moment);
    if (changes.length > 0) diagram.select(changes.at(-1));
  },
});

function addStep(list, record, text) {
  const button = addItem(addItem(list, "li"), "button");
  button.type = "button";
  addItem(button, "time", timeText(record.at));
  addItem(button, "span", text);
  button.addEventListener("click", () => diagram.select(record));
}

function showViolation() {
  const near = steps.filter((step) => violation.at - step.record.at < 4 * CONTEXT_MS).slice(-6);
  const before = near.length > 1 ? Math.max(CONTEXT_MS / 8, violation.at - near[0].record.at) : CONTEXT_MS;
  diagram.show(violation.at - before * 1.15, violation.at + before * 0.15);
  diagram.select(violation);
}

if (violation) {
  byId("violation").hidden = byId("to-violation").hidden = false;
  byId("rule").textContent = violation.rule ? "Broken rule: " + violation.rule : "The scenario failed";
  byId("guarantee").textContent = violation.guarantee ?? "";
  byId("why").textContent = violationText(violation);
  for (const [name, text] of [["Who", violation.node], ["When", timeText(violation.at)], ["Event", violation.event]]) {
    if (text === undefined) continue;
    const fact = addItem(byId("where"), "div");
    addItem(fact, "dt", name);
    addItem(fact, "dd", text);
  }
  byId("story").hidden = steps.length === 0;
  for (const { record, text } of steps) addStep(byId("steps"), record, text);
  byId("steps").scrollTop = byId("steps").scrollHeight;
  byId("to-violation").addEventListener("click", showViolation);
}

function showAddress() {
  const at = Number(/at=([\d.]+)/.exec(location.hash)?.[1] ?? NaN);
  if (Number.isNaN(at)) return false;
  diagram.show(at - CONTEXT_MS, at + CONTEXT_MS);
  diagram.moment = at;
  return true;
}

// The recordings of real nodes do not contain their states.
byId("moment-section").hidden = !run.records.some((record) => record.kind === "node");
showEvent(null);
if (!showAddress()) {
  if (violation) showViolation();
  else {
    diagram.showAll();
    diagram.moment = run.end;
  }
}
window.addEventListener("hashchange", showAddress);

// ---- tools ----

byId("previous").addEventListener("click", () => diagram.step(-1));
byId("next").addEventListener("click", () => diagram.step(1));
byId("closer").addEventListener("click", () => diagram.zoom(0.5));
byId("wider").addEventListener("click", () => diagram.zoom(2));
byId("all").addEventListener("click", () => diagram.showAll());
byId("link").addEventListener("click", () =>
  copyText(byId("link"), location.href.replace(/#.*/, "") + "#at=" + diagram.moment.toFixed(3)));

byId("search").addEventListener("submit", (event) => {
  event.preventDefault();
  const words = byId("words").value.trim().toLowerCase();
  if (words === "") return;
  const found = run.records.filter((record) =>
    record.kind !== "run" && recordText(record).toLowerCase().includes(words));
  const next = found.indexOf(diagram.selection) + 1 || found.findIndex((record) => record.at > diagram.moment);
  const chosen = Math.max(0, next) % found.length; // after the last one, begins again
  byId("matches").textContent = found.length === 0 ? "not found" : chosen + 1 + " of " + found.length;
  if (found.length > 0) diagram.select(found[chosen]);
});

function addFilter(parent, text, className, onchange) {
  const label = addItem(parent, "label");
  const box = addItem(label, "input");
  box.type = "checkbox";
  box.checked = true;
  addItem(label, "i").className = className;
  label.append(text);
  box.addEventListener("change", () => {
    onchange(box.checked);
    diagram.draw();
  });
}

// ---- the output of the scenario ----

byId("output-section").hidden = run.marks.length === 0;
for (const mark of run.marks) addStep(byId("output"), mark, mark.text);
if (violation) byId("output").scrollTop = byId("output").scrollHeight;

// ---- filters ----

const filters = byId("filters");
const types = addItem(filters, "fieldset"), nodes = addItem(filters, "fieldset"), keys = addItem(filters, "fieldset");
addItem(types, "legend", "Messages");
for (const { name, title } of MESSAGE_GROUPS)
  addFilter(types, title, "sample " + name, (isOn) => isOn ? diagram.hidden.delete(name) : diagram.hidden.add(name));
addItem(nodes, "legend", "Nodes");
for (const id of run.nodes)
  addFilter(nodes, id, "", (isOn) => isOn ? diagram.hiddenNodes.delete(id) : diagram.hiddenNodes.add(id));
addItem(keys, "legend", "Key");
const keyInput = addItem(addItem(keys, "label", "Only "), "input");
keyInput.setAttribute("list", "keys");
keyInput.placeholder = "all keys";
const keyList = addItem(keys, "datalist");
keyList.id = "keys";
keyList.hidden = true;
for (const key of [...new Set(run.operations.map((operation) => operation.fields.key))].sort())
  addItem(keyList, "option").value = key;
keyInput.addEventListener("input", () => {
  const key = keyInput.value;
  const indices = new Set();
  for (const entry of run.entries.values()) if (entry.text.split(" ")[1] === key) indices.add(entry.index);
  diagram.isMatch = key === "" ? null : (record) => {
    const fields = record.fields ?? record.operation, message = record.kind === "send" ? record : record.message;
    if (fields) return fields.key === key;
    if (record.kind === "entry") return indices.has(record.index);
    if (message?.type !== "append") return false;
    for (let i = 1; i <= message.entries; i++) if (indices.has(message.prev + i)) return true;
    return false;
  };
  diagram.draw();
});
document.body.dataset.events = run.records.at(-1)?.event ?? 0;
document.body.dataset.ready = Math.round(performance.now());
