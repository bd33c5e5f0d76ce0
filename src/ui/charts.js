// Charts of the last 15 minutes. The page reads /metrics of the node every two seconds, and keeps the values itself. So
// the node needs neither time nor memory for charts while no page is visible.
import { getText } from "./api.js";
import { bytesText, h, setText, svg } from "./dom.js";

const SPAN_MS = 15 * 60000;
const SPAN_MIN_MS = 60000; // the first minute fills the whole width
const SAMPLE_MS = 2000;
const HEIGHT = 110;
const LEFT = 48; // for the labels of the vertical axis
const BOTTOM = 18;

const samples = []; // {at, metrics, values}, oldest first

// ---- samples ----

// Matches only the metrics that the page needs.
const LINE = /^(kvserver_(?:http_request|raft|state|wal_fsync|sessions)\w*)(?:\{(.*)\})? (\S+)$/gm;

// Parses the text of /metrics. Returns nested objects: metric name -> labels -> value.
function parse(text) {
  const metrics = {};
  for (const [, name, labels, value] of text.matchAll(LINE)) {
    (metrics[name] ??= {})[labels ?? ""] = Number(value);
  }
  return metrics;
}

// A call of gRPC has the route of the same call in JSON.
const isRead = labels => /^method="GET",route="(\/v1)?\/kv|route="(\/kv\/mget|\/v3\/kv\/range)"/.test(labels);
const isWrite = labels => /route="(\/v[13])?\/(kv|txn)/.test(labels) && !isRead(labels);
const canBlock = labels => labels.startsWith('method="GET",route="/v1/'); // such a read can wait for minutes

function increase(now, before, name, filter = () => true) {
  let sum = 0;
  for (const [labels, value] of Object.entries(now[name] ?? {})) {
    if (filter(labels)) sum += Math.max(0, value - (before[name]?.[labels] ?? 0));
  }
  return sum;
}

// Returns a quantile, in seconds, of the observations that a histogram gained between the samples `before` and `now`.
// `fraction` is from 0 to 1. Returns null if there are no new observations. Assumes that the observations in a bucket
// are spread evenly.
function quantile(now, before, name, fraction, filter) {
  const buckets = new Map(); // upper bound -> number of observations up to it
  for (const [labels, value] of Object.entries(now[name + "_bucket"] ?? {})) {
    if (filter && !filter(labels)) continue;
    const bound = Number(labels.match(/le="([^"]+)"/)[1].replace("+Inf", "Infinity"));
    buckets.set(bound, (buckets.get(bound) ?? 0) + value - (before[name + "_bucket"]?.[labels] ?? 0));
  }
  const total = buckets.get(Infinity) ?? 0;
  let low = 0, below = 0;
  if (total <= 0) return null;
  for (const [bound, count] of [...buckets].sort(([a], [b]) => a - b)) {
    if (count >= fraction * total) {
      return bound === Infinity ? low : low + (bound - low) * (fraction * total - below) / (count - below);
    }
    low = bound;
    below = count;
  }
  return null;
}

function evaluate(now, before, seconds) {
  const value = name => now[name]?.[""] ?? null;
  const requests = "kvserver_http_request_duration_seconds", fsync = "kvserver_wal_fsync_duration_seconds";
  const isRequest = labels => (isRead(labels) || isWrite(labels)) && !canBlock(labels);
  return {
    writes: increase(now, before, "kvserver_raft_applied_total") / seconds,
    reads: increase(now, before, "kvserver_http_requests_total", isRead) / seconds,
    p50: quantile(now, before, requests, 0.5, isRequest),
    p99: quantile(now, before, requests, 0.99, isRequest),
    fsync50: quantile(now, before, fsync, 0.5),
    fsync99: quantile(now, before, fsync, 0.99),
    lag: value("kvserver_raft_last_index") - value("kvserver_raft_commit_index"),
    keys: value("kvserver_state_keys"),
    bytes: value("kvserver_state_bytes"),
  };
}

// Reads the metrics, unless the last sample is less than SAMPLE_MS old.
export async function takeSample() {
  const last = samples.at(-1);
  if (last && Date.now() - last.at < SAMPLE_MS) return;
  const metrics = parse(await getText("/metrics"));
  const at = Date.now();
  const isRestarted = last && increase(last.metrics, metrics, "kvserver_raft_applied_total") > 0;
  const values = last && !isRestarted ? evaluate(metrics, last.metrics, (at - last.at) / 1000)
    : { ...evaluate(metrics, metrics, 1), writes: null, reads: null }; // there is nothing yet to compare with
  samples.push({ at, metrics, values });
  if (last) last.metrics = null;
  while (samples[0].at < at - SPAN_MS) samples.shift();
}

// Returns the number of sessions of Consul's API in the last sample.
export function sessionsCount() {
  return samples.at(-1)?.metrics.kvserver_sessions?.[""] ?? 0;
}

// ---- numbers as text ----

const countText = value => value < 10 && value % 1 !== 0 ? value.toFixed(1) : Math.round(value).toLocaleString("en");
const rateText = value => `${countText(value)}/s`;

function durationText(seconds) {
  const [value, unit] = seconds < 0.001 ? [seconds * 1e6, "µs"] : seconds < 1 ? [seconds * 1e3, "ms"] : [seconds, "s"];
  return `${value < 10 ? Number(value.toFixed(1)) : Math.round(value)} ${unit}`;
}

// Returns the smallest of 1, 2, 4, 10, 20, ... that is not below `value`. For bytes, rounds up to a power of 2.
function roundUp(value, text) {
  if (text === bytesText) return 2 ** Math.ceil(Math.log2(Math.max(value, 2048)));
  if (text !== durationText) value = Math.max(value, 4);
  const power = 10 ** Math.floor(Math.log10(Math.max(value, 1e-5)));
  return [1, 2, 4, 10].map(step => step * power).find(step => step >= value * 0.9999);
}

// ---- the charts ----

const charts = [
  {
    title: "Writes in the cluster, reads from this node", text: rateText,
    lines: [["writes", "writes"], ["reads", "reads"]],
  },
  { title: "Response time", text: durationText, lines: [["p50", "median"], ["p99", "99 %"]], none: "no requests" },
  {
    title: "Sync to disk", text: durationText, lines: [["fsync50", "median"], ["fsync99", "99 %"]],
    none: "nothing written",
  },
  { title: "Entries not committed yet", text: countText, lines: [["lag", "entries"]] },
  { title: "Keys", text: countText, lines: [["keys", "keys"]] },
  { title: "Size of all keys and values", text: bytesText, lines: [["bytes", "size"]] },
];
let chosen = null; // the time whose values are shown; null: now

const root = document.getElementById("charts");
const note = document.getElementById("charts-note");

function range() {
  const end = samples.at(-1).at;
  return [Math.min(samples[0].at, end - SPAN_MIN_MS), end];
}

function choose(at) {
  const [start, end] = range();
  chosen = at === null || at >= end ? null : Math.max(start, at);
  showCharts();
}

function create(chart) {
  chart.legend = h("p", { className: "legend" });
  chart.picture = svg("svg", { role: "slider", tabindex: 0, "aria-label": `${chart.title}: time`, height: HEIGHT });
  const timeAt = event => {
    const box = chart.picture.getBoundingClientRect();
    const [start, end] = range();
    return start + (event.clientX - box.left - LEFT) / (box.width - LEFT) * (end - start);
  };
  chart.picture.addEventListener("pointermove", event => choose(timeAt(event)));
  chart.picture.addEventListener("pointerleave", () => choose(null));
  chart.picture.addEventListener("keydown", event => {
    const step = { ArrowLeft: -SAMPLE_MS, ArrowRight: SAMPLE_MS, PageUp: -60000, PageDown: 60000 }[event.key];
    if (step) choose((chosen ?? range()[1]) + step);
    if (event.key === "Escape" || event.key === "End") choose(null);
    if (step) event.preventDefault();
  });
  return h("figure", { className: "panel" }, h("figcaption", {}, chart.title), chart.legend, chart.picture);
}

// Returns the SVG path of a line. The line has a gap where there is no value.
function pathOf(name, x, y) {
  let path = "", pen = "M";
  for (const { at, values } of samples) {
    const value = values?.[name] ?? null;
    if (value !== null) path += `${pen}${x(at).toFixed(1)} ${y(value).toFixed(1)}`;
    pen = value === null ? "M" : "L";
  }
  return path.replace(/(M[^ML]+)(?=M|$)/g, "$1h0.1"); // a single point is visible, too
}

function draw(chart, shown) {
  const width = chart.picture.clientWidth;
  const [start, end] = range();
  const all = samples.flatMap(({ values }) => chart.lines.map(([name]) => values?.[name] ?? 0));
  const top = roundUp(Math.max(...all), chart.text);
  const x = at => LEFT + (at - start) / (end - start) * (width - LEFT - 2);
  const y = value => 4 + (1 - value / top) * (HEIGHT - BOTTOM - 4);
  const minutes = Math.round((end - start) / 60000);
  const label = (text, attributes) => svg("text", attributes, text);
  chart.picture.replaceChildren(
    ...[0, 0.5, 1].map(part => svg("path", { class: "grid", d: `M${LEFT} ${y(part * top)}H${width}` })),
    ...[0.5, 1].map(part => label(chart.text(part * top), { x: LEFT - 6, y: y(part * top) + 4, "text-anchor": "end" })),
    label(`${minutes} min ago`, { x: LEFT, y: HEIGHT - 3 }),
    label("now", { x: width - 2, y: HEIGHT - 3, "text-anchor": "end" }),
    ...chart.lines.map(([name], i) => svg("path", { class: `line line-${i + 1}`, d: pathOf(name, x, y) })),
    ...chosen === null ? [] : [svg("path", { class: "moment", d: `M${x(chosen)} 0V${HEIGHT - BOTTOM}` })]);
  const texts = chart.lines.map(([name, title]) => {
    const value = shown?.[name] ?? null;
    return [value === null ? chart.none ?? "–" : chart.text(value), title];
  });
  const isEmpty = texts.every(([text]) => text === chart.none);
  chart.legend.replaceChildren(...isEmpty ? [h("span", { className: "muted" }, chart.none)]
    : texts.map(([text, title], i) => h("span", {}, chart.lines.length > 1 && h("i", { className: `key-${i + 1}` }),
      h("b", {}, text), chart.lines.length > 1 ? ` ${title}` : "")));
  const time = new Date(chosen ?? end).toLocaleTimeString();
  for (const [name, value] of Object.entries({
    valuemin: Math.round(start / 1000), valuemax: Math.round(end / 1000), valuenow: Math.round((chosen ?? end) / 1000),
    valuetext: `${time}: ${texts.map(pair => pair.join(" ")).join(", ")}`,
  })) chart.picture.setAttribute("aria-" + name, value);
}

// Draws all visible charts.
export function showCharts() {
  if (samples.length === 0 || root.offsetParent === null) return;
  if (root.childElementCount === 0) root.append(...charts.map(create));
  const shown = chosen === null ? samples.at(-1)
    : samples.reduce((best, sample) => Math.abs(sample.at - chosen) < Math.abs(best.at - chosen) ? sample : best);
  setText(note, chosen === null ? "" : new Date(shown.at).toLocaleTimeString());
  for (const chart of charts) draw(chart, shown.values);
}
addEventListener("resize", showCharts);
