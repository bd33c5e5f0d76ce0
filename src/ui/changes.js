// @ts-check
// Shows the recent changes of one key. The node must search its whole history for them, so they are read only while
// the section is open.
import { ApiError, get, reasonOf } from "./api.js";
import { h, setText } from "./dom.js";
import { bytesOf, hexPairs, linkTo } from "./formats.js";

const CHANGES_MAX = 20;
const TEXT_CHARS_MAX = 200; // longer values are cut
const BINARY_BYTES_MAX = 32;
const REQUESTS_MAX = 32; // for one update; a response has up to 4 MiB

/**
 * @typedef {import("./formats.js").Value} Value
 * @typedef {Value & {op: string, reason?: string, previous?: ?Value}} Change
 */

/**
 * @param {Value} entry
 * @returns {string} the beginning of the value; in hex if it is not text
 */
function previewOf(entry) {
  const { value } = entry;
  if (value !== undefined) return value.length > TEXT_CHARS_MAX ? value.slice(0, TEXT_CHARS_MAX) + "…" : value;
  const bytes = bytesOf(entry);
  return hexPairs(bytes.subarray(0, BINARY_BYTES_MAX)) + (bytes.length > BINARY_BYTES_MAX ? " …" : "");
}

/**
 * @param {string} key
 * @param {Change & {index: number}} change
 * @returns {HTMLElement}
 */
function itemOf(key, change) {
  const verb = change.reason ?? (change.previous ? "changed" : "created");
  /** @type {(label: string, value: Value, at: number) => HTMLElement} */
  const line = (label, value, at) => h("p", {}, h("span", { className: "muted" }, label),
    value.value === "" ? h("span", { className: "muted" }, "(empty)") : h("code", {}, previewOf(value)),
    h("a", { href: linkTo(key, at), "aria-label": `Whole value ${label} version ${change.index}` }, "Whole value"));
  return h("li", {}, h("b", {}, `Version ${change.index}: ${verb}`),
    change.previous && line("before", change.previous, change.index - 1),
    change.op === "put" && line("after", change, change.index));
}

/**
 * Creates the section for a key. Call `update` to add the latest changes.
 * @param {string} key
 * @returns {{element: HTMLElement, update: () => Promise<void>}}
 */
export function createChanges(key) {
  const list = h("ul");
  const note = h("p", { className: "muted" }, "Loading…");
  const element = /** @type {HTMLDetailsElement} */ (h("details", { className: "changes", ontoggle: update },
    h("summary", {}, "Recent changes"), list, note));
  let after = 0, isReading = false, isBehind = false;

  async function readMore() {
    try {
      /** @type {{events: {index: number, changes: Change[]}[], index: number}} */
      const { events, index } = await get(`/watch?key=${encodeURIComponent(key)}&after=${after}&previous=true&wait=0s`);
      const changes = events.flatMap(event => event.changes.map(change => ({ ...change, index: event.index })));
      list.prepend(...changes.slice(-CHANGES_MAX).reverse().map(change => itemOf(key, change)));
      while (list.children.length > CHANGES_MAX) list.lastChild?.remove();
      after = index;
      return events.length > 0;
    } catch (error) {
      if (!(error instanceof ApiError) || error.code !== "compacted") throw error;
      // A busy node drops its oldest changes all the time, so a repeated attempt aims ahead of them.
      const oldest = error.body.first_index - 1;
      const last = after > 0 ? (await get("/status")).last_applied : oldest;
      after = oldest + Math.ceil((last - oldest) / 4);
      list.replaceChildren(); // the list must have no gap
      return true;
    }
  }

  async function update() {
    isBehind = true;
    if (isReading || !element.open) return;
    isReading = true;
    try {
      for (let requests = 0; isBehind && requests < REQUESTS_MAX && element.isConnected; requests++) {
        isBehind = false;
        if (await readMore()) isBehind = true;
      }
      if (isBehind) setText(note, "There are newer changes, which have not been read yet.");
      else if (list.children.length === 0) setText(note, "The history of this node has no change of this key.");
      else setText(note, `The latest changes in the history of this node, at most ${CHANGES_MAX}.`);
    } catch (error) {
      setText(note, `The changes could not be read: ${reasonOf(/** @type {Error} */ (error))}`);
    }
    isReading = false;
  }

  return { element, update };
}
