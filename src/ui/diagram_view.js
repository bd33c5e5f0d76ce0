// @ts-check
// What the parts of the space-time diagram share: its state, its measures, and how it draws texts and faults.

/** @typedef {Record<string, any>} Item a record of the recording, or an operation */
/**
 * The parts of `Run` (run.js) that the diagram draws.
 * @typedef {object} Recording
 * @property {number} begin
 * @property {number} end
 * @property {string[]} nodes
 * @property {Map<string, any>} histories
 * @property {Item[]} messages
 * @property {Item[]} operations
 * @property {Map<number | string, any>} operationsById
 * @property {Item[]} faults
 * @property {Item[]} requestFaults
 * @property {Item[]} programs
 * @property {Item[]} marks
 * @property {Item | null} violation
 */
/**
 * The parts of `Diagram` (diagram.js) that the drawing functions use. Times are milliseconds, and places are pixels.
 * @typedef {object} View
 * @property {Recording} run
 * @property {number} from the first time in view
 * @property {number} to the last time in view
 * @property {number} at the chosen moment
 * @property {Item | null} selection
 * @property {Set<string>} hidden names of message groups, and "repeats" for the heartbeats of programs
 * @property {Set<string>} hiddenNodes
 * @property {((record: Item) => boolean) | null} isMatch the filter
 * @property {(record: Item) => boolean} isVisible
 * @property {Set<number | string>} marked ids of operations that explain the violation
 * @property {string[]} ownLanes the clients that have their own lanes
 * @property {import("./locks.js").Hold[]} holds
 * @property {{key: string, row: number, holds: import("./locks.js").Hold[], holders: string[]}[]} lockLanes
 * @property {Record<string, string>} colours
 * @property {string} font
 * @property {number} ratio pixels of the device per pixel
 * @property {number} width
 * @property {number} height
 * @property {number} gutter the width of the labels
 * @property {number} laneHeight
 * @property {(at: number) => number} x
 * @property {(x: number) => number} timeAt
 * @property {(lane: number) => number} laneY
 * @property {(row: number) => number} rowY
 * @property {Float64Array} starts for each message: when it was sent
 * @property {Float64Array} ends when it arrived or was lost
 * @property {Uint8Array} lanes 16 * the lane of its sender + the lane of its receiver
 * @property {Uint8Array} groups its index in MESSAGE_GROUPS
 * @property {number[]} shown the messages that the pointer can find
 * @property {{x: number, y: number, end: number}[]} texts the places of the crosses and of the texts on messages
 * @property {number} rows the number of rows of operations
 * @property {number} sharedRow the first row of the clients without their own lane
 * @property {Map<string, number>} firstRows a client with its own lane -> the row of its texts
 * @property {HTMLCanvasElement} narrowBars
 * @property {HTMLCanvasElement} overview
 * @property {ImageData | null} overviewImage the parts of the overview that do not depend on the view
 */

export const AXIS_HEIGHT = 30, ROW_HEIGHT = 15, OVERVIEW_HEIGHT = 34;
export const NEAR = 9; // how close the pointer must be to an item, in pixels

/** @param {HTMLCanvasElement} canvas */
export function contextOf(canvas) {
  return /** @type {CanvasRenderingContext2D} */ (canvas.getContext("2d"));
}

/**
 * @param {View} view
 * @param {CanvasRenderingContext2D} context
 * @param {string} text
 * @param {number} x
 * @param {number} y
 * @param {string} colour
 */
export function drawText(view, context, text, x, y, colour) {
  context.fillStyle = view.colours.panel;
  context.globalAlpha = 0.85;
  context.fillRect(x - 2, y - 6.5, context.measureText(text).width + 4, 12);
  context.globalAlpha = 1;
  context.fillStyle = colour;
  context.fillText(text, x, y);
}

/**
 * @param {View} view
 * @param {CanvasRenderingContext2D} context
 * @param {number} x
 * @param {number} top
 */
export function drawTriangle(view, context, x, top) {
  context.fillStyle = view.colours.bad;
  context.beginPath();
  context.moveTo(x, top + 8);
  context.lineTo(x - 4.5, top);
  context.lineTo(x + 4.5, top);
  context.fill();
}
