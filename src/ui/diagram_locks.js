// @ts-check
// Draws who held which lock in the space-time diagram, as bars below the lanes of the programs.

import { ROW_HEIGHT, drawText } from "./diagram_view.js";

/** @typedef {import("./diagram_view.js").View} View */
/** @typedef {import("./locks.js").Hold} Hold */

const LOCK_KEYS_MAX = 3, LOCK_ROWS_MAX = 4; // the keys that get a lane, and the rows of each
const STRIPE = 5; // the distance between two stripes, in pixels

/**
 * Gives each lock an empty row, a row for its name, and a row for each holder. The locks that were lost come first.
 * @param {View} view
 * @param {number} row the first free row
 * @returns {number} the next free row
 */
export function placeHolds(view, row) {
  const lost = view.holds.filter(({ until, unawareUntil }) => unawareUntil > until);
  const keys = [...new Set([...lost, ...view.holds].map(({ key }) => key))].slice(0, LOCK_KEYS_MAX);
  view.lockLanes = keys.map((key) => {
    const holds = view.holds.filter((hold) => hold.key === key);
    const holders = [...new Set(holds.map(({ holder }) => holder))];
    const lane = { key, row: ++row, holds, holders: holders.length > LOCK_ROWS_MAX ? ["holders"] : holders };
    row += 1 + lane.holders.length;
    return lane;
  });
  return row;
}

/**
 * A bar is solid while the holder has the lock, and an outline during the lock delay. It has red stripes while the
 * holder does not know that its lock has ended.
 * @param {View} view
 * @param {CanvasRenderingContext2D} context
 */
export function drawHolds(view, context) {
  const { colours, gutter } = view, height = ROW_HEIGHT - 3;
  /** @param {number} at */
  const place = (at) => Math.max(gutter - 2, Math.min(view.x(at), view.width + 2));
  for (const { row, holds, holders } of view.lockLanes) {
    context.fillStyle = colours.line;
    context.fillRect(gutter, view.rowY(row) - 7, view.width, 1);
    for (const hold of holds) {
      if (hold.at > view.to || Math.max(hold.unawareUntil, hold.until + hold.delay) < view.from) continue;
      const i = Math.max(0, holders.indexOf(hold.holder)), y = view.rowY(row + 1 + i);
      const left = place(hold.at), right = Math.max(left + 3, place(hold.until)), end = place(hold.unawareUntil);
      /** @type {(text: string, from: number, to: number, colour: string) => boolean} */
      const writeInside = (text, from, to, colour) => {
        if (context.measureText(text).width + 8 > to - from) return false;
        context.fillStyle = colour;
        context.fillText(text, from + 4, y + 6.5);
        return true;
      };
      context.fillStyle = colours.lock;
      context.fillRect(left, y, right - left, height);
      const held = holders.includes(hold.holder) ? "holds the lock" : hold.holder;
      const hasText = writeInside(held, left, right, colours["operation-text"]);
      if (hold.delay > 0) {
        const free = place(hold.until + hold.delay), top = view.rowY(row);
        context.strokeStyle = colours.muted;
        context.lineWidth = 1;
        context.strokeRect(right + 0.5, top + 0.5, Math.max(0, free - right - 1), height - 1);
        if (free - right > context.measureText("lock delay").width + 8)
          drawText(view, context, "lock delay", right + 4, top + 6.5, colours.muted);
      }
      const isUnaware = hold.unawareUntil > hold.until;
      if (isUnaware) {
        context.fillStyle = colours.bad;
        for (let x = right + 1; x < Math.max(end, right + 2); x += STRIPE) context.fillRect(x, y, 2, height);
      }
      const text = isUnaware ? "has lost it, but goes on" : held, { width } = context.measureText(text);
      const colour = isUnaware ? colours.bad : colours.ink, last = Math.max(right, end);
      if (isUnaware && end - right > width + 32) {
        context.clearRect(right + 14, y, width + 8, height);
        drawText(view, context, text, right + 18, y + 6.5, colour);
      } else if (holds.length > holders.length * 2 || hasText && !isUnaware) continue; // texts would cover other bars
      else if (last + width + 6 < view.width) drawText(view, context, text, last + 6, y + 6.5, colour);
      else if (hasText) drawText(view, context, text, last - width, view.rowY(row) + 6.5, colour);
      else drawText(view, context, text, left - width - 6, y + 6.5, colour);
    }
  }
}
