// The list of keys, as a tree: "/" separates the levels. The page loads only the open folders, and follows changes with
// GET /watch.
import { get, may, put, session } from "./api.js";
import { ask, field, h, setText } from "./dom.js";
import { closeValue, followValue, keyLabel, showValue } from "./value.js";

const PAGE_ITEMS = 100;
const REQUEST_KEYS = 500;
const LAST_BYTES = "\0%FF%FF%FF%FF";
const RETRY_MS = 2000;
const FLASH_MS = 1500;
const CHECK_MS = 200; // after this time, the page checks once whether a folder has become empty

const root = document.getElementById("keys");
const search = h("input", { type: "search", autocomplete: "off", spellcheck: false, placeholder: "All keys" });
const live = h("span", { className: "muted", role: "status" });
const tree = h("div", { id: "tree" });
const place = document.getElementById("data");
const scans = "/kv?keys_only=true&limit=";

let top = null; // the Folder with the keys that begin with the text in `search`
let stream = null;
let index = 0; // the list has all changes up to this log index
let opened = 0; // grows when the list is opened or closed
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
    this.after = "";
    this.isComplete = false;
    this.more = h("button", { className: "plain more", onclick: () => this.load().catch(showProblem) }, "Show more");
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

  // Loads the next items. Skips the content of folders, so that a folder with a million keys costs one request.
  async load() {
    const goal = this.items.size + PAGE_ITEMS;
    let index = 0;
    while (this.items.size < goal && !this.isComplete) {
      const query = `&prefix=${encodeURIComponent(this.prefix)}&after=${encodeURIComponent(this.after)}`;
      const page = await get(scans + REQUEST_KEYS + query);
      const start = this.after;
      index ||= page.index;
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
    return index;
  }

  add(item, before) {
    const label = keyLabel(item.slice(this.shownFrom) || item);
    const button = this.isFolder(item)
      ? h("button", { className: "item folder", "aria-expanded": "false", onclick: () => this.toggle(item) }, label)
      : h("a", { className: "item", href: "#key=" + encodeURIComponent(item) }, label);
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
      await folder.load().catch(showProblem);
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
      if (folder) folder.apply(op, key);
      else flash(element);
    }
  }

  async removeIfEmpty(item) {
    if (this.checked.has(item)) return;
    this.checked.add(item);
    await new Promise(resume => setTimeout(resume, CHECK_MS));
    this.checked.delete(item);
    const page = await get(`${scans}1&prefix=${encodeURIComponent(item)}`).catch(() => null);
    if (page?.entries.length !== 0) return;
    this.items.get(item)?.remove();
    this.items.delete(item);
    this.folders.delete(item);
  }
}

function flash(element) {
  if (element.classList.contains("changed")) return;
  element.classList.add("changed");
  setTimeout(() => element.classList.remove("changed"), FLASH_MS);
}

function showProblem(error) {
  setText(live, "");
  tree.replaceChildren(h("p", { className: "notice bad", role: "alert" }, error.message));
}

// ---- the live list ----

function follow() {
  const source = new EventSource(`/watch?prefix=${encodeURIComponent(top.prefix)}&after=${index}`);
  stream?.close();
  stream = source;
  // A node without a leader also opens the stream, but sends only an error. So `open` does not mean live.
  const advance = event => {
    index = event.lastEventId;
    setText(live, "● Live");
  };
  source.onerror = () => {
    setText(live, "Connecting again");
    if (source.readyState === EventSource.CLOSED) setTimeout(() => stream === source && open(), RETRY_MS);
  };
  source.addEventListener("progress", advance);
  source.addEventListener("change", event => {
    advance(event);
    for (const change of JSON.parse(event.data).changes) {
      top.apply(change.op, change.key);
      if (change.key === openKey) followValue(change);
    }
  });
  source.addEventListener("compacted", () => open()); // some changes are missing, so the list is read again
}

// Loads the list, and then follows the changes, starting from the log index at which the list was read.
async function open() {
  const prefix = search.value;
  const folder = new Folder(prefix, 0);
  const number = ++opened;
  stream?.close();
  try {
    const read = await folder.load();
    if (number !== opened) return;
    top = folder;
    index = read;
    tree.replaceChildren(folder.element, h("p", { className: "muted empty" }, // hidden while there are keys
      prefix === "" ? "The cluster has no keys yet." : "No key begins with this text."));
    follow();
  } catch (error) {
    if (error.status !== 401) showProblem(error);
  }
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
    async run({ key, value }) {
      await put(key, 0, { value }).catch(error => {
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
  root.append(
    h("div", { className: "row spread" }, h("h2", {}, "Keys"), live,
      (session.admin || Object.values(session.grants).some(rights => rights.includes("w")))
        && h("button", { onclick: askNew }, "New key")),
    h("label", {}, h("span", {}, "Keys that begin with"), search),
    may("r", "") ? "" : h("p", { className: "row" }, "Your token can read keys that begin with",
      readable.map(prefix => h("button", { onclick: () => choose(prefix) }, prefix))),
    tree);
}

// Shows the list. If `key` is not null, also shows its value.
export function openKeys(key) {
  openKey = key;
  place.classList.toggle("has-key", key !== null);
  if (root.childElementCount === 0) create();
  if (!isOpen) open();
  isOpen = true;
  for (const link of tree.querySelectorAll("a")) {
    if (key !== null && link.hash === "#key=" + encodeURIComponent(key)) link.setAttribute("aria-current", "true");
    else link.removeAttribute("aria-current");
  }
  if (key === null) closeValue();
  else showValue(key);
}

// Closes the stream of changes, because the list is no longer visible.
export function closeKeys() {
  stream?.close();
  opened++;
  isOpen = false;
}

document.addEventListener("visibilitychange", () => {
  if (!isOpen || !top) return;
  if (document.hidden) stream?.close();
  else follow();
});
