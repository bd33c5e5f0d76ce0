// @ts-check
// Draws the messages of the space-time diagram, as lines from the sender to the receiver.

import { isHeartbeat } from "./describe.js";
import { drawText } from "./diagram_view.js";
import { firstAfter } from "./run.js";

/** @typedef {import("./diagram_view.js").View} View */
/** @typedef {import("./diagram_view.js").Item} Item */

// From this number of visible messages on, their lines have no arrowheads and are at most one pixel wide. Without a
// GPU, wider lines take much longer to draw.
const CROWDED = 700;
const DENSE = 1500; // with more visible messages, only about LINES_MAX of them are drawn, evenly distributed
const LINES_MAX = 3000;
const PATH_LINES = 128; // many short paths are drawn faster than one long path
const LONG = 420, STUB = 26; // of a message that takes more than LONG pixels, only STUB pixels at each end are drawn

// The groups of messages, for colours and for the filter.
export const MESSAGE_GROUPS = [
  { name: "heartbeats", title: "Heartbeats", types: [] },
  { name: "entries", title: "Log entries", types: ["append", "append_reply"] },
  { name: "votes", title: "Votes", types: ["vote", "vote_reply", "timeout_now"] },
  { name: "reads", title: "Reads", types: ["read", "read_reply"] },
  { name: "snapshots", title: "Snapshots", types: ["install", "install_reply"] },
  { name: "others", title: "Introductions", types: ["hello", "identity"] },
];

/** @type {Record<string, string | undefined>} the type of a message -> the text on its line */
const LINE_TEXTS = { install: "snapshot", read: "read?", timeout_now: "transfer" };

const groupOfType = new Map();
MESSAGE_GROUPS.forEach((group, i) => group.types.forEach((type) => groupOfType.set(type, i)));

/** @param {Item} message */
export function groupOf(message) {
  return isHeartbeat(message) ? 0 : groupOfType.get(message.type) ?? 5;
}

/**
 * Stores the times, lanes and groups of all messages in arrays, which are faster to search than the records.
 * @param {View} view
 */
export function placeMessages(view) {
  const { run } = view;
  const count = run.messages.length;
  const lanes = new Map(run.nodes.map((id, i) => [id, i]));
  if (view.starts === undefined || view.starts.length < count) {
    const capacity = Math.max(1024, 2 * count);
    view.starts = new Float64Array(capacity);
    view.ends = new Float64Array(capacity);
    view.lanes = new Uint8Array(capacity);
    view.groups = new Uint8Array(capacity);
  }
  for (let i = 0; i < count; i++) {
    const message = run.messages[i];
    view.starts[i] = message.at;
    view.ends[i] = message.arrived ?? message.lost ?? run.end;
    view.lanes[i] = 16 * (lanes.get(message.from) ?? 0) + (lanes.get(message.to) ?? 0);
    view.groups[i] = groupOf(message);
  }
}

/**
 * Returns the indices of the messages to draw, as one list per group, and the number of messages in view. The count
 * stops when it exceeds DENSE.
 * @param {View} view
 */
function chooseMessages(view) {
  const { starts, ends, lanes, groups, run, from, to, gutter, width } = view;
  const count = firstAfter(run.messages, to);
  let visible = 0;
  for (let i = 0; i < count && visible <= DENSE; i++) if (ends[i] >= from) visible++;
  const pairs = run.nodes.length * (run.nodes.length - 1) || 1;
  const columnWidth = Math.max(1, width * pairs * 2 / LINES_MAX);
  const columns = Math.ceil(width / columnWidth) + 1;
  // By column, link, and whether the message is a heartbeat.
  const taken = visible > DENSE ? new Uint8Array(columns * 512) : null;
  const isFiltered = view.isMatch !== null || view.hidden.size > 0 || view.hiddenNodes.size > 0;
  const scale = (width - gutter) / (to - from);
  const chosen = MESSAGE_GROUPS.map(() => /** @type {number[]} */ ([]));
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
    if (!isFiltered || view.isVisible(run.messages[i])) chosen[groups[i]].push(i);
  }
  return { chosen, visible };
}

/**
 * @param {View} view
 * @param {CanvasRenderingContext2D} context
 */
export function drawMessages(view, context) {
  const { starts, ends, lanes, run, colours } = view;
  const { chosen, visible } = chooseMessages(view);
  const isDense = visible > DENSE, isCrowded = visible >= CROWDED;
  view.shown = isDense ? [] : chosen.flat();
  MESSAGE_GROUPS.forEach((group, number) => {
    context.strokeStyle = colours["message-" + group.name];
    context.fillStyle = context.strokeStyle;
    context.lineWidth = number === 0 ? 0.8 : isCrowded ? 1 : 1.3;
    context.globalAlpha = isDense ? 0.5 : number === 0 ? 0.7 : 0.9;
    context.beginPath();
    let lines = 0;
    for (const i of chosen[number]) {
      if (run.messages[i].arrived === undefined) continue;
      const x1 = view.x(starts[i]), y1 = view.laneY(lanes[i] >> 4);
      const x2 = view.x(ends[i]), y2 = view.laneY(lanes[i] & 15);
      if (++lines % PATH_LINES === 0) {
        context.stroke();
        context.beginPath();
      }
      if (x2 - x1 > LONG) { // a delayed message: only its ends, because a flat line across the diagram says nothing
        const part = STUB / (x2 - x1);
        context.moveTo(x1, y1);
        context.lineTo(x1 + STUB, y1 + (y2 - y1) * Math.max(part, 0.2));
        context.moveTo(x2 - STUB, y2 - (y2 - y1) * Math.max(part, 0.2));
        if (!isDense) addArrow(context, x2 - STUB, y2 - (y2 - y1) * Math.max(part, 0.2), x2, y2);
        context.lineTo(x2, y2);
        continue;
      }
      context.moveTo(x1, y1);
      context.lineTo(x2, y2);
      if (!isCrowded) addArrow(context, x1, y1, x2, y2);
    }
    context.stroke();
  });
  context.globalAlpha = 1;
  if (!isDense) drawDetails(view, context);
}

/**
 * @param {CanvasRenderingContext2D} context
 * @param {number} x1
 * @param {number} y1
 * @param {number} x2
 * @param {number} y2
 */
function addArrow(context, x1, y1, x2, y2) {
  const length = Math.hypot(x2 - x1, y2 - y1), x = (x2 - x1) / length, y = (y2 - y1) / length;
  context.moveTo(x2 - 8 * x + 3.5 * y, y2 - 8 * y - 3.5 * x);
  context.lineTo(x2, y2);
  context.lineTo(x2 - 8 * x - 3.5 * y, y2 - 8 * y + 3.5 * x);
}

/**
 * Draws lost and duplicated messages, and short texts on the lines if there is space.
 * @param {View} view
 * @param {CanvasRenderingContext2D} context
 */
function drawDetails(view, context) {
  const { colours, run } = view;
  view.texts = [];
  for (const i of view.shown) {
    const message = run.messages[i];
    const x1 = view.x(message.at), y1 = view.laneY(view.lanes[i] >> 4), y2 = view.laneY(view.lanes[i] & 15);
    if (message.arrived === undefined) {
      // A lost message ends with a cross, before the next lane. One that has not arrived yet has no cross.
      const isLost = message.lost !== undefined;
      const middle = y1 + Math.sign(y2 - y1) * view.laneHeight * 0.45;
      const end = isLost ? x1 + Math.min(STUB, Math.max(7, (view.x(message.lost) - x1) / 2)) : x1 + STUB;
      context.strokeStyle = isLost ? colours.bad : colours.muted;
      context.lineWidth = 1.2;
      context.setLineDash([4, 3]);
      context.beginPath();
      context.moveTo(x1, y1);
      context.lineTo(end, middle);
      context.stroke();
      context.setLineDash([]);
      if (!isLost) continue;
      view.texts.push({ x: end - 1, y: middle, end: end + 1 });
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
      context.lineTo(view.x(message.again), y2);
      context.stroke();
      context.setLineDash([]);
    }
  }
  if (view.shown.length < 150) for (const i of view.shown) drawLineText(view, context, i);
}

/**
 * @param {View} view
 * @param {CanvasRenderingContext2D} context
 * @param {number} i
 */
function drawLineText(view, context, i) {
  const message = view.run.messages[i];
  const x1 = view.x(message.at), y1 = view.laneY(view.lanes[i] >> 4);
  const x2 = view.x(message.arrived ?? message.at), y2 = view.laneY(view.lanes[i] & 15);
  const text = message.type === "append" && message.entries > 0
    ? message.prev + 1 + (message.entries > 1 ? "–" + (message.prev + message.entries) : "")
    : message.type === "append_reply" ? message.success ? "✓" + message.match : "✗"
      : message.type === "vote" ? message.pre ? "vote?" : "vote! t" + message.term
        : message.type === "vote_reply" ? message.granted ? "yes" : "no"
          : LINE_TEXTS[message.type];
  if (text === undefined) return;
  const width = context.measureText(text).width;
  const part = 0.45 * view.laneHeight / Math.abs(y2 - y1); // between two lanes
  const x = message.arrived === undefined ? x1 - width - 2 : x1 + (x2 - x1) * part - width / 2;
  const y = y1 + (y2 - y1) * part;
  if (view.texts.some((other) => Math.abs(other.y - y) < 13 && x < other.end + 4 && x + width > other.x - 4)) return;
  view.texts.push({ x, y, end: x + width });
  drawText(view, context, text, x, y, view.colours.ink);
}
