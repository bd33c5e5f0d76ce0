// Shows what Consul's API adds to the store: the list of sessions, and the holder and the flags of a key.
// @ts-check
import { getText, pathOf } from "./api.js";
import { h, plural, setText } from "./dom.js";

/**
 * @typedef {object} Session A session, as Consul's API returns it.
 * @property {string} ID
 * @property {string} Name any text that a client has chosen
 * @property {string} Node
 * @property {string} TTL
 * @property {number} LockDelay in nanoseconds
 * @property {string} Behavior "release" or "delete"
 * @property {number} CreateIndex
 */

/**
 * @typedef {object} Marks
 * @property {string} flags a decimal number with up to 64 bits
 * @property {string} [holder] the id of the session that has locked the key
 * @property {string} [name] the name of this session; missing if the session belongs to another token
 */

const READ_MS = 2000;
const ITEMS_MAX = 200;
const NS_PER_SECOND = 1e9;

const panel = /** @type {HTMLElement} */ (document.getElementById("sessions"));
const note = document.getElementById("sessions-note");
const list = /** @type {HTMLElement} */ (document.getElementById("sessions-list"));

let nextRead = 0; // the time from which the list may be read again
let shown = ""; // the response that the list shows

/** @param {Session} session */
function createItem(session) {
  const end = session.Behavior === "delete" ? "deletes" : "releases";
  return h("li", {},
    h("h3", { className: session.Name === "" ? "muted" : "" }, session.Name || "(no name)"),
    h("p", { className: "mono" }, session.ID),
    h("p", { className: "muted" }, `Node ${session.Node} · TTL ${session.TTL || "none"} · `
      + `lock delay ${session.LockDelay / NS_PER_SECOND} s · its end ${end} its keys`));
}

/**
 * Updates the list of sessions. A cluster without sessions gets neither the list nor its requests.
 * @param {number} count the number of sessions at this node
 */
export async function showSessions(count) {
  if (count === 0) panel.hidden = true;
  if (count === 0 || Date.now() < nextRead) return;
  nextRead = Infinity;
  try {
    const text = await getText("/v1/session/list?stale");
    const sessions = /** @type {Session[]} */ (JSON.parse(text)).sort((a, b) => a.CreateIndex - b.CreateIndex);
    if (text !== shown) list.replaceChildren(...sessions.slice(0, ITEMS_MAX).map(createItem));
    shown = text;
    setText(note, plural(sessions.length, "session")
      + (sessions.length > ITEMS_MAX ? `; the oldest ${ITEMS_MAX} are shown` : ""));
    panel.hidden = sessions.length === 0;
  } catch (error) {
    setText(note, `The list may be outdated: ${error instanceof Error ? error.message : error}`);
  }
  nextRead = Date.now() + READ_MS;
}

// Each token sees other sessions.
addEventListener("token-changed", () => {
  list.replaceChildren();
  panel.hidden = true;
  shown = "";
});

/**
 * Reads the holder and the flags of a key.
 * @param {string} key
 * @returns {Promise<Marks>}
 */
export async function readMarks(key) {
  const text = await getText("/v1" + pathOf(key));
  const [entry] = JSON.parse(text.replace(/,"Flags":(\d+),/, ',"Flags":"$1",')); // a number would lose digits
  if (entry.Session === undefined) return { flags: entry.Flags };
  const sessions = await getText("/v1/session/info/" + entry.Session).then(JSON.parse, () => []);
  return { flags: entry.Flags, holder: entry.Session, name: sessions[0]?.Name };
}

/**
 * Describes marks in words.
 * @param {Marks} marks
 * @returns {(string | HTMLElement)[]} nothing if the key has neither a holder nor flags
 */
export function describeMarks({ flags, holder, name }) {
  const parts = [];
  if (holder) parts.push("Locked by the session ", h("code", {}, holder));
  if (name) parts.push(" (", h("bdi", {}, name), ")");
  if (flags !== "0") parts.push(holder ? " · flags " : "Flags ", h("code", {}, flags));
  return parts;
}
