// The space-time diagram: one lane per node and one for the clients; time runs to the right. Messages are lines from
// the sender to the receiver.
//
// Everything that can be numerous is drawn on a canvas, and only if it is visible. The labels of the lanes are buttons.
// An invisible text describes the selected event for screen readers.
//
// This file has the state of the diagram and its controls. The files diagram_*.js draw it.

import { firstAfter } from "./run.js";
import { setText } from "./dom.js";
import { watchPointer } from "./pointer.js";
import { recordText, timeText } from "./describe.js";
import { keyText } from "./requests.js";
import {
  drawAxis, drawFaults, drawLane, drawMarks, drawOverview, drawSelection, drawViolation,
} from "./diagram_lanes.js";
import { drawHolds } from "./diagram_locks.js";
import { MESSAGE_GROUPS, drawMessages, groupOf, placeMessages } from "./diagram_messages.js";
import { drawOperations, drawOwnLanes, laneOfRecord, placeOperations } from "./diagram_operations.js";
import { AXIS_HEIGHT, NEAR, OVERVIEW_HEIGHT, ROW_HEIGHT, drawText } from "./diagram_view.js";

const LANE_HEIGHT = 78;
const LOW_LANE_HEIGHT = 58, LOW_WINDOW_HEIGHT = 860; // in a lower window, the lanes are closer together
const SPAN_MIN = 0.05; // the shortest time in view, in milliseconds

const LEGEND = [
  "Time runs to the right. The lane of a node is a thick bar while it leads, striped while it is a candidate, and " +
    "dotted while it is down. A red triangle marks a fault.",
  "An arrow is a message. A dashed line with a cross is a lost message, and a dotted line is a duplicate. A long " +
    "delay shows only the two ends of the arrow.",
  "“7–9” are log entries, “✓9” acknowledges them, and “✗” refuses them. “vote?” is a pre-vote, and “vote! t2” is a " +
    "request for a vote in term 2.",
  "A bar at the top is an operation of a client. Solid: it succeeded. Empty: it was not applied. Dashed: it has no " +
    "response. Red frames mark the operations of “How it happened”.",
  "A purple bar is the time during which a program holds a lock. Red stripes: the lock has ended, but its holder " +
    "does not know.",
];

const COLOURS = [ // the custom properties of style.css and diagram.css that the canvas needs
  "panel", "ink", "muted", "line", "accent", "warn", "bad", "leader", "candidate", "follower", "operation-read",
  "operation-write", "operation-text", "lock", ...MESSAGE_GROUPS.map((group) => "message-" + group.name),
];

function element(name, className, parent) {
  const made = document.createElement(name);
  if (className) made.className = className;
  parent?.append(made);
  return made;
}

export class Diagram {
  // `on` has the callbacks onselect, onmoment, onnode, onlink and onview (src/ui/README.md).
  constructor(parent, run, on = {}) {
    this.run = run;
    this.on = on;
    this.from = 0;
    this.to = 1;
    this.selection = null;
    this.hidden = new Set(); // names of message groups, and "repeats" for the heartbeats of programs
    this.hiddenNodes = new Set();
    this.isMatch = null; // a function record -> boolean; other operations are pale, other messages hidden
    this.marked = new Set(); // ids of operations that explain the violation
    this.ownLanes = []; // the names of the clients that have their own lanes
    this.holds = []; // who held which lock (locks.js)
    this.root = element("div", "diagram", parent);
    this.overview = element("canvas", "diagram-overview", this.root);
    this.overview.setAttribute("aria-hidden", "true");
    this.stage = element("div", "diagram-stage", this.root);
    this.stage.tabIndex = 0;
    this.stage.setAttribute("role", "group");
    this.stage.setAttribute("aria-label", "Space-time diagram. Left and right arrow: previous and next event. " +
      "Plus and minus: zoom. Page up and page down: move.");
    this.canvas = element("canvas", "", this.stage);
    this.canvas.setAttribute("aria-hidden", "true");
    this.narrowBars = element("canvas"); // not on the page; see drawOperations
    this.labels = element("div", "diagram-labels", this.stage);
    this.tip = element("div", "diagram-tip", this.stage);
    this.tip.hidden = true;
    const legend = element("details", "diagram-legend", this.root);
    element("summary", "", legend).textContent = "How to read the diagram";
    for (const text of LEGEND) element("p", "", legend).textContent = text;
    this.spoken = element("div", "only-read-aloud", this.root);
    this.spoken.setAttribute("aria-live", "polite");
    this.buttons = new Map();
    this.#listen();
    new ResizeObserver(() => this.#resize()).observe(this.stage);
    matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => this.#readColours());
    this.#readColours();
    this.update();
  }

  // ---- what the diagram shows ----

  // Call this after each change of the run.
  update() {
    const { run } = this;
    placeMessages(this);
    placeOperations(this);
    this.#makeLabels();
    if (this.at === undefined || this.at > run.end) this.at = run.end;
    this.overviewImage = null;
    this.#resize();
  }

  // Gives some clients their own lanes, marks some operations, and shows who held which lock.
  emphasize(clients, operations, holds = []) {
    this.holds = holds;
    this.ownLanes = clients;
    this.marked = new Set(operations.map((operation) => operation.fields.id));
    this.update();
  }

  #makeLabels() {
    for (const id of this.run.nodes) {
      if (this.buttons.has(id)) continue;
      const button = element("button", "diagram-label", this.labels);
      button.type = "button";
      element("b", "", button).textContent = id;
      element("span", "", button);
      element("span", "", button);
      button.addEventListener("click", (event) => this.on.onnode?.(id, event));
      this.buttons.set(id, button);
    }
    for (const [id, button] of this.buttons) {
      if (this.run.histories.has(id)) continue;
      button.remove();
      this.buttons.delete(id);
    }
    for (const label of this.labels.querySelectorAll(".diagram-clients")) label.remove();
    const addLabel = (text, row, className) => {
      const label = element("div", className, this.labels);
      label.textContent = label.title = text;
      label.style.top = this.rowY(row) - 2 + "px";
    };
    for (const [client, row] of this.firstRows) addLabel(client, row + 1, "diagram-clients own");
    for (const { key, row, holders } of this.lockLanes) {
      addLabel(`Lock “${keyText(key)}”`, row, "diagram-clients lock");
      holders.forEach((holder, i) => addLabel(holder, row + 1 + i, "diagram-clients holder"));
    }
    if (this.rows > this.sharedRow)
      addLabel(this.sharedRow > 0 ? "others" : "clients", this.sharedRow, "diagram-clients");
  }

  // Shows the time from `from` to `to`, in milliseconds.
  show(from, to) {
    const { begin, end } = this.run;
    const margin = Math.max(1, (end - begin) * 0.02);
    const span = Math.min(Math.max(to - from, SPAN_MIN), end - begin + 2 * margin);
    this.from = Math.max(begin - margin, Math.min(from, end + margin - span));
    this.to = this.from + span;
    this.draw();
    this.on.onview?.(this.from, this.to);
  }

  showAll() {
    this.show(-Infinity, Infinity);
  }

  // Zooms around a point in time, which keeps its position on the screen.
  zoom(factor, around = this.at >= this.from && this.at <= this.to ? this.at : (this.from + this.to) / 2) {
    const span = Math.max(SPAN_MIN, (this.to - this.from) * factor);
    const from = around - span * (around - this.from) / (this.to - this.from);
    this.show(from, from + span);
  }

  get moment() {
    return this.at;
  }

  set moment(at) {
    this.at = Math.max(this.run.begin, Math.min(at, this.run.end));
    this.draw();
    this.on.onmoment?.(this.at);
  }

  // Selects a record or an operation, and goes to its moment. Moves the view if the moment is not visible.
  select(item, at = item?.at) {
    this.selection = item;
    if (item) {
      this.spoken.textContent = timeText(at) + ": " + recordText(item);
      const span = this.to - this.from;
      if (at < this.from + span * 0.05 || at > this.to - span * 0.05) this.show(at - span / 2, at + span / 2);
      this.moment = at;
    }
    this.draw();
    this.on.onselect?.(item);
  }

  isVisible(record) {
    const message = record.kind === "send" ? record : record.message;
    if (message !== undefined) {
      if (this.hidden.has(MESSAGE_GROUPS[groupOf(message)].name)) return false;
      if (this.hiddenNodes.has(message.from) || this.hiddenNodes.has(message.to)) return false;
    }
    if (record.item?.isHeartbeat && this.hidden.has("repeats")) return false;
    if (record.node !== undefined && this.hiddenNodes.has(record.node)) return false;
    return this.isMatch === null || this.isMatch(record);
  }

  // Selects the next (1) or the previous (-1) event that is not filtered out.
  step(direction) {
    const { records } = this.run;
    let i = this.selection ? records.indexOf(this.selection) : -1;
    if (i < 0) i = direction > 0 ? firstAfter(records, this.at) - 1 : firstAfter(records, this.at);
    const { event, at } = records[i] ?? {};
    for (i += direction; i >= 0 && i < records.length; i += direction) {
      const record = records[i];
      const isSame = record.event === undefined ? record.at === at : record.event === event;
      if (!isSame && record.kind !== "run" && this.isVisible(record)) return this.select(record);
    }
  }

  // ---- places ----

  #resize() {
    const width = this.stage.clientWidth;
    if (width === 0) return;
    this.ratio = window.devicePixelRatio || 1;
    this.gutter = width < 600 ? 72 : 104;
    this.top = AXIS_HEIGHT + (this.rows > 0 ? this.rows * ROW_HEIGHT + 16 : 8);
    this.width = width;
    const isLow = innerHeight < LOW_WINDOW_HEIGHT || this.run.programs.length > 0;
    this.laneHeight = isLow ? LOW_LANE_HEIGHT : LANE_HEIGHT;
    this.height = this.top + this.run.nodes.length * this.laneHeight + 8;
    this.stage.style.height = this.height + "px";
    for (const [canvas, height] of [[this.canvas, this.height], [this.overview, OVERVIEW_HEIGHT]]) {
      canvas.width = width * this.ratio;
      canvas.height = height * this.ratio;
      canvas.style.height = height + "px";
    }
    this.narrowBars.width = width;
    this.narrowBars.height = Math.max(1, this.rows);
    let lane = 0;
    for (const button of this.buttons.values()) button.style.top = this.laneY(lane++) - 28 + "px";
    this.overviewImage = null;
    this.draw();
  }

  laneY(lane) {
    return this.top + this.laneHeight * (lane + 0.5);
  }

  x(at) {
    return this.gutter + (at - this.from) * (this.width - this.gutter) / (this.to - this.from);
  }

  timeAt(x) {
    return this.from + (x - this.gutter) * (this.to - this.from) / (this.width - this.gutter);
  }

  rowY(row) {
    return AXIS_HEIGHT + 8 + row * ROW_HEIGHT;
  }

  // ---- drawing ----

  #readColours() {
    const style = getComputedStyle(this.root);
    this.colours = Object.fromEntries(COLOURS.map((name) => [name, style.getPropertyValue("--" + name)]));
    this.font = style.fontFamily || "sans-serif";
    this.overviewImage = null;
    this.draw();
  }

  draw() {
    if (this.frame) return;
    this.frame = requestAnimationFrame(() => {
      this.frame = 0;
      if (this.width) this.drawNow();
    });
  }

  drawNow() {
    const context = this.canvas.getContext("2d");
    context.setTransform(this.ratio, 0, 0, this.ratio, 0, 0);
    context.clearRect(0, 0, this.width, this.height);
    context.font = "11px " + this.font;
    context.textBaseline = "middle";
    context.lineCap = "butt";
    drawAxis(this, context);
    context.save();
    context.beginPath();
    context.rect(this.gutter, 0, this.width - this.gutter, this.height);
    context.clip();
    const texts = []; // [text, x, y, colour], drawn above the messages
    this.run.nodes.forEach((id, lane) => drawLane(this, context, id, lane, texts));
    drawMessages(this, context);
    for (const [text, x, y, colour] of texts) drawText(this, context, text, x, y, colour);
    drawOperations(this, context);
    drawOwnLanes(this, context);
    drawHolds(this, context);
    drawFaults(this, context);
    drawMarks(this, context);
    drawSelection(this, context);
    drawViolation(this, context);
    context.restore();
    drawOverview(this);
    this.#writeLabels();
  }

  // The labels show the state of the nodes at the chosen moment. If this moment is not visible, they show the state at
  // the end of the visible time range.
  #writeLabels() {
    const at = this.at >= this.from && this.at <= this.to ? this.at : Math.min(this.to, this.run.end);
    if (this.labelsAt === at && this.labelsCount === this.run.records.length) return;
    this.labelsAt = at;
    this.labelsCount = this.run.records.length;
    for (const [id, button] of this.buttons) {
      const { state, role, term } = this.run.node(id, at);
      const isUp = state === "up", [, first, second] = button.children;
      setText(first, isUp ? role : state === "unknown" ? "" : state);
      setText(second, isUp ? "term " + term : "");
      button.dataset.state = isUp ? role : state;
    }
  }

  // ---- the pointer and the keyboard ----

  // Returns the record or operation at a position, and its time; or null.
  #find(x, y) {
    let best = null, distance = NEAR;
    const take = (item, at, far) => {
      if (far >= distance) return;
      best = { item, at };
      distance = far;
    };
    const { run } = this;
    if (y < AXIS_HEIGHT + 2) {
      for (const mark of run.marks) take(mark, mark.at, Math.abs(this.x(mark.at) - x));
      return best;
    }
    if (y < this.top - 6) {
      for (const record of [...run.requestFaults, ...run.programs]) {
        const isInRow = Math.abs(this.rowY(this.firstRows.get(laneOfRecord(run, record))) + 6 - y) < NEAR;
        if (isInRow) take(record, record.at, Math.abs(this.x(record.at) - x));
      }
      for (const operation of run.operations) {
        if (operation.at > this.to) break;
        if (operation.row === undefined) continue;
        const top = this.rowY(operation.row);
        if (y < top - 1 || y > top + ROW_HEIGHT - 2) continue;
        const left = this.x(operation.at), right = Math.max(left + 2, this.x(operation.end));
        take(operation, operation.at, x < left ? left - x : x > right ? x - right : 0);
      }
      return best;
    }
    if (run.violation && Math.abs(this.x(run.violation.at) - x) < 5) take(run.violation, run.violation.at, 0);
    run.nodes.forEach((id, lane) => {
      if (Math.abs(this.laneY(lane) - 14 - y) > 14) return;
      for (const fault of run.faults)
        if (fault.node === id) take(fault, fault.at, Math.abs(this.x(fault.at) - x) / 2);
    });
    for (const i of this.shown ?? []) {
      const message = run.messages[i];
      const x1 = this.x(this.starts[i]), y1 = this.laneY(this.lanes[i] >> 4);
      const x2 = this.x(this.ends[i]), y2 = this.laneY(this.lanes[i] & 15);
      const part = Math.max(0, Math.min(1, ((x - x1) * (x2 - x1) + (y - y1) * (y2 - y1)) /
        ((x2 - x1) ** 2 + (y2 - y1) ** 2)));
      const far = Math.hypot(x1 + part * (x2 - x1) - x, y1 + part * (y2 - y1) - y);
      take(message, part > 0.5 && message.arrived !== undefined ? message.arrived : message.at, far + 0.5);
    }
    return best;
  }

  #listen() {
    const { stage } = this;
    watchPointer(stage, {
      pan: (pixels) => {
        const way = pixels * (this.to - this.from) / (this.width - this.gutter);
        this.show(this.from - way, this.to - way);
      },
      zoom: (factor, x) => this.zoom(factor, this.timeAt(x)),
      point: (x, y) => this.#showTip(x, y),
      leave: () => { this.tip.hidden = true; },
      tap: (x, y) => {
        const found = this.#find(x, y);
        if (found) this.select(found.item, found.at);
        else if (x > this.gutter) {
          this.selection = null;
          this.moment = this.timeAt(x);
          this.on.onselect?.(null);
        }
      },
      connect: (from, to, event) => this.on.onlink?.(this.#nodeOf(from), this.#nodeOf(to), event),
    });
    stage.addEventListener("keydown", (event) => this.#key(event));
    const jump = (event) => {
      if (event.buttons === 0) return;
      const x = event.clientX - this.overview.getBoundingClientRect().left, span = this.to - this.from;
      const { begin, end } = this.run;
      const at = begin + (x - this.gutter) * (end - begin) / (this.width - this.gutter);
      this.show(at - span / 2, at + span / 2);
    };
    this.overview.addEventListener("pointerdown", (event) => {
      this.overview.setPointerCapture(event.pointerId);
      jump(event);
    });
    this.overview.addEventListener("pointermove", jump);
  }

  #nodeOf(label) {
    for (const [id, button] of this.buttons) if (button === label) return id;
    return null;
  }

  #showTip(x, y) {
    const found = x > this.gutter ? this.#find(x, y) : null;
    this.tip.hidden = found === null;
    if (found === null) return;
    this.tip.textContent = timeText(found.at) + "  " + recordText(found.item);
    const width = Math.min(340, this.width - 20);
    this.tip.style.maxWidth = width + "px";
    this.tip.style.left = Math.max(4, Math.min(x + 12, this.width - width - 8)) + "px";
    this.tip.style.top = y + 18 + "px";
  }

  #key(event) {
    if (event.target !== this.stage || event.ctrlKey || event.metaKey || event.altKey) return;
    const span = this.to - this.from;
    const actions = {
      ArrowLeft: () => this.step(-1),
      ArrowRight: () => this.step(1),
      "+": () => this.zoom(0.5),
      "=": () => this.zoom(0.5),
      "-": () => this.zoom(2),
      PageUp: () => this.show(this.from - span * 0.8, this.to - span * 0.8),
      PageDown: () => this.show(this.from + span * 0.8, this.to + span * 0.8),
      0: () => this.showAll(),
      Home: () => this.show(this.run.begin, this.run.begin + span),
      End: () => this.show(this.run.end - span, this.run.end),
    };
    if (!actions[event.key]) return;
    event.preventDefault();
    actions[event.key]();
  }
}
