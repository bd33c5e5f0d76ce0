// The laboratory: a page that controls a simulated cluster. The program (lua/kvserver/lab/scenario/lab.lua) executes each
// command, and sends the new records of the run.

import { Run } from "./run.js";
import { Diagram } from "./diagram.js";
import { MomentTable } from "./moment.js";
import { recordText, timeText } from "./describe.js";

const TICK_MS = 80; // time between two commands while the cluster runs
const SPAN_MS = 30; // the time in view at the beginning
const SLOW_MS = 300; // after this time, the page says that a command still runs
const OPERATIONS_SHOWN = 6;
const byId = (id) => document.getElementById(id);

function add(parent, name, text, className) {
  const made = document.createElement(name);
  if (text !== undefined) made.textContent = text;
  if (className) made.className = className;
  parent.append(made);
  return made;
}

// ---- commands ----

const run = new Run();
let state = { revision: -1, nodes: [], marks: [], actions: [] };
let last = Promise.resolve(); // the commands run one after the other
let unfinishedCount = 0;
let running = null; // identifies the loop that runs the cluster; null: paused

// The page is busy while the cluster is paused and a command can still change what the page shows.
function showBusy() {
  document.body.setAttribute("aria-busy", String(unfinishedCount > 0 && running === null));
}

function send(command) {
  unfinishedCount++;
  showBusy();
  const slow = setTimeout(() => { byId("position").textContent = "simulating …"; }, SLOW_MS);
  last = last.then(() => execute(command)).catch((error) => {
    pause();
    showMessage("The laboratory does not answer: " + error.message);
  }).finally(() => {
    clearTimeout(slow);
    unfinishedCount--;
    showBusy();
  });
  return last;
}

async function execute(command) {
  const response = await fetch("do", {
    method: "POST",
    headers: { "Content-Type": "application/json" },
    body: JSON.stringify({ ...command, revision: state.revision }),
  });
  const text = await response.text();
  if (!response.ok) throw new Error(text);
  const end = text.indexOf("\n"), before = state;
  state = JSON.parse(text.slice(0, end));
  const lines = text.slice(end + 1).trimEnd();
  if (state.truncated === 0) run.clear();
  else if (state.truncated !== undefined) run.truncate(state.truncated);
  if (lines !== "") run.append(JSON.parse("[" + lines.replaceAll("\n", ",") + "]"));
  show(before);
}

// Sends a command that opens a run. A run is empty before its first event, so the page shows its first election.
async function openRun(command) {
  pause();
  unfinishedCount++; // keeps the page busy between the two commands
  await send(command);
  unfinishedCount--;
  if (state.message) showBusy();
  else await send({ do: "preview" });
}

// ---- the run ----

let span = SPAN_MS, isFollowing = false;
const moment = new MomentTable(byId("moment"), run, (entry) => diagram.select(entry), byId("logs"));
const diagram = new Diagram(byId("diagram"), run, {
  onselect(item) {
    if (item) byId("selected").textContent = timeText(diagram.moment) + ": " + recordText(item);
  },
  onmoment(at) {
    byId("moment-title").textContent = "Every node at " + timeText(at);
    if (run.nodes.length > 0) moment.show(at);
  },
  onview(from, to) { if (!isFollowing) span = to - from; },
  onnode: (id, event) => showNodeMenu(id, event.target.closest("button")),
  onlink: (from, to) => showLinkMenu(from, to),
});

// Shows the newest events.
function follow() {
  isFollowing = true;
  diagram.update();
  diagram.show(run.end - span * 0.9, run.end + span * 0.1); // leaves space for the labels of the newest messages
  diagram.selection = null;
  diagram.moment = run.end;
  isFollowing = false;
}

function pause() {
  running = null;
  showBusy();
  byId("run").textContent = "▶ Run";
}

async function start() {
  const loop = running = {};
  byId("run").textContent = "⏸ Pause";
  while (running === loop) {
    const said = state.marks.length, began = performance.now();
    await send({ do: "run", ms: Number(byId("speed").value) * TICK_MS });
    if (running !== loop) return;
    if (state.message || state.verdict || state.marks.length > said) return pause(); // there is something to read
    await new Promise((resume) => setTimeout(resume, Math.max(0, TICK_MS - (performance.now() - began))));
  }
}

byId("run").addEventListener("click", () => running ? pause() : start());

function onClick(id, command) {
  byId(id).addEventListener("click", () => {
    pause();
    send(command);
  });
}
onClick("step", { do: "step" });
onClick("back", { do: "back" });
onClick("undo", { do: "undo" });
for (const button of document.querySelectorAll("[data-jump]")) {
  button.addEventListener("click", () => {
    pause();
    send({ do: "jump", kind: button.dataset.jump });
  });
}
const restart = () => openRun({ do: "restart", seed: Number(byId("seed").value) });
byId("restart").addEventListener("click", restart);
byId("seed").addEventListener("change", restart);
byId("closer").addEventListener("click", () => diagram.zoom(0.5));
byId("wider").addEventListener("click", () => diagram.zoom(2));
byId("all").addEventListener("click", () => diagram.showAll());

// ---- the menu of a node, and of a link ----

// The run pauses while a menu is open.
let continues = false;
byId("menu").addEventListener("toggle", (event) => {
  if (event.newState === "open" || !continues) return;
  continues = false;
  start();
});

function openMenu(title, anchor) {
  const menu = byId("menu");
  continues ||= running !== null;
  pause();
  byId("menu-title").textContent = title;
  byId("menu-items").replaceChildren();
  menu.showPopover();
  const box = anchor.getBoundingClientRect();
  menu.style.left = Math.max(8, Math.min(box.right + 8, innerWidth - menu.offsetWidth - 8)) + "px";
  return () => { // call this when the menu has its items
    menu.style.top = Math.max(8, Math.min(box.top, innerHeight - menu.offsetHeight - 8)) + "px";
    menu.querySelector("button, input")?.focus();
  };
}

function addAction(parent, text, action, className) {
  const button = add(parent, "button", text, className);
  button.type = "button";
  button.addEventListener("click", () => {
    byId("menu").hidePopover();
    act(typeof action === "function" ? action() : action);
  });
}

function act(action) {
  return send({ do: "act", ...action });
}

function showNodeMenu(node, anchor) {
  const now = run.node(node, run.end), isMember = Object.keys(now.members).length === 0 || node in now.members;
  const place = openMenu(node, anchor), items = byId("menu-items");
  const offer = (text, name, className) => addAction(items, text, { act: name, node }, className);
  if (now.state === "up") {
    if (now.role !== "leader") offer("Start an election", "campaign");
    offer("Cut off from all others", "isolate");
    offer("Pause", "pause");
    offer("Restart", "restart");
  }
  if (now.state === "paused") offer("Continue", "resume");
  if (now.state === "down") {
    offer("Start", "start");
    offer("Delete its data", "wipe", "danger");
  } else {
    offer("Kill", "kill", "danger");
    offer("Cut its power", "power_cut", "danger");
  }
  if (now.state === "up" && isMember) offer("Remove from the cluster", "leave");
  if (run.nodes.some((id) => run.node(id, run.end).role === "leader" && !(node in run.node(id, run.end).members)))
    offer("Add to the cluster", "join");
  if (run.cuts(run.end).size > 0) addAction(items, "Repair all links", { act: "heal" });
  const links = add(items, "fieldset", undefined, "lab-links");
  add(links, "legend", "Messages to");
  for (const other of run.nodes) {
    if (other === node) continue;
    const button = add(links, "button", other + " …");
    button.type = "button";
    button.addEventListener("click", () => showLinkMenu(node, other, anchor));
  }
  place();
}

function showLinkMenu(from, to, anchor = diagram.buttons.get(to)) {
  const place = openMenu("From " + from + " to " + to, anchor), items = byId("menu-items");
  const cuts = run.cuts(run.end);
  if (!cuts.has(from + ">" + to)) addAction(items, "Cut this direction", { act: "cut", from, to });
  if (!cuts.has(from + ">" + to) || !cuts.has(to + ">" + from))
    addAction(items, "Cut both directions", { act: "cut_both", from, to });
  if (cuts.size > 0) addAction(items, "Repair all links", { act: "heal" });
  const label = add(items, "label");
  add(label, "span", "The next message of type");
  const type = add(label, "select");
  for (const [value, text] of [["", "any"], ["append", "entries or heartbeat"], ["append_reply", "acknowledgement"],
    ["vote", "request for a vote"], ["vote_reply", "vote"]])
    add(type, "option", text).value = value;
  addAction(items, "Lose it", () => ({ act: "drop", from, to, type: type.value }));
  addAction(items, "Delay it by 100 ms", () => ({ act: "delay", from, to, type: type.value, ms: 100 }));
  if (run.node(from, run.end).role === "leader")
    addAction(items, "Transfer the leadership", { act: "transfer", from, to });
  place();
}

// ---- the client ----

function showFields() {
  for (const field of document.querySelectorAll("#client [data-for]"))
    field.hidden = !field.dataset.for.split(" ").includes(byId("act").value);
}
byId("act").addEventListener("change", showFields);
showFields();

byId("client").addEventListener("submit", (event) => {
  event.preventDefault();
  act({
    act: byId("act").value, node: byId("through").value, key: byId("key").value, value: byId("value").value,
    expected: byId("expected").value, count: Number(byId("count").value), stale: byId("stale").checked,
  });
});

function showOperations() {
  const list = byId("operations");
  const texts = run.operations.slice(-OPERATIONS_SHOWN).map((operation) => recordText(operation));
  if (list.dataset.texts === texts.join("\n")) return;
  list.dataset.texts = texts.join("\n");
  list.replaceChildren();
  for (const text of texts) add(list, "li", text);
}

// ---- messages from the program ----

function showMessage(text) {
  byId("message").hidden = !text;
  byId("message").textContent = text ?? "";
}

function showGuide(before) {
  if (before.name !== state.name || before.revision < 0) {
    document.title = state.name + " · kvserver laboratory";
    byId("name").textContent = state.name;
    byId("text").replaceChildren();
    for (const paragraph of (state.text ?? "").split("\n\n")) add(byId("text"), "p", paragraph.replaceAll("\n", " "));
    showLessons();
    span = innerWidth < 600 ? SPAN_MS / 2 : SPAN_MS;
  }
  // A box shows the newest explanation, or the task if there is no explanation yet. Earlier texts are listed above it.
  const told = state.marks.map((mark) => mark.text);
  if (state.task) told.unshift(state.task.replaceAll("\n", " "));
  const now = told.pop(), list = byId("marks");
  byId("task-box").hidden = now === undefined;
  byId("task-title").textContent = state.marks.length === 0 ? "Your task" : state.verdict ? "What has happened" : "Now";
  if (byId("task").textContent !== now) byId("task").textContent = now ?? "";
  list.replaceChildren();
  for (const text of told) add(list, "li", text);
  const { verdict, why, lesson, task } = state, isSolved = verdict === "pass" && Boolean(task);
  byId("verdict").hidden = !verdict;
  byId("verdict").className = "notice " + (verdict === "pass" ? "good" : "bad");
  byId("verdict").textContent = isSolved ? "Solved. You can go back and look at each event, or save the run."
    : verdict === "pass" ? "The scenario has passed." : "The scenario has ended: " + (why ?? verdict);
  byId("next-lesson").hidden = !isSolved || !lesson || nextLesson() === undefined;
}

function showHand() {
  const list = byId("hand");
  list.replaceChildren();
  state.actions.forEach(({ event, at, text }) => {
    const item = add(list, "li"), button = add(item, "button", (at / 1000).toFixed(3) + " s", "plain");
    button.type = "button";
    button.title = "Go to this moment, event " + event;
    button.addEventListener("click", () => {
      pause();
      send({ do: "go", event });
    });
    add(item, "code", text);
    if (event > state.event) item.className = "muted";
  });
  byId("hand-none").hidden = state.actions.length > 0;
  byId("undo").hidden = state.actions.length === 0;
}

function show(before) {
  showMessage(state.message);
  if (state.nodes.join() !== before.nodes.join()) {
    byId("through").replaceChildren();
    for (const id of state.nodes) add(byId("through"), "option", id);
  }
  byId("position").textContent = "event " + state.event + " · " + (state.at / 1000).toFixed(3) + " s";
  byId("back").disabled = state.event === 0;
  if (document.activeElement !== byId("seed")) byId("seed").value = state.seed;
  showGuide(before);
  showHand();
  follow();
  showOperations();
}

// ---- lessons ----

const LESSONS = [
  ["cluster", "No task, three nodes"], ["election", "1 · An election"], ["replication", "2 · A write"],
  ["partition", "3 · A divided network"], ["repair", "4 · Repairing a log"],
  ["commit", "5 · An entry of an earlier term"],
  ["stale_read", "6 · A stale read"], ["snapshots", "7 · Snapshots"], ["members", "8 · Changing the members"],
];

function nextLesson() {
  return LESSONS[LESSONS.findIndex(([name]) => name === state.lesson) + 1]?.[0];
}

function openLesson(name) {
  return openRun({ do: "lesson", name });
}

// Fills the drop-down list: first the scenarios of the scenario file, if there is such a file, then the lessons.
function showLessons() {
  const list = byId("lesson"), scenarios = state.scenarios ?? [];
  list.replaceChildren();
  const group = scenarios.length > 0 ? add(list, "optgroup") : null;
  if (group) group.label = state.file;
  scenarios.forEach((title, i) => { add(group, "option", title).value = String(i + 1); });
  for (const [name, title] of LESSONS) add(list, "option", title).value = name;
  list.value = state.lesson ?? String(scenarios.indexOf(state.name) + 1);
}

byId("lesson").addEventListener("change", () => {
  const { value } = byId("lesson");
  return Number(value) ? openRun({ do: "scenario", number: Number(value) }) : openLesson(value);
});
byId("next-lesson").addEventListener("click", () => openLesson(nextLesson()));

await send({ do: "preview" });
document.body.dataset.ready = "true";
