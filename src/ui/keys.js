// The list of keys, as a tree: "/" separates the levels. The page loads only the open folders, and follows changes with
// GET /watch.
import { get, may, put, session } from "./api.js";
import { ask, field, h, setText } from "./dom.js";
import { readEvents } from "./events.js";
import { closeValue, focusValue, keyLabel, pauseValue, showValue } from "./value.js";

const PAGE_ITEMS = 100;
const REQUEST_KEYS = 500;
const LAST_BYTES = "\0%FF%FF%FF%FF";
const LIVE = "● Live";
const RETRY_MS = 2000;
const PROGRESS_MS = 1000; // the node sends an event at least this often
const SILENT_MS = 3000; // after this time without an event, the list is no longer shown as live
const BROKEN_MS = 20000; // after this further time, the stream is replaced
const FLASH_MS = 1500;
const CHECK_MS = 200; // after this time, the page checks once whether a folder has become empty

const root = document.getElementById("keys");
const search = h("input", { type: "search", autocomplete: "off", spellcheck: false, placeholder: "All keys" });
const live = h("span", { className: "muted", role: "status" });
const tree = h("div", { id: "tree" });
const place = document.getElementById("data");
const scans = "/kv?keys_only=true&limit=";

let top = null; // the Folder with the keys that begin with the text in `search`
let stream = null; // the AbortController that closes the stream of changes
let index = 0; // the list has all changes up to this log index
let cluster = null; // the id of the cluster that the list was read from
let attempt = 0; // grows with each `disconnect`, so that late responses are ignored
let timer; // for the next attempt, or for a silent stream
let shownRights = ""; // the session for which the controls were created, as JSON
let isOpen = false;
let openKey = null;

const encoder = new TextEncoder();

// Returns the bytes of a key. In a binary key, the bytes after the NUL are written as %XX.
function bytesOf(key) {
  const [text, rest = ""] = key.split("\0");
  return [...encoder.encode(text), ...rest.split("%").slice(1).map(hex => parseInt(hex, 16))];
}

// Compares keys as the cluster does: by their bytes.
function compare(first, second) {
  const a = bytesOf(first), b = bytesOf(second);
  const length = Math.min(a.length, b.length);
  for (let i = 0; i < length; i++) {
    if (a[i] !== b[i]) return a[i] - b[i];
  }
  return a.length - b.length;
}

// A folder: the keys with one prefix. `items` maps each key, and each subfolder's prefix (ending in "/"), to its
// element.
class Folder {
  constructor(prefix, shownFrom) {
    this.prefix = prefix;
    this.shownFrom = shownFrom; // the labels leave out the beginning of the keys
    this.items = new Map();
    this.folders = new Map(); // the open ones
    this.checked = new Set(); // folders that may have become empty
    this.deferred = null; // while items are loaded: the changes that have arrived meanwhile
    this.after = "";
    this.isComplete = false;
    this.more = h("button", { className: "plain more", onclick: () => this.loadMore() }, "Show more");
    this.list = h("ul");
    this.element = h("div", {}, this.list, this.more);
  }

  // Returns the item that contains a key: the key itself, or a folder.
  itemOf(key) {
    const slash = key.indexOf("/", this.prefix.length);
    return slash < 0 ? key : key.slice(0, slash + 1);
  }

  isFolder(item) {
    return item.length > this.prefix.length && item.endsWith("/");
  }

  /** Extends a visible folder. Changes wait for the response, which may be older and would otherwise undo them. */
  async loadMore() {
    if (this.deferred) return;
    const deferred = this.deferred = [];
    await this.load().catch(error => this.fail(error));
    this.deferred = null;
    for (const { op, key } of deferred) this.apply(op, key);
  }

  // Loads the next items, and returns the first response. Skips the content of folders, so that a folder with a million
  // keys costs one request.
  async load() {
    const goal = this.items.size + PAGE_ITEMS;
    let first;
    while (this.items.size < goal && !this.isComplete) {
      const query = `&prefix=${encodeURIComponent(this.prefix)}&after=${encodeURIComponent(this.after)}`;
      const page = await get(scans + REQUEST_KEYS + query);
      const start = this.after;
      first ??= page;
      this.isComplete = page.next === "";
      for (const { key } of page.entries) {
        const item = this.itemOf(key);
        if (!this.items.has(item)) {
          if (this.items.size === goal) {
            this.isComplete = false;
            break;
          }
          this.add(item, null);
        }
        this.after = this.isFolder(item) ? item + LAST_BYTES : key;
      }
      if (compare(this.after, start) <= 0) this.after = page.next; // keys in a folder can begin with LAST_BYTES
    }
    this.more.hidden = this.isComplete;
    return first;
  }

  /**
   * Reports a failed request, unless the folder is no longer shown.
   * @param {Error} error
   */
  fail(error) {
    if (isOpen && this.element.isConnected) showProblem(error);
  }

  add(item, before) {
    const label = keyLabel(item.slice(this.shownFrom) || item);
    const button = this.isFolder(item)
      ? h("button", { className: "item folder", "aria-expanded": "false", onclick: () => this.toggle(item) }, label)
      : h("a", { className: "item", href: "#key=" + encodeURIComponent(item), onclick: focusIfOpen }, label);
    const element = h("li", {}, button);
    if (item === openKey) button.setAttribute("aria-current", "true");
    element.item = item;
    this.items.set(item, element);
    this.list.insertBefore(element, before);
    return element;
  }

  async toggle(item) {
    const element = this.items.get(item);
    const open = !this.folders.has(item);
    element.firstChild.setAttribute("aria-expanded", open);
    if (open) {
      const folder = new Folder(item, item.length);
      this.folders.set(item, folder);
      element.append(folder.element);
      await folder.loadMore();
    } else {
      this.folders.get(item).element.remove();
      this.folders.delete(item);
    }
  }

  // Returns the first element whose item comes after `item`; undefined if there is none.
  elementAfter(item) {
    const elements = this.list.children;
    let low = 0, high = elements.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if (compare(elements[middle].item, item) > 0) high = middle;
      else low = middle + 1;
    }
    return elements[low];
  }

  // Updates the list after a key has changed. `op` is "put" or "delete".
  apply(op, key) {
    if (this.deferred) {
      this.deferred.push({ op, key });
      return;
    }
    const item = this.itemOf(key);
    const folder = this.folders.get(item);
    let element = this.items.get(item);
    if (op === "delete" && !this.isFolder(item)) {
      element?.remove();
      this.items.delete(item);
    } else if (op === "delete") {
      folder?.apply(op, key);
      if (element) this.removeIfEmpty(item);
    } else {
      if (!element) {
        const next = this.elementAfter(item);
        if (!next && !this.isComplete) return; // it belongs to a later page
        element = this.add(item, next ?? null);
      }
      element.putIndex = index;
      if (folder) folder.apply(op, key);
      else flash(element);
    }
  }

  async removeIfEmpty(item) {
    if (this.checked.has(item)) return;
    this.checked.add(item);
    await new Promise(resume => setTimeout(resume, CHECK_MS));
    this.checked.delete(item);
    const page = await get(`${scans}1&prefix=${encodeURIComponent(item)}`).catch(error => this.fail(error));
    const element = this.items.get(item);
    if (!element || page?.entries.length !== 0 || element.putIndex > page.index) return;
    element.remove();
    this.items.delete(item);
    this.folders.delete(item);
  }
}

function flash(element) {
  if (element.classList.contains("changed")) return;
  element.classList.add("changed");
  setTimeout(() => element.classList.remove("changed"), FLASH_MS);
}

// Replaces the list with an error, and tries to load it again later.
function showProblem(error) {
  disconnect("");
  top = null;
  if (tree.textContent !== error.message) {
    tree.replaceChildren(h("p", { className: "notice bad", role: "alert" }, error.message));
  }
  if (error.status !== 403) timer = setTimeout(follow, RETRY_MS);
}

// ---- the live list ----

/** @param {string} status LIVE, or the reason why the list may be outdated */
function showStatus(status) {
  setText(live, status);
  live.classList.toggle("live", status === LIVE);
}

/**
 * Stops updating the list.
 * @param {string} status replaces the word "Live"
 * @returns {number} the number of the next attempt
 */
function disconnect(status) {
  stream?.abort();
  clearTimeout(timer);
  showStatus(status);
  return ++attempt;
}

/** Replaces a failed stream after a pause. */
function reconnect() {
  disconnect("Connecting again");
  timer = setTimeout(follow, RETRY_MS);
}

/** Restarts the timeout for the next event, because a frozen node or a broken link does not close the stream. */
function expectEvent() {
  clearTimeout(timer);
  timer = setTimeout(() => {
    showStatus("Waiting for the node");
    timer = setTimeout(reconnect, BROKEN_MS);
  }, SILENT_MS);
}

// Applies the changes after `index`. The list is live once it has reached the index of a linearizable read.
async function follow() {
  const number = disconnect("Connecting");
  if (document.hidden) return;
  if (!top) return open();
  const prefix = encodeURIComponent(top.prefix);
  const latest = await get(`${scans}1&prefix=${prefix}&read=readindex`).catch(error => ({ error }));
  if (number !== attempt) return;
  if (latest.error) return latest.error.status === 403 ? showProblem(latest.error) : reconnect();
  if (latest.cluster !== cluster) return open();

  stream = new AbortController();
  expectEvent();
  try {
    const path = `/watch?prefix=${prefix}&after=${index}&wait=${PROGRESS_MS}ms`;
    for await (const { id, event, data } of readEvents(path, stream.signal)) {
      if (event === "compacted") return open(); // some changes are missing, so the list is read again
      if (event !== "change" && event !== "progress") break;
      index = Number(id);
      if (index >= latest.index) showStatus(LIVE);
      expectEvent();
      for (const change of JSON.parse(data).changes ?? []) top.apply(change.op, change.key);
    }
  } catch (error) {
    if (number === attempt && error.code === "compacted") top = null;
  }
  if (number === attempt) reconnect();
}

// Loads the list, and then follows the changes, starting from the log index at which the list was read.
async function open() {
  const prefix = search.value;
  const folder = new Folder(prefix, 0);
  const number = disconnect("Connecting");
  top = null;
  try {
    const first = await folder.load();
    if (number !== attempt) return;
    top = folder;
    ({ index, cluster } = first);
    tree.replaceChildren(folder.element, h("p", { className: "muted empty" }, // hidden while there are keys
      prefix === "" ? "The cluster has no keys yet." : "No key begins with this text."));
    follow();
  } catch (error) {
    if (number === attempt) showProblem(error);
  }
}

// ---- the controls ----

/**
 * Handles a click on a key. The link of the open key does not change the URL, so `openKeys` is not called for it.
 * @param {MouseEvent} event
 */
function focusIfOpen(event) {
  if (event.currentTarget.hasAttribute("aria-current")) focusValue();
}

/** Moves the focus to the open key, or to the search field if the list does not show this key. */
function focusList() {
  if (root.offsetParent === null) location.hash = "data"; // a narrow screen shows either the list or the value
  else (tree.querySelector("[aria-current]") ?? search).focus();
}

function askNew() {
  ask({
    title: "New key",
    explanation: "If the key exists already, nothing is changed.",
    fields: [
      field("Key", "key", { value: search.value, spellcheck: false }),
      field("Value", "value", { tag: "textarea", rows: 6, spellcheck: false }),
    ],
    button: "Create",
    guardsInput: true,
    async run({ key, value }) {
      await put(key, { modified: 0 }, { value }).catch(error => {
        if (error.code !== "condition_failed") throw error;
        throw new Error("This key exists already. Open it in the list to change it.");
      });
      location.hash = "key=" + encodeURIComponent(key);
    },
  });
}

function create() {
  const readable = Object.keys(session.grants).filter(prefix => session.grants[prefix].includes("r"));
  const choose = prefix => {
    search.value = prefix;
    open();
  };
  search.addEventListener("input", open);
  if (!may("r", "")) search.value = readable[0] ?? "";
  shownRights = JSON.stringify(session);
  root.replaceChildren(
    h("div", { className: "row spread" }, h("h2", {}, "Keys"), live,
      (session.admin || Object.values(session.grants).some(rights => rights.includes("w")))
        && h("button", { onclick: askNew }, "New key")),
    h("label", {}, h("span", {}, "Keys that begin with"), search),
    may("r", "") ? "" : h("p", { className: "row" }, "Your token can read keys that begin with",
      readable.map(prefix => h("button", { onclick: () => choose(prefix) }, prefix))),
    h("button", { className: "plain skip", onclick: focusValue }, "Skip to the value"),
    tree);
}

// Shows the list. If `key` is not null, also shows its value.
export function openKeys(key) {
  const isLeavingValue = isOpen && openKey !== null && key === null;
  openKey = key;
  place.classList.toggle("has-key", key !== null);
  if (shownRights !== JSON.stringify(session)) create();
  if (isLeavingValue) focusList();
  if (!isOpen) open();
  isOpen = true;
  for (const link of tree.querySelectorAll("a")) {
    if (key !== null && link.hash === "#key=" + encodeURIComponent(key)) link.setAttribute("aria-current", "true");
    else link.removeAttribute("aria-current");
  }
  if (key === null) closeValue();
  else showValue(key, focusList);
}

// Stops updating the list and the value, because they are no longer visible.
export function closeKeys() {
  disconnect("");
  pauseValue();
  isOpen = false;
}

document.addEventListener("visibilitychange", () => isOpen && follow());
