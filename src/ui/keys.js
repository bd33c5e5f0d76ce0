// The list of keys, as a tree: "/" separates the levels. The page loads only the open folders, and follows changes with
// GET /watch.
import { get, isReadOnly, may, put, reasonOf, session } from "./api.js";
import { ask, field, h, setText } from "./dom.js";
import { readEvents } from "./events.js";
import { keyLabel, linkTo } from "./formats.js";
import { showPast } from "./past.js";
import { closeValue, focusValue, pauseValue, showValue } from "./value.js";

const PAGE_ITEMS = 100; // of folders, and of keys
const REQUEST_KEYS = 500;
const FLAT_REQUEST_KEYS = 5000; // among keys that are in no subfolder, so that little of a response is skipped
const SEARCH_KEYS = 50000; // one click reads about this many keys at most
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

/** The subfolders of a folder, or its keys. The cluster lists both in one order, so each has its own position. */
class Section {
  after = ""; // the section has all its items up to this key
  isComplete = false;
  list = h("ul");

  /**
   * @param {string} label of the button that loads more items
   * @param {(section: Section) => void} onmore
   */
  constructor(label, onmore) {
    this.more = h("button", { className: "plain more", hidden: true, onclick: () => onmore(this) }, label);
  }

  /**
   * @param {string} item
   * @returns {HTMLElement | undefined} the first element whose item comes after `item`
   */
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
    this.sections = ["Look for more folders", "Show more"]
      .map(label => new Section(label, section => this.loadMore([section])));
    this.element = h("div", {}, this.sections.flatMap(({ list, more }) => [list, more]));
  }

  // Returns the item that contains a key: the key itself, or a folder.
  itemOf(key) {
    const slash = key.indexOf("/", this.prefix.length);
    return slash < 0 ? key : key.slice(0, slash + 1);
  }

  isFolder(item) {
    return item.length > this.prefix.length && item.endsWith("/");
  }

  /**
   * @param {string} item
   * @returns {Section}
   */
  sectionOf(item) {
    return this.sections[this.isFolder(item) ? 0 : 1];
  }

  /**
   * Extends a visible folder. Changes wait for the response, which may be older and would otherwise undo them.
   * @param {Section[]} sections
   */
  async loadMore(sections) {
    if (this.deferred) return;
    const deferred = this.deferred = [];
    await this.load(sections, () => this.element.isConnected).catch(error => this.fail(error));
    this.deferred = null;
    for (const { op, key } of deferred) this.apply(op, key);
  }

  /**
   * Loads the next items. Skips the content of folders, so that a folder with a million keys costs one request.
   * @param {Section[]} sections which are at the same position
   * @param {() => boolean} isWanted false stops the loading
   * @returns {Promise<{index: number, cluster: string}>} the first response
   */
  async load(sections, isWanted) {
    const room = new Map(sections.map(section => [section, PAGE_ITEMS])); // for the sections that are still filled
    let { after } = sections[0], limit = REQUEST_KEYS, first;
    for (let read = 0; room.size > 0 && read < SEARCH_KEYS && isWanted();) {
      const query = `&prefix=${encodeURIComponent(this.prefix)}&after=${encodeURIComponent(after)}`;
      const page = await get(scans + limit + query);
      const start = after;
      first ??= page;
      read += page.entries.length;
      for (const { key } of page.entries) {
        const item = this.itemOf(key), section = this.sectionOf(item);
        const isNew = room.has(section) && !this.items.has(item);
        if (isNew && room.get(section) === 0) {
          section.after = after;
          room.delete(section);
        } else if (isNew) {
          room.set(section, room.get(section) - 1);
          this.add(item, null);
        }
        after = this.isFolder(item) ? item + LAST_BYTES : key;
        limit = this.isFolder(item) ? REQUEST_KEYS : FLAT_REQUEST_KEYS;
      }
      if (compare(after, start) <= 0) after = page.next; // keys in a folder can begin with LAST_BYTES
      for (const section of room.keys()) Object.assign(section, { after, isComplete: page.next === "" });
      if (page.next === "") break;
    }
    for (const section of sections) section.more.hidden = section.isComplete;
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
      : h("a", { className: "item", href: linkTo(item), onclick: focusIfOpen }, label);
    const element = h("li", {}, button);
    if (item === openKey) button.setAttribute("aria-current", "true");
    element.item = item;
    this.items.set(item, element);
    this.sectionOf(item).list.insertBefore(element, before);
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
      await folder.loadMore(folder.sections);
    } else {
      this.folders.get(item).element.remove();
      this.folders.delete(item);
    }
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
        const section = this.sectionOf(item);
        if (!section.isComplete && compare(item, section.after) > 0) return; // it belongs to a later page
        element = this.add(item, section.elementAfter(item) ?? null);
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
  const text = reasonOf(error);
  if (tree.textContent !== text) tree.replaceChildren(h("p", { className: "notice bad", role: "alert" }, text));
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
    const first = await folder.load(folder.sections, () => number === attempt);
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
  const missing = { modified: 0 };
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
      await put(key, missing, { value }).catch(error => {
        if (error.code !== "condition_failed") throw error;
        throw new Error("This key exists already. Open it in the list to change it.");
      });
      location.hash = linkTo(key);
    },
  });
}

// Creates the controls for the rights of the token, and removes what an earlier token has read.
function create() {
  const readable = Object.keys(session.grants).filter(prefix => session.grants[prefix].includes("r"));
  const choose = prefix => {
    search.value = prefix;
    open();
  };
  search.value = may("r", "") ? "" : readable[0] ?? "";
  tree.replaceChildren();
  root.replaceChildren(
    h("div", { className: "row spread" }, h("h2", {}, "Keys"), live,
      !isReadOnly() && h("button", { onclick: askNew }, "New key")),
    h("label", {}, h("span", {}, "Keys that begin with"), search),
    may("r", "") ? "" : h("p", { className: "row" }, "Your token can read keys that begin with",
      readable.map(prefix => h("button", { onclick: () => choose(prefix) }, prefix))),
    h("button", { className: "plain skip", onclick: focusValue }, "Skip to the value"),
    tree);
}

// Shows the list. If `key` is not null, also shows its value: the current one, or the one at the log index `at`.
export function openKeys(key, at) {
  const isLeavingValue = isOpen && openKey !== null && key === null;
  openKey = key;
  place.classList.toggle("has-key", key !== null);
  if (isLeavingValue) focusList();
  if (!isOpen) open();
  isOpen = true;
  for (const link of tree.querySelectorAll("a")) {
    if (key !== null && link.hash === linkTo(key)) link.setAttribute("aria-current", "true");
    else link.removeAttribute("aria-current");
  }
  if (key !== null && at === null) return showValue(key, focusList);
  closeValue();
  if (key !== null) showPast(key, at);
}

// Stops updating the list and the value, because they are no longer visible.
export function closeKeys() {
  disconnect("");
  pauseValue();
  isOpen = false;
}

document.addEventListener("visibilitychange", () => isOpen && follow());
addEventListener("token-changed", create);
search.addEventListener("input", open);
document.getElementById("value").addEventListener("keydown", event => {
  if (event.key === "Escape" && !event.isComposing) focusList();
});
