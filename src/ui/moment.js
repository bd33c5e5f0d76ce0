// A table with the state of every node at one moment, and the end of every log.

import { logLast, termAt } from "./run.js";

const CELL_WIDTH = 38, NAME_WIDTH = 56, TERM_COLOURS = 6;

const ROWS = [
  ["Role", (node) => node.state === "up" ? node.role : node.state === "failed" ? "ended by an error" : node.state],
  ["Term", (node) => node.term],
  ["Voted for", (node) => node.vote ?? "–"],
  ["Leader it knows", (node) => node.leader ?? "–"],
  ["Log ends at", (node) => node.last ?? logLast(node.log)],
  ["On disk up to", (node) => node.last === undefined ? node.durable : "–"],
  ["Committed", (node) => node.commit],
  ["Applied", (node) => node.applied],
  ["Snapshot", (node) => node.snapshot || "–"],
  ["Members", (node) => Object.entries(node.members)
    .map(([id, role]) => role === "voter" ? id : id + " (" + role + ")").join(", ") || "–"],
  ["Receives nothing from", (node) => node.cut || "–"],
];
const OPTIONAL_ROWS = ["On disk up to", "Members", "Receives nothing from"]; // left out if no node has a value

function add(parent, name, text, className) {
  const made = document.createElement(name);
  if (text !== undefined) made.textContent = text;
  if (className) made.className = className;
  parent.append(made);
  return made;
}

export class MomentTable {
  // onentry(record) is called when the user chooses a log entry. The logs are shown in `logsParent`.
  constructor(parent, run, onentry, logsParent) {
    this.run = run;
    this.onentry = onentry;
    const scroll = add(parent, "div", undefined, "scroll");
    scroll.tabIndex = 0;
    scroll.setAttribute("role", "region");
    scroll.setAttribute("aria-label", "State of the nodes");
    this.facts = add(scroll, "table", undefined, "moment-facts");
    add(logsParent, "h3", "The end of each log");
    this.logs = add(logsParent, "div", undefined, "moment-logs");
    this.logs.addEventListener("keydown", (event) => this.#key(event));
    addEventListener("resize", () => this.showLogsAgain?.()); // the number of cells depends on the width
    add(logsParent, "p", "A cell shows the term of an entry. Solid: committed. Framed: on disk. Dashed: in memory.",
      "hint");
  }

  // Shows the state of the nodes at the time `at`. If `index` is given, the logs are scrolled to that entry.
  show(at, index = 0) {
    const { run } = this;
    const nodes = run.nodes.map((id) => {
      const node = run.node(id, at);
      const cuts = run.cuts(at);
      node.id = id;
      node.cut = run.nodes.filter((peer) => cuts.has(peer + ">" + id)).join(", ");
      return node;
    });
    this.facts.replaceChildren();
    const head = add(add(this.facts, "thead"), "tr");
    add(head, "td");
    for (const node of nodes) add(head, "th", node.id).scope = "col";
    const body = add(this.facts, "tbody");
    for (const [name, textOf] of ROWS) {
      const texts = nodes.map(textOf);
      if (OPTIONAL_ROWS.includes(name) && texts.every((text) => text === "–")) continue;
      const row = add(body, "tr");
      add(row, "th", name).scope = "row";
      texts.forEach((text, i) => {
        const cell = add(row, "td", text);
        if (name === "Role") cell.dataset.state = nodes[i].state === "up" ? nodes[i].role : nodes[i].state;
      });
    }
    this.showLogsAgain = () => this.#showLogs(nodes, index);
    this.#showLogs(nodes, index);
  }

  #showLogs(nodes, index) {
    const count = Math.max(5, Math.floor((this.logs.clientWidth - NAME_WIDTH) / CELL_WIDTH));
    let last = Math.max(count, ...nodes.map((node) => logLast(node.log)));
    if (index > 0 && index < last - count + 3) last = index + (count >> 1);
    const first = Math.max(1, last - count + 1);
    this.logs.replaceChildren();
    this.logs.style.gridTemplateColumns = NAME_WIDTH + "px repeat(" + count + ", " + (CELL_WIDTH - 3) + "px)";
    add(this.logs, "span", "index", "hint");
    for (let i = first; i < first + count; i++)
      add(this.logs, "span", i, i === index ? "moment-index named" : "moment-index");
    for (const node of nodes) {
      add(this.logs, "b", node.id);
      for (let i = first; i < first + count; i++) this.#addCell(node, i, i === index);
    }
    const cell = this.logs.querySelector("button:last-of-type");
    if (cell) cell.tabIndex = 0;
  }

  #addCell(node, index, isNamed) {
    const term = termAt(node.log, index);
    if (term === 0) {
      add(this.logs, "span", "", isNamed ? "moment-none named" : "moment-none");
      return;
    }
    const entry = this.run.entry(index, term);
    const where = index <= node.commit ? "committed" : index <= node.durable ? "on disk" : "only in memory";
    const cell = add(this.logs, "button", term, "moment-cell");
    cell.type = "button";
    cell.tabIndex = -1;
    cell.dataset.where = index <= node.commit ? "committed" : index <= node.durable ? "durable" : "memory";
    cell.dataset.term = term % TERM_COLOURS;
    if (isNamed) cell.classList.add("named");
    cell.title = node.id + ", index " + index + ", term " + term + (index < node.first ? ", in the snapshot" : "") +
      ", " + where + (entry ? ": " + entry.text : "");
    cell.setAttribute("aria-label", cell.title);
    cell.addEventListener("click", () => { if (entry) this.onentry?.(entry); });
  }

  #key(event) {
    const cells = [...this.logs.querySelectorAll("button")], at = cells.indexOf(document.activeElement);
    const next = cells[at + ({ ArrowLeft: -1, ArrowRight: 1 }[event.key] ?? 0)];
    if (at < 0 || !next || next === cells[at]) return;
    event.preventDefault();
    cells[at].tabIndex = -1;
    next.tabIndex = 0;
    next.focus();
  }
}
