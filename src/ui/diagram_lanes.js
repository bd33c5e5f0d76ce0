// @ts-check
// Draws the frame of the space-time diagram: the axis, the lanes of the nodes with their faults, the violation, the
// selection, and the overview of the whole run.

import { AXIS_HEIGHT, NEAR, OVERVIEW_HEIGHT, ROW_HEIGHT, contextOf, drawText, drawTriangle } from "./diagram_view.js";
import { firstAfter } from "./run.js";

/** @typedef {import("./diagram_view.js").View} View */
/** @typedef {import("./diagram_view.js").Item} Item */
/** @typedef {[string, number, number, string]} Label a text, its x, its y and its colour */

/** @type {Record<string, string | undefined>} a fault of a link -> the sign before its peers */
const LINK_SIGNS = { cut: "✂ ", reconnect: "+ " };

/**
 * Returns a round step for the axis, so that there are at most `count` steps in `span`.
 * @param {number} span
 * @param {number} count
 */
function axisStep(span, count) {
  const power = 10 ** Math.floor(Math.log10(span / count));
  return [1, 2, 5, 10].map((factor) => factor * power).find((step) => span / step <= count) ?? 10 * power;
}

/**
 * @param {number} ms
 * @param {number} step
 */
function axisText(ms, step) {
  return (ms / 1000).toFixed(Math.max(0, 3 - Math.floor(Math.log10(step)))) + " s";
}

/**
 * @param {View} view
 * @param {CanvasRenderingContext2D} context
 */
export function drawAxis(view, context) {
  const { colours } = view;
  const step = axisStep(view.to - view.from, Math.max(2, (view.width - view.gutter) / 110));
  context.fillStyle = colours.muted;
  context.strokeStyle = colours.line;
  context.lineWidth = 1;
  context.beginPath();
  for (let at = Math.ceil(view.from / step) * step; at <= view.to; at += step) {
    const x = Math.round(view.x(at)) + 0.5;
    context.moveTo(x, AXIS_HEIGHT - 8);
    context.lineTo(x, view.height);
    const text = axisText(at, step);
    if (x + 4 + context.measureText(text).width < view.width) context.fillText(text, x + 4, AXIS_HEIGHT / 2 - 2);
  }
  context.stroke();
}

/**
 * Draws the lane of a node: a thick bar for a leader, a striped bar for a candidate, a thin line for a follower, and a
 * dotted line while the node is down.
 * @param {View} view
 * @param {CanvasRenderingContext2D} context
 * @param {string} id
 * @param {number} lane
 * @param {Label[]} texts
 */
export function drawLane(view, context, id, lane, texts) {
  const { colours } = view;
  const { periods } = view.run.histories.get(id);
  const y = view.laneY(lane);
  context.globalAlpha = view.hiddenNodes.has(id) ? 0.25 : 1;
  for (let i = Math.max(0, firstAfter(periods, view.from) - 1); i < periods.length; i++) {
    const period = periods[i];
    if (period.at > view.to) break;
    const x1 = Math.max(view.gutter, view.x(period.at));
    const x2 = Math.min(view.width, view.x(periods[i + 1]?.at ?? view.run.end));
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

/**
 * @param {View} view
 * @param {CanvasRenderingContext2D} context
 */
export function drawFaults(view, context) {
  const { colours, run } = view;
  const lanes = new Map(run.nodes.map((id, i) => [id, i]));
  const used = new Map(); // the right end of the last text on each lane
  context.font = "bold 11px " + view.font;
  for (let i = firstAfter(run.faults, view.from - 1); i < run.faults.length; i++) {
    const fault = run.faults[i];
    if (fault.at > view.to) break;
    const lane = lanes.get(fault.node);
    if (lane === undefined) continue;
    const x = view.x(fault.at), y = view.laneY(lane) - 17;
    drawTriangle(view, context, x, y + 4);
    if (x < (used.get(lane) ?? 0)) continue;
    const sign = LINK_SIGNS[fault.fault];
    const together = run.faults.slice(i, firstAfter(run.faults, view.timeAt(x + NEAR)))
      .filter((other) => other.fault === fault.fault && other.node === fault.node);
    const text = sign ? sign + [...new Set(together.map(({ peer }) => peer))].join(" ")
      : fault.fault.replaceAll("_", " ");
    drawText(view, context, text, x - 4, y - 3, colours.bad);
    used.set(lane, x + context.measureText(text).width + 6);
  }
  context.font = "11px " + view.font;
}

/**
 * The lines that the scenario has printed are small triangles on the axis.
 * @param {View} view
 * @param {CanvasRenderingContext2D} context
 */
export function drawMarks(view, context) {
  const { marks } = view.run;
  context.fillStyle = view.colours.muted;
  for (let i = firstAfter(marks, view.from); i < marks.length && marks[i].at <= view.to; i++) {
    const x = view.x(marks[i].at);
    context.beginPath();
    context.moveTo(x - 4, AXIS_HEIGHT - 7);
    context.lineTo(x + 4, AXIS_HEIGHT - 7);
    context.lineTo(x, AXIS_HEIGHT);
    context.fill();
  }
}

/**
 * @param {View} view
 * @param {CanvasRenderingContext2D} context
 */
export function drawViolation(view, context) {
  const { violation } = view.run;
  if (!violation || violation.at > view.to || violation.at < view.from) return;
  const x = view.x(violation.at), lane = view.run.nodes.indexOf(violation.node);
  context.strokeStyle = context.fillStyle = view.colours.bad;
  context.lineWidth = 2;
  context.beginPath();
  context.moveTo(x, AXIS_HEIGHT);
  context.lineTo(x, view.height);
  context.stroke();
  if (lane >= 0) {
    context.lineWidth = 3;
    context.beginPath();
    context.arc(x, view.laneY(lane), 13, 0, 7);
    context.stroke();
  }
  const text = violation.rule ? "broken rule: " + violation.rule
    : violation.client ? violation.client + " fails" : "the scenario fails";
  context.font = "bold 11px " + view.font;
  const width = context.measureText(text).width + 12;
  const left = Math.max(view.gutter, Math.min(x - width / 2, view.width - width));
  context.fillRect(left, AXIS_HEIGHT - 10, width, 16);
  context.fillStyle = view.colours.panel;
  context.fillText(text, left + 6, AXIS_HEIGHT - 1.5);
  context.font = "11px " + view.font;
}

/**
 * @param {View} view
 * @param {CanvasRenderingContext2D} context
 */
export function drawSelection(view, context) {
  const { colours, selection } = view;
  const x = view.x(view.at);
  context.strokeStyle = colours.accent;
  context.lineWidth = 1.5;
  context.setLineDash([5, 3]);
  context.beginPath();
  context.moveTo(x, AXIS_HEIGHT - 6);
  context.lineTo(x, view.height);
  context.stroke();
  context.setLineDash([]);
  const message = selection?.kind === "send" ? selection : selection?.message;
  if (message !== undefined) {
    const i = view.run.nodes.indexOf(message.from), j = view.run.nodes.indexOf(message.to);
    context.lineWidth = 4;
    context.beginPath();
    context.moveTo(view.x(message.at), view.laneY(i));
    context.lineTo(view.x(message.arrived ?? message.lost ?? view.run.end), view.laneY(j));
    context.stroke();
  } else if (selection?.kind === "operation" && selection.row !== undefined) {
    const left = view.x(selection.at);
    context.lineWidth = 2.5;
    context.strokeRect(left - 2, view.rowY(selection.row) - 2, Math.max(2, view.x(selection.end) - left) + 4,
      ROW_HEIGHT + 1);
  } else if (selection?.node !== undefined) {
    context.lineWidth = 2.5;
    context.beginPath();
    context.arc(view.x(selection.at), view.laneY(view.run.nodes.indexOf(selection.node)), 9, 0, 7);
    context.stroke();
  }
}

/**
 * Draws an overview of the whole run, with the leaders, the faults and the visible time range.
 * @param {View} view
 */
export function drawOverview(view) {
  const { run, colours, ratio, width } = view;
  const context = contextOf(view.overview);
  const scale = (width - view.gutter) / Math.max(1e-9, run.end - run.begin);
  /** @param {number} at */
  const place = (at) => view.gutter + (Math.min(Math.max(at, run.begin), run.end) - run.begin) * scale;
  context.setTransform(ratio, 0, 0, ratio, 0, 0);
  if (view.overviewImage === null) {
    context.clearRect(0, 0, width, OVERVIEW_HEIGHT);
    const height = (OVERVIEW_HEIGHT - 6) / Math.max(1, run.nodes.length);
    run.nodes.forEach((id, lane) => {
      /** @type {Item[]} */
      const periods = run.histories.get(id).periods;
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
    view.overviewImage = context.getImageData(0, 0, view.overview.width, view.overview.height);
  } else {
    context.putImageData(view.overviewImage, 0, 0);
  }
  const left = place(view.from), right = Math.max(left + 3, place(view.to));
  context.fillStyle = colours.accent;
  context.globalAlpha = 0.14;
  context.fillRect(left, 0, right - left, OVERVIEW_HEIGHT);
  context.globalAlpha = 1;
  context.strokeStyle = colours.accent;
  context.lineWidth = 1.5;
  context.strokeRect(left, 0.75, right - left, OVERVIEW_HEIGHT - 1.5);
}
