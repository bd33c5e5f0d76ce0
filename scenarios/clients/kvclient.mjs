// @ts-check
// A request function for kvserver, to copy into your Node.js project. It reads the same environment variables as kvctl.
import { randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { env } from "node:process";
import { text as readText } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";

const [ca, cert, key] = [env.KVSERVER_CA, env.KVSERVER_CLIENT_CERT, env.KVSERVER_CLIENT_KEY]
  .map(file => file ? readFileSync(file) : undefined);
const NODES = (env.KVSERVER_ENDPOINTS || "127.0.0.1:7000").split(/[,\s]+/).filter(Boolean)
  .map(node => new URL((ca || node.startsWith("https://") ? "https://" : "http://") + node.split("://").pop()));
const OUTCOMES = ["condition_failed", "cas_failed", "out_of_range", "lease_not_found", "compacted"];
let cluster = ""; // the id of the first cluster that answered; versions and leases are valid only there
/** @type {{client: string, seq: number, at: number}[]} client id, last seq and node; each serves one call at a time */
const idle = [];

/**
 * Sends a request once. The status is 0 if no complete response arrives.
 * @param {URL} node @param {https.RequestOptions} options @param {string} data
 * @returns {Promise<{status: number, text: string, headers: http.IncomingHttpHeaders}>}
 */
const send = (node, options, data) => new Promise(resolve => {
  const fail = (/** @type {Error} */ error) => resolve({ status: 0, text: String(error), headers: {} });
  const request = (node.protocol === "https:" ? https : http).request(node, { ...options, ca, cert, key }, response => {
    const { statusCode: status = 0, headers } = response;
    readText(response).then(text => resolve({ status, text, headers }), fail);
  });
  request.on("timeout", () => request.destroy(new Error("timed out"))).on("error", fail).end(data);
});

/**
 * Sends a JSON request, such as kv("GET", "/kv", null, { prefix: "a/" }), and retries it safely with its own client id.
 * @param {string} method
 * @param {string} path not percent-encoded, and without URL parameters
 * @param {unknown} [body]
 * @param {{headers?: Record<string, string>, timeout?: number, retryFor?: number, [name: string]: unknown}} [options]
 *   All others are URL parameters. `timeout` (per attempt), `retryFor` (below 300 for writes) and `wait` are seconds.
 * @returns {Promise<any>} the JSON response, plus `raft_index` and `etag`. Its `ok` is false for a missing key, 304 and
 *   OUTCOMES. Other errors throw; a write may then have been applied.
 */
export async function kv(method, path, body, { headers = {}, timeout = 7, retryFor = 240, ...parameters } = {}) {
  if (/\?(raw$|raw&|(ttl|ttl_ms|lease|at|read|mode|forward|min_index)=)/.test(path)) {
    throw new TypeError(`${path}: the parameters would become part of the key; pass them as options`);
  }
  const query = new URLSearchParams("forward=true&mode=sync&read=readindex");
  for (const [name, value] of Object.entries(parameters)) if (value != null) query.set(name, String(value));
  const wait = path === "/watch" ? Number((query.get("wait") ?? "30").replace(/s$/, "")) : 0;
  if (Number.isNaN(wait)) throw new TypeError("wait: expected seconds");
  if (path === "/watch") query.set("wait", `${wait.toFixed(3)}s`);
  const target = `${path.split("/").map(encodeURIComponent).join("/")}?${query}`;
  const data = body == null ? "" : JSON.stringify(body), deadline = performance.now() + (wait + retryFor) * 1000;
  const session = idle.pop() ?? { client: randomUUID(), seq: 0, at: 0 };
  const fields = Object.entries({ // the same for all attempts
    "X-Client-Id": session.client, "X-Seq": ++session.seq, "Content-Length": Buffer.byteLength(data),
    "X-Token": env.KVSERVER_TOKEN, "X-Cluster": cluster, ...headers,
  }).filter(([, value]) => value);
  const options = { method, path: target, timeout: (timeout + wait) * 1000, headers: Object.fromEntries(fields) };
  try {
    for (let attempts = 1; ; attempts++) {
      const { status, text, headers } = await send(NODES[session.at], options, data);
      const reply = text && headers["content-type"] === "application/json" ? JSON.parse(text) : null;
      const code = reply?.err_code, isMissing = code === "not_found" && path.startsWith("/kv/");
      if (status === 200 && reply || status === 304 || isMissing || OUTCOMES.includes(code)) {
        const index = Number(headers["x-raft-index"] ?? reply?.index ?? 0);
        if (index) cluster ||= String(headers["x-cluster"] ?? "");
        return { ok: status === 200, raft_index: index, etag: headers.etag, ...reply };
      }
      const problem = `${method} ${path} at ${NODES[session.at].host}: ${text || status}`;
      if (![0, 408, 429, 502, 503, 504].includes(status) && code !== "removed") throw new Error(problem);
      session.at = (session.at + 1) % NODES.length;
      if (performance.now() >= deadline) throw new Error(problem);
      if (attempts % 10 === 0) console.warn(`still retrying ${problem}`);
      await sleep(Math.min(20 * attempts, 1000));
    }
  } finally {
    idle.push(session);
  }
}
