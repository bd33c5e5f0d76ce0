// @ts-check
// Draws the operations of the clients in the space-time diagram, as bars above the lanes of the nodes.

import { operationText } from "./describe.js";
import { placeHolds } from "./diagram_locks.js";
import { askText } from "./requests.js";
import { ROW_HEIGHT, contextOf, drawText, drawTriangle } from "./diagram_view.js";

/** @typedef {import("./diagram_view.js").View} View */
/** @typedef {import("./diagram_view.js").Item} Item */

const ROWS_MAX = 10;
const OWN_ROWS_MAX = 2, OTHER_ROWS_MAX = 3; // the rows of a client with its own lane, and those of all others then
const NARROW = 4; // the bar of an operation is always solid if it has at most this many pixels
const TEXT_WIDTH_MIN = 90; // a narrower bar has no space for its text
const PALE = 0.12; // the opacity of operations that do not match the filter
/** @type {Record<string, string>} */
const OUTCOME_SIGNS = { unknown: " ?", fail: " ✗", ok: "" };

/** @type {(operation: Item) => string} the process of a program (requests.js), the worker, or the client */
const laneOf = ({ lane, fields }) => lane ?? fields.worker ?? fields.client;

/**
 * Returns the lane of a `request_fault` or of a `program` record.
 * @param {View["run"]} run
 * @param {Item} record
 * @returns {string}
 */
export function laneOfRecord(run, record) {
  return run.operationsById.get(record.operations?.[0])?.lane ?? record.client;
}

/**
 * Gives each operation an end and a row, so that concurrent operations do not cover each other. An operation without a
 * response ends when its client gives up, or begins the next one. A hidden heartbeat has no row.
 * @param {View} view
 */
export function placeOperations(view) {
  const newest = new Map(), ends = /** @type {number[]} */ ([]);
  const sharedRowsMax = view.ownLanes.length > 0 ? OTHER_ROWS_MAX : ROWS_MAX;
  for (const operation of view.run.operations) {
    const { returned } = operation.fields, client = operation.lane ?? operation.fields.client;
    const previous = newest.get(client);
    operation.end = returned ?? (operation.noted > operation.at ? operation.noted : view.run.end);
    operation.isRead = operation.fields.kind === "get";
    if (previous?.fields.returned === undefined && previous?.at < operation.at && previous.lane === undefined)
      previous.end = Math.min(previous.end, operation.at);
    newest.set(client, operation);
  }
  /** @type {Map<string, number[]>} like `ends`: the end of each row */
  const lanes = new Map(view.ownLanes.map((client) => [client, []]));
  for (const operation of view.run.operations) {
    operation.row = undefined;
    if (operation.isHeartbeat && view.hidden.has("repeats") && !view.marked.has(operation.fields.id)) continue;
    const own = lanes.get(laneOf(operation)), rows = own ?? ends, rowsMax = own ? OWN_ROWS_MAX : sharedRowsMax;
    let row = rows.findIndex((end) => end <= operation.at);
    if (row < 0) row = rows.length;
    rows[row] = operation.end;
    operation.row = row % rowsMax;
    operation.isCovered = row >= rowsMax;
  }
  view.firstRows = new Map(); // a client with its own lane -> the row of its texts, above the rows of its operations
  view.sharedRow = 0;
  for (const [client, rows] of lanes) {
    view.firstRows.set(client, view.sharedRow);
    view.sharedRow += 1 + Math.max(1, Math.min(OWN_ROWS_MAX, rows.length));
  }
  view.sharedRow = placeHolds(view, view.sharedRow);
  for (const operation of view.run.operations)
    if (operation.row !== undefined) operation.row += (view.firstRows.get(laneOf(operation)) ?? view.sharedRow - 1) + 1;
  view.rows = view.sharedRow + Math.min(sharedRowsMax, ends.length);
}

/**
 * Converts a colour of the form "#rrggbb" to the four bytes of a pixel in an ImageData.
 * @param {string} colour
 * @param {number} alpha
 */
function pixelOf(colour, alpha) {
  const rgb = parseInt(colour.trim().slice(1), 16);
  return new Int32Array(Uint8Array.of(rgb >> 16, rgb >> 8, rgb, 255 * alpha).buffer)[0];
}

/**
 * An operation is a bar from its call to its response. It is solid if the operation succeeded, empty if it was not
 * applied, and dashed if its outcome is unknown.
 *
 * There can be tens of thousands of narrow bars, which is too many for one call of the canvas each. They are written
 * into an image that has one line of pixels per row, and each line is stretched to the height of a bar.
 * @param {View} view
 * @param {CanvasRenderingContext2D} context
 */
export function drawOperations(view, context) {
  const { colours, run, from, to, gutter, width, isMatch, narrowBars } = view;
  if (view.rows === 0) return;
  const image = new ImageData(width, view.rows), pixels = new Int32Array(image.data.buffer);
  const [read, write, paleRead, paleWrite] = [1, PALE].flatMap((alpha) =>
    [pixelOf(colours["operation-read"], alpha), pixelOf(colours["operation-write"], alpha)]);
  const scale = (width - gutter) / (to - from);
  for (const operation of run.operations) {
    if (operation.at > to) break;
    if (operation.end < from || operation.row === undefined) continue;
    const length = (operation.end - operation.at) * scale;
    if (length > NARROW) {
      if (!view.marked.has(operation.fields.id)) drawBar(view, context, operation);
      continue;
    }
    const isPale = isMatch !== null && !isMatch(operation);
    const pixel = operation.isRead ? isPale ? paleRead : read : isPale ? paleWrite : write;
    const left = Math.round(gutter + (operation.at - from) * scale), line = operation.row * width;
    const right = Math.min(width, left + Math.max(2, Math.round(length)));
    for (let x = left; x < right; x++) if (!isPale || pixels[line + x] === 0) pixels[line + x] = pixel;
  }
  context.globalAlpha = 1;
  contextOf(narrowBars).putImageData(image, 0, 0);
  context.imageSmoothingEnabled = false;
  for (let row = 0; row < view.rows; row++)
    context.drawImage(narrowBars, 0, row, width, 1, 0, view.rowY(row), width, ROW_HEIGHT - 3);
  for (const id of view.marked) { // last, so that no other bar covers them
    const operation = run.operationsById.get(id);
    if (operation?.at <= to && operation.end >= from) drawBar(view, context, operation);
  }
  context.globalAlpha = 1;
}

/**
 * @param {View} view
 * @param {CanvasRenderingContext2D} context
 * @param {Item} operation
 */
function drawBar(view, context, operation) {
  const { colours } = view, { fields } = operation;
  const x = view.x(operation.at), width = Math.max(2, view.x(operation.end) - x), y = view.rowY(operation.row);
  const isOpen = fields.returned === undefined, isMarked = view.marked.has(fields.id);
  const isSolid = fields.outcome === "ok" && !isOpen;
  const colour = operation.isRead ? colours["operation-read"] : colours["operation-write"];
  if (view.isMatch !== null) context.globalAlpha = view.isMatch(operation) ? 1 : PALE;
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
    drawBarText(view, context, operation, x, y, width, isSolid);
  if (!isMarked) return;
  context.strokeStyle = colours.bad;
  context.lineWidth = 1.5;
  context.strokeRect(x - 1.5, y - 1.5, width + 3, ROW_HEIGHT);
}

/**
 * @param {View} view
 * @param {CanvasRenderingContext2D} context
 * @param {Item} operation
 * @param {number} x
 * @param {number} y
 * @param {number} width
 * @param {boolean} isSolid
 */
function drawBarText(view, context, operation, x, y, width, isSolid) {
  const left = Math.max(x, view.gutter);
  context.save();
  context.beginPath();
  context.rect(x, y - 1, width - 2, ROW_HEIGHT);
  context.clip();
  context.font = "9.5px " + view.font;
  context.fillStyle = isSolid ? view.colours["operation-text"] : view.colours.ink;
  const sign = OUTCOME_SIGNS[operation.fields.outcome];
  const { fields } = operation, lane = laneOf(operation);
  const name = !view.firstRows.has(lane) ? lane + " " : fields.number ? fields.number + ": " : "";
  context.fillText(name + (operation.lane ? askText(fields) : operationText(fields)) + sign, left + 3, y + 6.5);
  context.restore();
}

/**
 * Draws what a client with its own lane has above its bars: the faults of its requests, the life of a program with its
 * pauses, and the texts of narrow bars. A text is left out if a more important one has its place.
 * @param {View} view
 * @param {CanvasRenderingContext2D} context
 */
export function drawOwnLanes(view, context) {
  const { colours, run } = view;
  for (const [client, row] of view.firstRows) {
    const y = view.rowY(row) + 6, taken = /** @type {number[][]} */ ([]);
    /** @param {Item} record */
    const isShown = (record) => laneOfRecord(run, record) === client && record.at >= view.from && record.at <= view.to;
    /** @type {(text: string, at: number, colour: string, offset: number) => void} */
    const write = (text, at, colour, offset) => {
      const width = context.measureText(text).width, x = view.x(at);
      /** @param {number} left */
      const isFree = (left) => left >= view.gutter && left + width <= view.width &&
        !taken.some(([from, to]) => left < to + 4 && left + width + 4 > from);
      const left = x + offset + width <= view.width ? x + offset : x - offset - width;
      if (!isFree(left)) return;
      taken.push([left, left + width]);
      drawText(view, context, text, left, y, colour);
    };
    const faults = run.requestFaults.filter(isShown);
    for (const { at } of faults) {
      drawTriangle(view, context, view.x(at), y - 1);
      taken.push([view.x(at) - 4, view.x(at) + 4]);
    }
    context.font = "bold 11px " + view.font;
    for (const { at, fault } of faults) write(String(fault).replaceAll("_", " "), at, colours.bad, 9);
    context.font = "11px " + view.font;
    const states = run.programs.filter((record) => record.client === client);
    states.forEach((record, i) => {
      const { at, state, text } = record, left = view.x(at), right = view.x(states[i + 1]?.at ?? run.end);
      context.fillStyle = state === "paused" ? colours.bad : colours.muted;
      if (state !== "ended") context.fillRect(left, y + 7, right - left, state === "paused" ? 2 : 1);
      if (!isShown(record)) return;
      context.fillRect(left - 1, y + 6, 2, ROW_HEIGHT + 2);
      if (state === "paused") write(state, (at + Math.min(view.to, states[i + 1]?.at ?? run.end)) / 2, colours.bad, 0);
      if (state === "ended") write(text.slice(client.length + 1), at, colours.ink, 4);
    });
    for (const id of view.marked) {
      const operation = run.operationsById.get(id), { fields, at, end } = operation;
      if (!isShown({ client: laneOf(operation), at }) || view.x(end) - view.x(at) > TEXT_WIDTH_MIN) continue;
      if (fields.number) write(String(fields.number), at, colours.ink, 0); // the story has the same numbers
      else write(operationText(fields), at, colours.ink, 0);
    }
  }
}
