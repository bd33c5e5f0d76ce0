// The report of a run. The page contains the recording, compressed with gzip and written as base64.

import { Run } from "./run.js";
import { Diagram } from "./diagram.js";
import { MESSAGE_GROUPS } from "./diagram_messages.js";
import { MomentTable } from "./moment.js";
import { recordText, shortIds, timeText, valueText, violationText } from "./describe.js";
import { h, plural } from "./dom.js";
import { explain, namesIn } from "./explain.js";
import { endingText, findHolds, unawareText } from "./locks.js";
import { hasManySuspects, senderOf } from "./operations.js";
import { findRequests, keyText } from "./requests.js";

const CONTEXT_MS = 25; // the time in view before and after the moment that a link names
const MESSAGE_LINES = 6, OUTPUT_LINES = 5, OUTPUT_LINE_LENGTH = 160; // limits for the first screen
const STORY_LANES_MAX = 3, LANES_MAX = 12; // limits for the clients that have their own lanes
const LOCK_LINES_MAX = 50;
const PIECE_CHARACTERS = 65536; // a multiple of 4, so that each piece of the recording is valid base64
const byId = (id) => document.getElementById(id);

function decodeBase64(text) {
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
const { requests, lanes } = findRequests(run), holds = findHolds(run, requests);
const story = explain(run, requests, holds);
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
  (run.end / 1000).toFixed(3) + " s", run.operations.length + " operations",
  ...info.world === "sim" ? [run.messages.length + " messages"] : [],
].join(" · "));
if (info.replay) {
  byId("replay").textContent = info.replay;
  byId("replay-section").hidden = false;
  byId("copy").addEventListener("click", () => copyText(byId("copy"), info.replay));
}

// ---- the diagram and the state of the nodes ----

const moment = new MomentTable(byId("moment"), run, (entry) => diagram.select(entry), byId("logs"));

function showEvent(item) {
  const list = byId("event"), event = item?.event;
  const records = event === undefined ? [] : run.records.filter((record) => record.event === event);
  list.replaceChildren();
  byId("event-title").textContent = event === undefined ? "Event" : "Event " + event;
  if (item && !records.includes(item)) addItem(list, "li", recordText(item)).className = "chosen";
  for (const record of records)
    if (record.kind !== "run") addItem(list, "li", recordText(record)).className = record === item ? "chosen" : "";
  if (!item) addItem(list, "li", "Choose a message, an operation or a fault in the diagram.");
  byId("until").textContent = event && info.replay?.startsWith("kvserver --script ") // no other mode has --until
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

function addStep(list, { record, at = record.at, who, number, text, tone = "" }) {
  const button = h("button", { type: "button", className: tone, onclick: () => diagram.select(record, at) },
    h("time", {}, timeText(at, 3)),
    who === undefined ? h("span", {}, text) : h("span", { className: "request" },
      h("span", { className: "who" }, who), h("span", {}, text), h("small", {}, number && "request " + number)));
  list.append(h("li", {}, button));
}

// ---- the failure ----

function showViolation() {
  const { from, to } = story, margin = Math.max(to - from, CONTEXT_MS / 8) * 0.1;
  diagram.show(from - margin, to + margin);
  diagram.select(violation.at <= to ? violation : story.steps.at(-1).record);
}

// Shows the message, and the lines of the scenario. The rest of a long message is further down on the page.
function showHeadline() {
  const text = violationText(violation), { rule, file, line, source, callers = [] } = violation;
  const [first, ...rest] = text.replace(/:\n(?=\()/g, ": ").split("\n"); // luassert puts each value on a new line
  const position = /^[^:]*:\d+: /.exec(first)?.[0];
  const isAssertion = position?.endsWith(`${file?.split("/").at(-1)}:${line}: `);
  const title = isAssertion ? `${file.split("/").at(-1)}:${line}: ${first.slice(position.length)}` : first;
  if (violation.client) rest.length = 0; // these lines are the last output of the program, which has its own place
  const details = rule ? [first.replace(/:$/, "")] : rest.slice(0, MESSAGE_LINES);
  byId("headline").textContent = rule ? "Broken rule: " + rule : violation.client ? shortIds(title) : title;
  byId("findings").append(...story.findings.map((finding) => h("p", {}, finding)));
  byId("guarantee").textContent = violation.guarantee ?? "";
  byId("why").textContent = details.join("\n");
  if (rule && first.endsWith(":")) byId("why").append(":\n" + (rest[0] ?? "").trim());
  byId("message").textContent = text;
  byId("message-section").hidden = rest.length <= (rule ? 0 : MESSAGE_LINES);
  for (const [i, place] of (file ? [{ file, line, source }, ...callers.slice(0, 2)] : []).entries()) {
    byId("source").append(h("p", { className: "hint" }, `${i > 0 ? "called from " : ""}${place.file}:${place.line}`));
    if (place.source) byId("source").append(h("pre", { className: "code" }, place.source));
  }
  for (const [name, fact] of [["Who", violation.node], ["When", timeText(violation.at)], ["Event", violation.event]])
    if (fact !== undefined) byId("where").append(h("div", {}, h("dt", {}, name), h("dd", {}, String(fact))));
}

function outputOf(client) {
  return run.outputs.filter((output) => output.client === client);
}

if (violation) {
  byId("violation").hidden = byId("to-violation").hidden = false;
  showHeadline();
  const last = outputOf(violation.client).filter(({ text }, i, all) => text !== all[i + 1]?.text).slice(-OUTPUT_LINES);
  const [title, lines] = byId("last-output").children;
  byId("last-output").hidden = last.length === 0;
  title.textContent = "Last output of " + violation.client;
  lines.textContent = last.map((output) => valueText(output.text, OUTPUT_LINE_LENGTH)).join("\n");
  const isCauseUnknown = hasManySuspects(run) || info.has_random_faults && violation.rule === undefined;
  byId("unknown-cause").hidden = !isCauseUnknown;
  byId("story").hidden = story.steps.length === 0 && !isCauseUnknown;
  for (const step of story.steps) addStep(byId("steps"), step);
  byId("to-violation").addEventListener("click", showViolation);
}

// Programs and their processes have their own lanes. So have clients with faults or with a part in the story.
const owners = [violation?.client, ...story.operations.map(senderOf).reverse(),
  ...run.requestFaults.map(({ client }) => client)].filter(Boolean);
const laned = new Set([...new Set(owners)].slice(0, STORY_LANES_MAX));
for (const lane of [...lanes.keys(), ...run.requestFaults.map(({ client }) => client)])
  if (laned.size < LANES_MAX) laned.add(lane);
if (lanes.size > 0 && violation?.node === undefined) // the story is about programs, not about the messages of Raft
  for (const { name } of MESSAGE_GROUPS) if (name !== "votes") diagram.hidden.add(name);
diagram.hidden.add("repeats");
diagram.emphasize([...new Set([...lanes.keys(), ...[...laned].sort()])].filter((lane) => laned.has(lane)),
  story.operations, holds);

function showAddress() {
  const at = Number(/at=([\d.]+)/.exec(location.hash)?.[1] ?? NaN);
  if (Number.isNaN(at)) return false;
  diagram.show(at - CONTEXT_MS, at + CONTEXT_MS);
  diagram.moment = at;
  return true;
}

byId("logs").hidden = info.world !== "sim"; // the recording of real nodes does not contain their logs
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
  const words = shortIds(byId("words").value.trim().toLowerCase());
  if (words === "") return;
  const found = run.records.filter((record) =>
    record.kind !== "run" && shortIds(recordText(record).toLowerCase()).includes(words));
  const next = found.indexOf(diagram.selection) + 1 || found.findIndex((record) => record.at > diagram.moment);
  const chosen = Math.max(0, next) % found.length; // after the last one, begins again
  byId("matches").textContent = found.length === 0 ? "not found" : chosen + 1 + " of " + found.length;
  if (found.length > 0) diagram.select(found[chosen]);
});

function addFilter(parent, text, className, onchange, isOn = true) {
  const label = addItem(parent, "label");
  const box = addItem(label, "input");
  box.type = "checkbox";
  box.checked = isOn;
  addItem(label, "i").className = className;
  label.append(text);
  box.addEventListener("change", () => {
    onchange(box.checked);
    diagram.draw();
  });
}

// ---- the locks ----

// Of very many holds, the table has those whose holders went on, and the last ones.
const notable = holds.filter((hold) => hold.unawareUntil > hold.until).slice(-LOCK_LINES_MAX / 2);
const listed = new Set([...notable, ...holds.slice(notable.length - LOCK_LINES_MAX)]);
byId("locks-section").hidden = holds.length === 0;
byId("locks-rest").textContent = listed.size < holds.length ? `These are ${listed.size} of ${holds.length}.` : "";
for (const hold of holds.filter((hold) => listed.has(hold))) {
  const cells = [keyText(hold.key), hold.holder, timeText(hold.at, 3), timeText(hold.until, 3), endingText(hold)];
  byId("locks").append(h("tr", {}, cells.map((cell) => h("td", {}, cell)),
    h("td", { className: "unaware" }, unawareText(hold))));
}

// ---- the output of the scenario ----

byId("output-section").hidden = run.marks.length === 0;
for (const mark of run.marks) addStep(byId("output"), { record: mark, text: mark.text });
if (violation) byId("output").scrollTop = byId("output").scrollHeight;

for (const client of new Set(run.outputs.map((output) => output.client))) {
  const lines = outputOf(client).map(({ at, stream, text }) => `${timeText(at, 3)}  ${stream}  ${text}`);
  byId("programs").append(h("section", {}, h("h2", {}, "Output of " + client),
    h("pre", { className: "code" }, lines.join("\n"))));
}

// ---- filters ----

const filters = byId("filters");
const types = addItem(filters, "fieldset"), nodes = addItem(filters, "fieldset"), keys = addItem(filters, "fieldset");
addItem(types, "legend", "Messages");
for (const { name, title } of MESSAGE_GROUPS) {
  addFilter(types, title, "sample " + name, (isOn) => isOn ? diagram.hidden.delete(name) : diagram.hidden.add(name),
    !diagram.hidden.has(name));
}
const heartbeats = requests.filter(({ isHeartbeat }) => isHeartbeat).length;
if (heartbeats > 0) {
  addFilter(byId("repeats"), `Show ${plural(heartbeats, "heartbeat")}`, "", (isOn) => {
    if (isOn) diagram.hidden.delete("repeats");
    else diagram.hidden.add("repeats");
    diagram.update();
  }, false);
}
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
for (const key of [...new Set(run.operations.map((operation) => operation.fields.key).filter(Boolean))].sort())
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
