// The space-time diagram: one lane per node and one for the clients; time runs to the right. Messages are lines from
// the sender to the receiver.
//
// Everything that can be numerous is drawn on a canvas, and only if it is visible. The labels of the lanes are buttons.
// An invisible text describes the selected event for screen readers.

import { firstAfter } from "./run.js";
import { setText } from "./dom.js";
import { watchPointer } from "./pointer.js";
import { isHeartbeat, operationText, recordText, timeText } from "./describe.js";

const AXIS_HEIGHT = 30, LANE_HEIGHT = 78, ROW_HEIGHT = 15, ROWS_MAX = 10, OVERVIEW_HEIGHT = 34;
const LOW_LANE_HEIGHT = 58, LOW_WINDOW_HEIGHT = 860; // in a lower window, the lanes are closer together
const OWN_ROWS_MAX = 2, OTHER_ROWS_MAX = 3; // the rows of a client with its own lane, and those of all others then
const SPAN_MIN = 0.05; // the shortest time in view, in milliseconds
// From this number of visible messages on, their lines have no arrowheads and are at most one pixel wide. Without a
// GPU, wider lines take much longer to draw.
const CROWDED = 700;
const DENSE = 1500; // with more visible messages, only about LINES_MAX of them are drawn, evenly distributed
const LINES_MAX = 3000;
const PATH_LINES = 128; // many short paths are drawn faster than one long path
const LONG = 420, STUB = 26; // of a message that takes more than LONG pixels, only STUB pixels at each end are drawn
const NARROW = 4; // the bar of an operation is always solid if it has at most this many pixels
const TEXT_WIDTH_MIN = 90; // a narrower bar has no space for its text
const PALE = 0.12; // the opacity of operations that do not match the filter
const NEAR = 9; // how close the pointer must be to an item, in pixels

// The groups of messages, for colours and for the filter.
export const MESSAGE_GROUPS = [
  { name: "heartbeats", title: "Heartbeats", types: [] },
  { name: "entries", title: "Log entries", types: ["append", "append_reply"] },
  { name: "votes", title: "Votes", types: ["vote", "vote_reply", "timeout_now"] },
  { name: "reads", title: "Reads", types: ["read", "read_reply"] },
  { name: "snapshots", title: "Snapshots", types: ["install", "install_reply"] },
  { name: "others", title: "Introductions", types: ["hello", "identity"] },
];

const LEGEND = [
  "Time runs to the right. The lane of a node is a thick bar while it leads, striped while it is a candidate, and " +
    "dotted while it is down. A red triangle marks a fault.",
  "An arrow is a message. A dashed line with a cross is a lost message, and a dotted line is a duplicate. A long " +
    "delay shows only the two ends of the arrow.",
  "“7–9” are log entries, “✓9” acknowledges them, and “✗” refuses them. “vote?” is a pre-vote, and “vote! t2” is a " +
    "request for a vote in term 2.",
  "A bar at the top is an operation of a client. Solid: it succeeded. Empty: it was not applied. Dashed: it has no " +
    "response. Red frames mark the operations of “How it happened”.",
];

const groupOfType = new Map();
MESSAGE_GROUPS.forEach((group, i) => group.types.forEach((type) => groupOfType.set(type, i)));

function groupOf(message) {
  return isHeartbeat(message) ? 0 : groupOfType.get(message.type) ?? 5;
}

const COLOURS = [ // the custom properties of style.css and diagram.css that the canvas needs
  "panel", "ink", "muted", "line", "accent", "warn", "bad", "leader", "candidate", "follower", "operation-read",
  "operation-write", "operation-text", ...MESSAGE_GROUPS.map((group) => "message-" + group.name),
];

function element(name, className, parent) {
  const made = document.createElement(name);
  if (className) made.className = className;
  parent?.append(made);
  return made;
}

// Converts a colour of the form "#rrggbb" to the four bytes of a pixel in an ImageData.
function pixelOf(colour, alpha) {
  const rgb = parseInt(colour.trim().slice(1), 16);
  return new Int32Array(Uint8Array.of(rgb >> 16, rgb >> 8, rgb, 255 * alpha).buffer)[0];
}

// Returns a round step for the axis, so that there are at most `count` steps in `span`.
function axisStep(span, count) {
  const power = 10 ** Math.floor(Math.log10(span / count));
  return [1, 2, 5, 10].map((factor) => factor * power).find((step) => span / step <= count);
}

function axisText(ms, step) {
  return (ms / 1000).toFixed(Math.max(0, 3 - Math.floor(Math.log10(step)))) + " s";
}

export class Diagram {
  // `on` has the callbacks onselect, onmoment, onnode, onlink and onview (src/ui/README.md).
  constructor(parent, run, on = {}) {
    this.run = run;
    this.on = on;
    this.from = 0;
    this.to = 1;
    this.selection = null;
    this.hidden = new Set(); // names of message groups
    this.hiddenNodes = new Set();
    this.isMatch = null; // a function record -> boolean; other operations are pale, other messages hidden
    this.marked = new Set(); // ids of operations that explain the violation
    this.ownLanes = []; // the names of the clients that have their own lanes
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
    this.narrowBars = element("canvas"); // not on the page; see #drawOperations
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
    const count = run.messages.length;
    const lanes = new Map(run.nodes.map((id, i) => [id, i]));
    if (this.starts === undefined || this.starts.length < count) {
      const capacity = Math.max(1024, 2 * count);
      this.starts = new Float64Array(capacity);
      this.ends = new Float64Array(capacity);
      this.lanes = new Uint8Array(capacity); // 16 * from + to
      this.groups = new Uint8Array(capacity);
    }
    for (let i = 0; i < count; i++) {
      const message = run.messages[i];
      this.starts[i] = message.at;
      this.ends[i] = message.arrived ?? message.lost ?? run.end;
      this.lanes[i] = 16 * lanes.get(message.from) + lanes.get(message.to);
      this.groups[i] = groupOf(message);
    }
    this.#placeOperations();
    this.#makeLabels();
    if (this.at === undefined || this.at > run.end) this.at = run.end;
    this.overviewImage = null;
    this.#resize();
  }

  // Gives each operation an end and a row, so that concurrent operations do not cover each other. An operation
  // without a response ends when its client gives up, or begins the next one.
  #placeOperations() {
    const newest = new Map(), ends = [];
    for (const operation of this.run.operations) {
      const { client, returned } = operation.fields, previous = newest.get(client);
      operation.end = returned ?? (operation.noted > operation.at ? operation.noted : this.run.end);
      operation.isRead = operation.fields.kind === "get";
      if (previous?.fields.returned === undefined && previous?.at < operation.at)
        previous.end = Math.min(previous.end, operation.at);
      newest.set(client, operation);
    }
    const lanes = new Map(this.ownLanes.map((client) => [client, []])); // like `ends`: the end of each row
    for (const operation of this.run.operations) {
      const own = lanes.get(operation.fields.client), rows = own ?? ends, rowsMax = own ? OWN_ROWS_MAX : this.rowsMax;
      let row = rows.findIndex((end) => end <= operation.at);
      if (row < 0) row = rows.length;
      rows[row] = operation.end;
      operation.row = row % rowsMax;
      operation.isCovered = row >= rowsMax;
    }
    this.firstRows = new Map(); // a client with its own lane -> the row of its texts, above the rows of its operations
    this.sharedRow = 0;
    for (const [client, rows] of lanes) {
      this.firstRows.set(client, this.sharedRow);
      this.sharedRow += 1 + Math.max(1, Math.min(OWN_ROWS_MAX, rows.length));
    }
    for (const operation of this.run.operations)
      operation.row += this.firstRows.get(operation.fields.client) + 1 || this.sharedRow;
    this.rows = this.sharedRow + Math.min(this.rowsMax, ends.length);
  }

  // The number of rows that the clients without their own lane share.
  get rowsMax() {
    return this.ownLanes.length > 0 ? OTHER_ROWS_MAX : ROWS_MAX;
  }

  // Gives some clients their own lanes, and marks some operations.
  emphasize(clients, operations) {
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
      label.style.top = this.#rowY(row) - 2 + "px";
    };
    for (const [client, row] of this.firstRows) addLabel(client, row + 1, "diagram-clients own");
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
    this.laneHeight = innerHeight < LOW_WINDOW_HEIGHT ? LOW_LANE_HEIGHT : LANE_HEIGHT;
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
    for (const button of this.buttons.values()) button.style.top = this.#laneY(lane++) - 28 + "px";
    this.overviewImage = null;
    this.draw();
  }

  #laneY(lane) {
    return this.top + this.laneHeight * (lane + 0.5);
  }

  #x(at) {
    return this.gutter + (at - this.from) * (this.width - this.gutter) / (this.to - this.from);
  }

  #time(x) {
    return this.from + (x - this.gutter) * (this.to - this.from) / (this.width - this.gutter);
  }

  #rowY(row) {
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
    this.#drawAxis(context);
    context.save();
    context.beginPath();
    context.rect(this.gutter, 0, this.width - this.gutter, this.height);
    context.clip();
    const texts = []; // [text, x, y, colour], drawn above the messages
    this.run.nodes.forEach((id, lane) => this.#drawLane(context, id, lane, texts));
    this.#drawMessages(context);
    for (const [text, x, y, colour] of texts) this.#drawText(context, text, x, y, colour);
    this.#drawOperations(context);
    this.#drawOwnLanes(context);
    this.#drawFaults(context);
    this.#drawMarks(context);
    this.#drawSelection(context);
    this.#drawViolation(context);
    context.restore();
    this.#drawOverview();
    this.#writeLabels();
  }

  #drawAxis(context) {
    const { colours } = this;
    const step = axisStep(this.to - this.from, Math.max(2, (this.width - this.gutter) / 110));
    context.fillStyle = colours.muted;
    context.strokeStyle = colours.line;
    context.lineWidth = 1;
    context.beginPath();
    for (let at = Math.ceil(this.from / step) * step; at <= this.to; at += step) {
      const x = Math.round(this.#x(at)) + 0.5;
      context.moveTo(x, AXIS_HEIGHT - 8);
      context.lineTo(x, this.height);
      const text = axisText(at, step);
      if (x + 4 + context.measureText(text).width < this.width) context.fillText(text, x + 4, AXIS_HEIGHT / 2 - 2);
    }
    context.stroke();
  }

  // Draws the lane of a node: a thick bar for a leader, a striped bar for a candidate, a thin line for a follower, and
  // a dotted line while the node is down.
  #drawLane(context, id, lane, texts) {
    const { colours } = this;
    const { periods } = this.run.histories.get(id);
    const y = this.#laneY(lane);
    context.globalAlpha = this.hiddenNodes.has(id) ? 0.25 : 1;
    for (let i = Math.max(0, firstAfter(periods, this.from) - 1); i < periods.length; i++) {
      const period = periods[i];
      if (period.at > this.to) break;
      const x1 = Math.max(this.gutter, this.#x(period.at));
      const x2 = Math.min(this.width, this.#x(periods[i + 1]?.at ?? this.run.end));
      const isLeader = period.role === "leader" && period.state !== "down";
      let text = period.role + ", term " + period.term;
      context.lineWidth = isLeader ? 12 : period.role === "candidate" ? 8 : 3;
      context.strokeStyle = isLeader ? colours.leader : colours[period.role];
      context.setLineDash(period.role === "candidate" ? [4, 3] : []);
      if (period.state !== "up") {
        text = period.state === "failed" ? "has ended" : period.state;
        context.strokeStyle = colours.bad;
        context.lineWidth = period.state === "paused" ? 4 : 1.5;
        context.setLineDash(period.state === "paused" ? [10, 6] : [2, 6]);
      }
      context.beginPath();
      context.moveTo(x1, y);
      context.lineTo(Math.max(x2, x1 + 1), y);
      context.stroke();
      context.setLineDash([]);
      const width = x2 - x1;
      if (width > 34) {
        const short = isLeader || period.role === "candidate" ? text : text.replace("follower, ", "");
        const isShort = context.measureText(short).width + 8 < width;
        const shown = isShort ? short : period.state === "up" ? "t" + period.term : "";
        if (shown) texts.push([shown, x1 + 4, y + 16, period.state !== "up" ? colours.bad : colours.muted]);
      }
      if (i > 0 && width > 3) {
        context.fillStyle = context.strokeStyle;
        context.fillRect(x1, y - 7, 1.5, 14);
      }
    }
    context.globalAlpha = 1;
  }

  // Returns the indices of the messages to draw, as one list per group, and the number of messages in view.
  // The count stops when it exceeds DENSE.
  #chooseMessages() {
    const { starts, ends, lanes, groups, run, from, to, gutter, width } = this;
    const count = firstAfter(run.messages, to);
    let visible = 0;
    for (let i = 0; i < count && visible <= DENSE; i++) if (ends[i] >= from) visible++;
    const pairs = run.nodes.length * (run.nodes.length - 1) || 1;
    const columnWidth = Math.max(1, width * pairs * 2 / LINES_MAX);
    const columns = Math.ceil(width / columnWidth) + 1;
    // By column, link, and whether the message is a heartbeat.
    const taken = visible > DENSE ? new Uint8Array(columns * 512) : null;
    const isFiltered = this.isMatch !== null || this.hidden.size > 0 || this.hiddenNodes.size > 0;
    const scale = (width - gutter) / (to - from);
    const chosen = MESSAGE_GROUPS.map(() => []);
    for (let i = 0; i < count; i++) {
      if (ends[i] < from) continue;
      const isLong = (ends[i] - starts[i]) * scale > LONG;
      if (isLong && starts[i] < from && ends[i] > to) continue; // it only crosses the view
      if (taken !== null) {
        const column = Math.max(0, (gutter + (starts[i] - from) * scale) / columnWidth | 0);
        const place = (column * 256 + lanes[i]) * 2 + (groups[i] === 0 ? 0 : 1);
        if (taken[place]) continue;
        taken[place] = 1;
      }
      if (!isFiltered || this.isVisible(run.messages[i])) chosen[groups[i]].push(i);
    }
    return { chosen, visible };
  }

  #drawMessages(context) {
    const { starts, ends, lanes, run, colours } = this;
    const { chosen, visible } = this.#chooseMessages();
    const isDense = visible > DENSE, isCrowded = visible >= CROWDED;
    this.shown = isDense ? [] : chosen.flat();
    MESSAGE_GROUPS.forEach((group, number) => {
      context.strokeStyle = colours["message-" + group.name];
      context.fillStyle = context.strokeStyle;
      context.lineWidth = number === 0 ? 0.8 : isCrowded ? 1 : 1.3;
      context.globalAlpha = isDense ? 0.5 : number === 0 ? 0.7 : 0.9;
      context.beginPath();
      let lines = 0;
      for (const i of chosen[number]) {
        if (run.messages[i].arrived === undefined) continue;
        const x1 = this.#x(starts[i]), y1 = this.#laneY(lanes[i] >> 4);
        const x2 = this.#x(ends[i]), y2 = this.#laneY(lanes[i] & 15);
        if (++lines % PATH_LINES === 0) {
          context.stroke();
          context.beginPath();
        }
        if (x2 - x1 > LONG) { // a delayed message: only its ends, because a flat line across the diagram says nothing
          const part = STUB / (x2 - x1);
          context.moveTo(x1, y1);
          context.lineTo(x1 + STUB, y1 + (y2 - y1) * Math.max(part, 0.2));
          context.moveTo(x2 - STUB, y2 - (y2 - y1) * Math.max(part, 0.2));
          if (!isDense) this.#addArrow(context, x2 - STUB, y2 - (y2 - y1) * Math.max(part, 0.2), x2, y2);
          context.lineTo(x2, y2);
          continue;
        }
        context.moveTo(x1, y1);
        context.lineTo(x2, y2);
        if (!isCrowded) this.#addArrow(context, x1, y1, x2, y2);
      }
      context.stroke();
    });
    context.globalAlpha = 1;
    if (!isDense) this.#drawDetails(context);
  }

  #drawText(context, text, x, y, colour) {
    context.fillStyle = this.colours.panel;
    context.globalAlpha = 0.85;
    context.fillRect(x - 2, y - 6.5, context.measureText(text).width + 4, 12);
    context.globalAlpha = 1;
    context.fillStyle = colour;
    context.fillText(text, x, y);
  }

  #addArrow(context, x1, y1, x2, y2) {
    const length = Math.hypot(x2 - x1, y2 - y1), x = (x2 - x1) / length, y = (y2 - y1) / length;
    context.moveTo(x2 - 8 * x + 3.5 * y, y2 - 8 * y - 3.5 * x);
    context.lineTo(x2, y2);
    context.lineTo(x2 - 8 * x - 3.5 * y, y2 - 8 * y + 3.5 * x);
  }

  // Draws lost and duplicated messages, and short texts on the lines if there is space.
  #drawDetails(context) {
    const { colours, run } = this;
    this.texts = []; // the places of the crosses and of the texts on the lines
    for (const i of this.shown) {
      const message = run.messages[i];
      const x1 = this.#x(message.at), y1 = this.#laneY(this.lanes[i] >> 4), y2 = this.#laneY(this.lanes[i] & 15);
      if (message.arrived === undefined) {
        // A lost message ends with a cross, before the next lane. One that has not arrived yet has no cross.
        const isLost = message.lost !== undefined;
        const middle = y1 + Math.sign(y2 - y1) * this.laneHeight * 0.45;
        const end = isLost ? x1 + Math.min(STUB, Math.max(7, (this.#x(message.lost) - x1) / 2)) : x1 + STUB;
        context.strokeStyle = isLost ? colours.bad : colours.muted;
        context.lineWidth = 1.2;
        context.setLineDash([4, 3]);
        context.beginPath();
        context.moveTo(x1, y1);
        context.lineTo(end, middle);
        context.stroke();
        context.setLineDash([]);
        if (!isLost) continue;
        this.texts.push({ x: end - 1, y: middle, end: end + 1 });
        context.lineWidth = 1.8;
        context.beginPath();
        context.moveTo(end - 4, middle - 4);
        context.lineTo(end + 4, middle + 4);
        context.moveTo(end + 4, middle - 4);
        context.lineTo(end - 4, middle + 4);
        context.stroke();
      }
      if (message.again !== undefined) {
        context.strokeStyle = colours.warn;
        context.setLineDash([1.5, 3]);
        context.beginPath();
        context.moveTo(x1, y1);
        context.lineTo(this.#x(message.again), y2);
        context.stroke();
        context.setLineDash([]);
      }
    }
    if (this.shown.length < 150) for (const i of this.shown) this.#drawLineText(context, i);
  }

  #drawLineText(context, i) {
    const message = this.run.messages[i];
    const x1 = this.#x(message.at), y1 = this.#laneY(this.lanes[i] >> 4);
    const x2 = this.#x(message.arrived ?? message.at), y2 = this.#laneY(this.lanes[i] & 15);
    const text = message.type === "append" && message.entries > 0
      ? message.prev + 1 + (message.entries > 1 ? "–" + (message.prev + message.entries) : "")
      : message.type === "append_reply" ? message.success ? "✓" + message.match : "✗"
        : message.type === "vote" ? message.pre ? "vote?" : "vote! t" + message.term
          : message.type === "vote_reply" ? message.granted ? "yes" : "no"
            : { install: "snapshot", read: "read?", timeout_now: "transfer" }[message.type];
    if (text === undefined) return;
    const width = context.measureText(text).width;
    const part = 0.45 * this.laneHeight / Math.abs(y2 - y1); // between two lanes
    const x = message.arrived === undefined ? x1 - width - 2 : x1 + (x2 - x1) * part - width / 2;
    const y = y1 + (y2 - y1) * part;
    if (this.texts.some((other) => Math.abs(other.y - y) < 13 && x < other.end + 4 && x + width > other.x - 4)) return;
    this.texts.push({ x, y, end: x + width });
    this.#drawText(context, text, x, y, this.colours.ink);
  }

  // An operation is a bar from its call to its response. It is solid if the operation succeeded, empty if it was not
  // applied, and dashed if its outcome is unknown.
  //
  // There can be tens of thousands of narrow bars, which is too many for one call of the canvas each. They are written
  // into an image that has one line of pixels per row, and each line is stretched to the height of a bar.
  #drawOperations(context) {
    const { colours, run, from, to, gutter, width, isMatch, narrowBars } = this;
    if (this.rows === 0) return;
    const image = new ImageData(width, this.rows), pixels = new Int32Array(image.data.buffer);
    const [read, write, paleRead, paleWrite] = [1, PALE].flatMap((alpha) =>
      [pixelOf(colours["operation-read"], alpha), pixelOf(colours["operation-write"], alpha)]);
    const scale = (width - gutter) / (to - from);
    for (const operation of run.operations) {
      if (operation.at > to) break;
      if (operation.end < from) continue;
      const length = (operation.end - operation.at) * scale;
      if (length > NARROW) {
        if (!this.marked.has(operation.fields.id)) this.#drawBar(context, operation);
        continue;
      }
      const isPale = isMatch !== null && !isMatch(operation);
      const pixel = operation.isRead ? isPale ? paleRead : read : isPale ? paleWrite : write;
      const left = Math.round(gutter + (operation.at - from) * scale), line = operation.row * width;
      const right = Math.min(width, left + Math.max(2, Math.round(length)));
      for (let x = left; x < right; x++) if (!isPale || pixels[line + x] === 0) pixels[line + x] = pixel;
    }
    context.globalAlpha = 1;
    narrowBars.getContext("2d").putImageData(image, 0, 0);
    context.imageSmoothingEnabled = false;
    for (let row = 0; row < this.rows; row++)
      context.drawImage(narrowBars, 0, row, width, 1, 0, this.#rowY(row), width, ROW_HEIGHT - 3);
    for (const id of this.marked) { // last, so that no other bar covers them
      const operation = run.operationsById.get(id);
      if (operation?.at <= to && operation.end >= from) this.#drawBar(context, operation);
    }
    context.globalAlpha = 1;
  }

  #drawBar(context, operation) {
    const { colours } = this, { fields } = operation;
    const x = this.#x(operation.at), width = Math.max(2, this.#x(operation.end) - x), y = this.#rowY(operation.row);
    const isOpen = fields.returned === undefined, isMarked = this.marked.has(fields.id);
    const isSolid = fields.outcome === "ok" && !isOpen;
    const colour = operation.isRead ? colours["operation-read"] : colours["operation-write"];
    if (this.isMatch !== null) context.globalAlpha = this.isMatch(operation) ? 1 : PALE;
    if (isSolid || width <= NARROW) {
      context.fillStyle = colour;
      context.fillRect(x, y, width, ROW_HEIGHT - 3);
    } else {
      context.strokeStyle = colour;
      context.lineWidth = 1;
      context.setLineDash(isOpen ? [3, 2] : []);
      context.strokeRect(x + 0.5, y + 0.5, width - 1, ROW_HEIGHT - 4);
      context.setLineDash([]);
    }
    // If there are too few rows, bars cover each other, and their texts would be unreadable.
    if (width > TEXT_WIDTH_MIN && (!operation.isCovered || isMarked))
      this.#drawBarText(context, operation, x, y, width, isSolid);
    if (!isMarked) return;
    context.strokeStyle = colours.bad;
    context.lineWidth = 1.5;
    context.strokeRect(x - 1.5, y - 1.5, width + 3, ROW_HEIGHT);
  }

  #drawBarText(context, operation, x, y, width, isSolid) {
    const left = Math.max(x, this.gutter);
    context.save();
    context.beginPath();
    context.rect(x, y - 1, width - 2, ROW_HEIGHT);
    context.clip();
    context.font = "9.5px " + this.font;
    context.fillStyle = isSolid ? this.colours["operation-text"] : this.colours.ink;
    const sign = { unknown: " ?", fail: " ✗", ok: "" }[operation.fields.outcome];
    const { client, number } = operation.fields;
    const name = !this.firstRows.has(client) ? client + " " : number ? number + ": " : "";
    context.fillText(name + operationText(operation.fields) + sign, left + 3, y + 6.5);
    context.restore();
  }

  // Draws what a client with its own lane has above its bars: the faults of its requests, the pauses and the end of a
  // program, and the texts of narrow bars. A text is left out if a more important one has its place.
  #drawOwnLanes(context) {
    const { colours, run } = this;
    for (const [client, row] of this.firstRows) {
      const y = this.#rowY(row) + 6, taken = [];
      const isShown = (record) => record.client === client && record.at >= this.from && record.at <= this.to;
      const write = (text, at, colour, offset) => {
        const width = context.measureText(text).width, x = this.#x(at);
        const isFree = (left) => left >= this.gutter && left + width <= this.width &&
          !taken.some(([from, to]) => left < to + 4 && left + width + 4 > from);
        const left = x + offset + width <= this.width ? x + offset : x - offset - width;
        if (!isFree(left)) return;
        taken.push([left, left + width]);
        this.#drawText(context, text, left, y, colour);
      };
      const faults = run.requestFaults.filter(isShown);
      for (const { at } of faults) {
        this.#drawTriangle(context, this.#x(at), y - 1);
        taken.push([this.#x(at) - 4, this.#x(at) + 4]);
      }
      context.font = "bold 11px " + this.font;
      for (const { at, fault } of faults) write(String(fault).replaceAll("_", " "), at, colours.bad, 9);
      context.font = "11px " + this.font;
      for (const { at, state } of run.programs.filter(isShown)) {
        context.fillStyle = colours.ink;
        context.fillRect(this.#x(at) - 1, y + 6, 2, ROW_HEIGHT + 2);
        if (state === "paused") write(state, at, colours.bad, 0);
      }
      for (const id of this.marked) {
        const { fields, at, end } = run.operationsById.get(id);
        if (!isShown({ client: fields.client, at }) || this.#x(end) - this.#x(at) > TEXT_WIDTH_MIN) continue;
        if (fields.number) write(String(fields.number), at, colours.ink, 0); // the story has the same numbers
        else write(operationText(fields), at, colours.ink, 0);
      }
    }
  }

  #drawTriangle(context, x, top) {
    context.fillStyle = this.colours.bad;
    context.beginPath();
    context.moveTo(x, top + 8);
    context.lineTo(x - 4.5, top);
    context.lineTo(x + 4.5, top);
    context.fill();
  }

  #drawFaults(context) {
    const { colours, run } = this;
    const lanes = new Map(run.nodes.map((id, i) => [id, i]));
    const used = new Map(); // the right end of the last text on each lane
    context.font = "bold 11px " + this.font;
    for (let i = firstAfter(run.faults, this.from - 1); i < run.faults.length; i++) {
      const fault = run.faults[i];
      if (fault.at > this.to) break;
      const lane = lanes.get(fault.node);
      if (lane === undefined) continue;
      const x = this.#x(fault.at), y = this.#laneY(lane) - 17;
      this.#drawTriangle(context, x, y + 4);
      if (x < (used.get(lane) ?? 0)) continue;
      const sign = { cut: "✂ ", reconnect: "+ " }[fault.fault];
      const together = run.faults.slice(i, firstAfter(run.faults, this.#time(x + NEAR)))
        .filter((other) => other.fault === fault.fault && other.node === fault.node);
      const text = sign ? sign + [...new Set(together.map(({ peer }) => peer))].join(" ")
        : fault.fault.replaceAll("_", " ");
      this.#drawText(context, text, x - 4, y - 3, colours.bad);
      used.set(lane, x + context.measureText(text).width + 6);
    }
    context.font = "11px " + this.font;
  }

  // The lines that the scenario has printed are small triangles on the axis.
  #drawMarks(context) {
    const { marks } = this.run;
    context.fillStyle = this.colours.muted;
    for (let i = firstAfter(marks, this.from); i < marks.length && marks[i].at <= this.to; i++) {
      const x = this.#x(marks[i].at);
      context.beginPath();
      context.moveTo(x - 4, AXIS_HEIGHT - 7);
      context.lineTo(x + 4, AXIS_HEIGHT - 7);
      context.lineTo(x, AXIS_HEIGHT);
      context.fill();
    }
  }

  #drawViolation(context) {
    const { violation } = this.run;
    if (!violation || violation.at > this.to || violation.at < this.from) return;
    const x = this.#x(violation.at), lane = this.run.nodes.indexOf(violation.node);
    context.strokeStyle = context.fillStyle = this.colours.bad;
    context.lineWidth = 2;
    context.beginPath();
    context.moveTo(x, AXIS_HEIGHT);
    context.lineTo(x, this.height);
    context.stroke();
    if (lane >= 0) {
      context.lineWidth = 3;
      context.beginPath();
      context.arc(x, this.#laneY(lane), 13, 0, 7);
      context.stroke();
    }
    const text = violation.rule ? "broken rule: " + violation.rule
      : violation.client ? violation.client + " fails" : "the scenario fails";
    context.font = "bold 11px " + this.font;
    const width = context.measureText(text).width + 12;
    const left = Math.max(this.gutter, Math.min(x - width / 2, this.width - width));
    context.fillRect(left, AXIS_HEIGHT - 10, width, 16);
    context.fillStyle = this.colours.panel;
    context.fillText(text, left + 6, AXIS_HEIGHT - 1.5);
    context.font = "11px " + this.font;
  }

  #drawSelection(context) {
    const { colours, selection } = this;
    const x = this.#x(this.at);
    context.strokeStyle = colours.accent;
    context.lineWidth = 1.5;
    context.setLineDash([5, 3]);
    context.beginPath();
    context.moveTo(x, AXIS_HEIGHT - 6);
    context.lineTo(x, this.height);
    context.stroke();
    context.setLineDash([]);
    const message = selection?.kind === "send" ? selection : selection?.message;
    if (message !== undefined) {
      const i = this.run.nodes.indexOf(message.from), j = this.run.nodes.indexOf(message.to);
      context.lineWidth = 4;
      context.beginPath();
      context.moveTo(this.#x(message.at), this.#laneY(i));
      context.lineTo(this.#x(message.arrived ?? message.lost ?? this.run.end), this.#laneY(j));
      context.stroke();
    } else if (selection?.kind === "operation" && selection.row !== undefined) {
      const left = this.#x(selection.at);
      context.lineWidth = 2.5;
      context.strokeRect(left - 2, this.#rowY(selection.row) - 2, Math.max(2, this.#x(selection.end) - left) + 4,
        ROW_HEIGHT + 1);
    } else if (selection?.node !== undefined) {
      context.lineWidth = 2.5;
      context.beginPath();
      context.arc(this.#x(selection.at), this.#laneY(this.run.nodes.indexOf(selection.node)), 9, 0, 7);
      context.stroke();
    }
  }

  // Draws an overview of the whole run, with the leaders, the faults and the visible time range.
  #drawOverview() {
    const { run, colours, ratio, width } = this;
    const context = this.overview.getContext("2d");
    const scale = (width - this.gutter) / Math.max(1e-9, run.end - run.begin);
    const place = (at) => this.gutter + (Math.min(Math.max(at, run.begin), run.end) - run.begin) * scale;
    context.setTransform(ratio, 0, 0, ratio, 0, 0);
    if (this.overviewImage === null) {
      context.clearRect(0, 0, width, OVERVIEW_HEIGHT);
      const height = (OVERVIEW_HEIGHT - 6) / Math.max(1, run.nodes.length);
      run.nodes.forEach((id, lane) => {
        const { periods } = run.histories.get(id);
        periods.forEach((period, i) => {
          const x = place(period.at), end = place(periods[i + 1]?.at ?? run.end);
          const isLeader = period.role === "leader" && period.state === "up";
          context.fillStyle = period.state !== "up" ? colours.bad : isLeader ? colours.leader : colours.line;
          const thickness = isLeader ? height - 1 : 1.5;
          context.fillRect(x, 3 + lane * height + (height - thickness) / 2, Math.max(1, end - x), thickness);
        });
      });
      context.fillStyle = colours.bad;
      for (const fault of run.faults) context.fillRect(place(fault.at), 0, 1.5, 4);
      if (run.violation) context.fillRect(place(run.violation.at) - 1.5, 0, 3, OVERVIEW_HEIGHT);
      this.overviewImage = context.getImageData(0, 0, this.overview.width, this.overview.height);
    } else {
      context.putImageData(this.overviewImage, 0, 0);
    }
    const left = place(this.from), right = Math.max(left + 3, place(this.to));
    context.fillStyle = colours.accent;
    context.globalAlpha = 0.14;
    context.fillRect(left, 0, right - left, OVERVIEW_HEIGHT);
    context.globalAlpha = 1;
    context.strokeStyle = colours.accent;
    context.lineWidth = 1.5;
    context.strokeRect(left, 0.75, right - left, OVERVIEW_HEIGHT - 1.5);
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
      for (const mark of run.marks) take(mark, mark.at, Math.abs(this.#x(mark.at) - x));
      return best;
    }
    if (y < this.top - 6) {
      for (const record of [...run.requestFaults, ...run.programs]) {
        const isInRow = Math.abs(this.#rowY(this.firstRows.get(record.client)) + 6 - y) < NEAR;
        if (isInRow) take(record, record.at, Math.abs(this.#x(record.at) - x));
      }
      for (const operation of run.operations) {
        if (operation.at > this.to) break;
        const top = this.#rowY(operation.row);
        if (y < top - 1 || y > top + ROW_HEIGHT - 2) continue;
        const left = this.#x(operation.at), right = Math.max(left + 2, this.#x(operation.end));
        take(operation, operation.at, x < left ? left - x : x > right ? x - right : 0);
      }
      return best;
    }
    if (run.violation && Math.abs(this.#x(run.violation.at) - x) < 5) take(run.violation, run.violation.at, 0);
    run.nodes.forEach((id, lane) => {
      if (Math.abs(this.#laneY(lane) - 14 - y) > 14) return;
      for (const fault of run.faults)
        if (fault.node === id) take(fault, fault.at, Math.abs(this.#x(fault.at) - x) / 2);
    });
    for (const i of this.shown ?? []) {
      const message = run.messages[i];
      const x1 = this.#x(this.starts[i]), y1 = this.#laneY(this.lanes[i] >> 4);
      const x2 = this.#x(this.ends[i]), y2 = this.#laneY(this.lanes[i] & 15);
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
      zoom: (factor, x) => this.zoom(factor, this.#time(x)),
      point: (x, y) => this.#showTip(x, y),
      leave: () => { this.tip.hidden = true; },
      tap: (x, y) => {
        const found = this.#find(x, y);
        if (found) this.select(found.item, found.at);
        else if (x > this.gutter) {
          this.selection = null;
          this.moment = this.#time(x);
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
