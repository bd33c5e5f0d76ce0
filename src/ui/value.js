// Shows and edits the value of one key. A change is saved only if nobody else has changed the key since it was read.
import { getEntry, isConflict, may, put, remove } from "./api.js";
import { createChanges } from "./changes.js";
import { ask, bytesText, h, saveFile, setText } from "./dom.js";
import { followEntry, isSameVersion } from "./entry.js";
import { describeMarks, readMarks } from "./sessions.js";

const HEX_BYTES_MAX = 16384; // longer values are cut in the hex view
const HEX_ROW_BYTES = 16;
const JSON_CHARS_MAX = 1 << 24; // with thousands of nested lists, indented JSON would need gigabytes

const root = document.getElementById("value");

/** @typedef {import("./api.js").Entry} Entry */

/**
 * @typedef {object} Draft
 * @property {HTMLTextAreaElement} area disabled while its text is being saved
 * @property {string} initial the text of `area` before the user has changed it
 * @property {string} lineEnd of the edited value; a textarea replaces all line ends with "\n"
 * @property {Entry} base the entry that is edited
 * @property {Entry} seen the latest entry that the user has seen: `base`, or the other side of a conflict
 */

let key = null;
let entry = null; // the latest Entry that was read
let marked = null; // the Entry whose holder and flags are shown or being read
let flags = "0"; // the flags of Consul's API that the key has
let view = "Text";
let draft = null; // the Draft, while the value is edited
let following = null; // the AbortController that stops reading the key
let isVisible = false; // false in the cluster view and during a sign-in
let controls = null; // the elements above the value, while it is shown
let changes = null; // the section with the recent changes
let changesCluster = null; // the id of the cluster that these changes were read from
const title = h("h2", { className: "mono", tabIndex: -1 });
const live = h("span", { className: "muted" });
const outdated = h("p", { className: "notice warn outdated", role: "status" });
const body = h("div", { className: "value-body" });
const facts = h("p", { className: "muted" });
const marks = h("p");
const message = h("div", { role: "alert" });

// ---- formats ----

function bytesOf(value) {
  if (value.value !== undefined) return new TextEncoder().encode(value.value);
  return Uint8Array.from(atob(value.value_base64), character => character.charCodeAt(0));
}

// Indents JSON. Keeps every number and string as it is written, because JSON.parse would round large numbers. Throws a
// SyntaxError if the text is not JSON, or if the result would be too long.
export function formatJson(text) {
  let out = "", indent = "\n";
  JSON.parse(text);
  const tokens = text.match(/"(?:[^"\\]|\\.)*"|[[\]{},:]|[^\s"[\]{},:]+/g);
  tokens.forEach((token, i) => {
    const isEmpty = "[{".includes(token) && "]}".includes(tokens[i + 1]);
    if ("]}".includes(token) && !"[{".includes(tokens[i - 1])) out += indent = indent.slice(0, -2);
    else if ("]}".includes(token)) indent = indent.slice(0, -2);
    out += token === ":" ? ": " : token;
    if ("[{".includes(token)) indent += "  ";
    if ("[{".includes(token) && !isEmpty || token === ",") out += indent;
    if (out.length > JSON_CHARS_MAX) throw new SyntaxError("the result would be too long");
  });
  return out;
}

/**
 * Returns the reason why a text is not JSON, or null if it is JSON.
 * @param {string | undefined} text
 * @returns {?string}
 */
function jsonError(text) {
  try {
    JSON.parse(text);
    return null;
  } catch (error) {
    return error.message;
  }
}

function formatHex(bytes) {
  const rows = [];
  for (let at = 0; at < Math.min(bytes.length, HEX_BYTES_MAX); at += HEX_ROW_BYTES) {
    const row = [...bytes.subarray(at, at + HEX_ROW_BYTES)];
    const hex = row.map(byte => byte.toString(16).padStart(2, "0")).join(" ").padEnd(HEX_ROW_BYTES * 3);
    const text = row.map(byte => byte > 31 && byte < 127 ? String.fromCharCode(byte) : "·").join("");
    rows.push(`${at.toString(16).padStart(6, "0")}  ${hex} ${text}`);
  }
  if (bytes.length > HEX_BYTES_MAX) rows.push(`... ${bytesText(bytes.length - HEX_BYTES_MAX)} more`);
  return rows.join("\n");
}

const formats = {
  Text: value => value.value,
  JSON: value => {
    try {
      return formatJson(value.value);
    } catch {
      return undefined;
    }
  },
  Hex: value => formatHex(bytesOf(value)),
};

// ---- showing ----

function showMessage(kind, ...content) {
  message.replaceChildren(kind === "" ? "" : h("div", { className: `notice ${kind}` }, content));
}

function createControls() {
  const choice = name => h("input", {
    type: "radio", name: "view",
    onchange() {
      view = name;
      showText();
    },
  });
  const canWrite = may("w", key) && may("r", key);
  const choices = Object.fromEntries(Object.keys(formats).map(name => [name, choice(name)]));
  controls = { choices, text: h("pre", { tabIndex: 0, "aria-label": "Value" }) };
  controls.edit = h("button", { hidden: !canWrite, onclick: edit }, "Edit");
  body.replaceChildren(
    h("div", { className: "row spread" },
      h("fieldset", { className: "segments" }, h("legend", { className: "only-read-aloud" }, "Format"),
        Object.entries(choices).map(([name, input]) => h("label", {}, input, name))),
      h("div", { className: "row" }, controls.edit,
        h("button", { onclick: () => saveFile(key.split("/").pop(), bytesOf(entry)) }, "Download"),
        canWrite && h("button", { className: "danger", onclick: askDelete }, "Delete"))),
    controls.text);
}

// Shows the value in the chosen format. Falls back to text, then to hex, if the value does not fit the format.
function showText() {
  const texts = Object.fromEntries(Object.entries(formats).map(([name, format]) => [name, format(entry)]));
  const shown = [view, "Text", "Hex"].find(name => texts[name] !== undefined);
  for (const [name, input] of Object.entries(controls.choices)) {
    input.checked = name === shown;
    input.disabled = texts[name] === undefined;
  }
  controls.edit.disabled = texts.Text === undefined;
  controls.text.className = shown === "Hex" ? "hex" : "";
  controls.text.replaceChildren(texts[shown] || h("span", { className: "muted" }, "(empty)"));
  controls.size = bytesText(bytesOf(entry).length);
}

/** Shows the size, the versions and the remaining time of the entry. */
function showFacts() {
  const created = entry.created === entry.modified ? "" : `, created in version ${entry.created}`;
  const expires = entry.expires_in_ms === undefined ? "" : ` · expires in ${Math.ceil(entry.expires_in_ms / 1000)} s`;
  setText(facts, `${controls.size} · version ${entry.modified}${created}${expires}`);
}

// Adds the holder and the flags, which only Consul's API returns. The value does not wait for them.
async function showMarks() {
  const shown = marked = entry;
  const found = await readMarks(key).catch(error => ({ flags: "0", error }));
  if (marked !== shown) return;
  if (found.error?.status === 0 || found.error?.status >= 500) marked = null; // the next read tries again
  flags = found.flags;
  const isUnknown = found.error && found.error.status !== 404;
  marks.replaceChildren(...isUnknown ? ["The holder and the flags could not be read."] : describeMarks(found));
}

/** Removes the value or its editor. The next read shows the value again. */
function clearValue() {
  if (body.contains(document.activeElement) || message.contains(document.activeElement)) focusValue();
  entry = marked = draft = controls = null;
  flags = "0";
  for (const element of [facts, marks, message, body]) element.replaceChildren();
}

/**
 * Shows the result of a read. Leaves the editor alone, and also an unchanged value, whose text may be selected.
 * @param {Entry} found
 */
function showEntry(found) {
  if (changesCluster !== null && changesCluster !== found.cluster) {
    const old = changes.element;
    changes = createChanges(key);
    changes.element.open = old.open;
    old.replaceWith(changes.element);
  }
  changesCluster = found.cluster;
  changes.update();

  const previous = entry, isChanged = !isSameVersion(found, previous);
  if (!draft && isChanged && found.modified === 0) {
    clearValue();
    body.append(h("p", { className: "notice" }, "This key does not exist."));
  }
  entry = found;
  if (draft || found.modified === 0) return;
  if (isChanged) {
    if (previous) showMessage("");
    if (!controls) createControls();
    showText();
  }
  showFacts();
  if (!isSameVersion(found, marked)) showMarks();
}

/**
 * Says whether the value on the screen is current.
 * @param {string} status a word next to the key
 * @param {string} [warning]
 */
function showStatus(status, warning = "") {
  setText(live, status);
  setText(outdated, warning);
}

/** Starts reading the key afresh, or stops while it is hidden or being saved. Earlier requests are ignored. */
function follow() {
  following?.abort();
  showStatus(draft?.area.disabled ? "Saving…" : "Checking…");
  if (!isVisible || document.hidden || draft?.area.disabled) return;
  following = new AbortController();
  followEntry(key, following.signal, {
    onentry: showEntry,
    oncurrent() {
      if (!draft) return showStatus("● Live");
      if (isSameVersion(entry, draft.seen)) return showStatus("Editing");
      showStatus("Editing", entry.modified === 0
        ? "This key has just been deleted, or has expired. You can create it again when you save."
        : "Somebody else has just changed this key. You will see both values when you save.");
    },
    onproblem(reason) {
      showStatus("", `${entry ? "This value may be outdated" : "The value cannot be read"}: ${reason}`);
    },
  });
}

/**
 * Makes the NUL of a binary key visible. Otherwise the key would look like a text key.
 * @param {string} name
 * @returns {string}
 */
export function keyLabel(name) {
  return name.replace("\0", "␀");
}

/** Moves the focus to the heading of the value. */
export function focusValue() {
  title.focus();
}

/**
 * Shows the value of a key, and keeps it current. Call `confirmDiscard` before showing another key.
 * @param {string} wanted
 * @param {() => void} focusList moves the focus back to the list of keys
 */
export function showValue(wanted, focusList) {
  if (key !== wanted || !draft) clearValue();
  if (key !== wanted) {
    key = wanted;
    changes = createChanges(key);
    changesCluster = null;
    setText(title, keyLabel(key));
    root.replaceChildren(h("a", { className: "back", href: "#data" }, "← All keys"),
      h("button", { className: "plain skip", onclick: focusList }, "Back to the list (Escape)"),
      h("div", { className: "row spread" }, title, live), facts, marks, outdated, message, body, changes.element);
  }
  root.onkeydown = event => {
    if (event.key === "Escape" && !event.isComposing) focusList();
  };
  isVisible = true;
  follow();
  (draft?.area ?? title).focus();
}

/** Stops reading the key until the next `showValue`. An edit is kept. */
export function pauseValue() {
  isVisible = false;
  follow();
}

export function closeValue() {
  pauseValue();
  clearValue();
  key = changes = null;
  root.replaceChildren(h("p", { className: "muted empty" }, "Choose a key to see its value."));
}

document.addEventListener("visibilitychange", follow);

// ---- changing ----

/**
 * Returns the key that has unsaved changes, if there is one.
 * @returns {string | undefined}
 */
export function editedKey() {
  return draft && draft.area.value !== draft.initial ? key : undefined;
}

/**
 * Discards unsaved changes if the user agrees.
 * @returns {boolean} false if the user keeps them
 */
export function confirmDiscard() {
  if (editedKey() === undefined) return true;
  if (!confirm(`Discard your unsaved changes to "${keyLabel(key)}"?`)) return false;
  closeEditor();
  return true;
}

addEventListener("beforeunload", event => editedKey() !== undefined && event.preventDefault());

/** Replaces the editor with the current value. */
function closeEditor() {
  clearValue();
  follow();
}

function edit() {
  const lineEnds = [...new Set(entry.value.match(/\r\n|\r|\n/g))];
  const lineEnd = lineEnds.length === 1 ? lineEnds[0] : "\n";
  const area = h("textarea", { value: entry.value, rows: 14, spellcheck: false, "aria-label": "New value" });
  controls = null;
  draft = { area, initial: area.value, lineEnd, base: entry, seen: entry };
  setText(live, "Editing");
  const warnings = [
    lineEnds.length > 1 && "This value has mixed line endings. Saving converts them to LF.",
    flags !== "0" && "Saving resets the flags, by which a Consul client may recognize its key.",
  ].filter(Boolean);
  showMessage(warnings.length > 0 ? "warn" : "", warnings.join(" "));
  body.replaceChildren(area, h("div", { className: "row" },
    h("button", { className: "primary", onclick: () => save(draft.base) }, "Save"),
    h("button", { onclick: discard }, "Cancel"),
    h("button", {
      onclick() {
        try {
          area.value = formatJson(area.value);
          showMessage("");
        } catch (error) {
          showMessage("warn", `This text cannot be formatted as JSON: ${error.message}`);
        }
      },
    }, "Format as JSON")));
  area.focus();
}

function discard() {
  if (confirmDiscard() && draft) closeEditor();
}

// Saves the draft if `base` is still the current Entry of the key.
async function save(base) {
  const saved = draft, savedKey = key; // the user can open another key before the response arrives
  const value = draft.area.value.replaceAll("\n", draft.lineEnd);
  const problem = jsonError(base.value) === null && jsonError(value);
  if (problem && !confirm(`The stored value is valid JSON, but your text is not:\n${problem}\n\nSave anyway?`)) return;
  const elements = body.querySelectorAll("button, textarea");
  focusValue(); // a disabled button would lose the focus
  for (const element of elements) element.disabled = true;
  showMessage("");
  follow();
  try {
    let theirs = null;
    await put(savedKey, base, base.lease ? { value, lease: base.lease } : { value }).catch(async error => {
      if (!isConflict(error)) throw error;
      theirs = await getEntry(savedKey, { linearizable: true });
    });
    if (draft !== saved) return;
    if (theirs) {
      showConflict(theirs);
    } else {
      clearValue();
      showMessage("good", "Saved.");
    }
  } catch (error) {
    if (draft !== saved) return;
    showMessage("bad", error.message);
  }
  for (const element of elements) element.disabled = false;
  follow();
}

// Shows the other writer's value above the user's own value, so that the user can choose between them.
function showConflict(theirs) {
  const exists = theirs.modified !== 0;
  draft.seen = theirs;
  showMessage("warn",
    h("p", {}, h("b", {}, `Somebody else has ${exists ? "changed" : "deleted"} this key. Your value is not saved.`)),
    exists && h("p", {}, `Their value is version ${theirs.modified}:`),
    exists && h("pre", {}, theirs.value ?? formats.Hex(theirs)),
    h("div", { className: "row" },
      h("button", { onclick: () => save(theirs) }, exists ? "Save my value anyway" : "Create it again with my value"),
      h("button", { onclick: discard }, exists ? "Take their value" : "Discard my value")));
}

function askDelete() {
  const base = entry;
  ask({
    title: "Delete this key",
    explanation: [
      h("p", { className: "mono" }, keyLabel(key)),
      "The key and its value are removed from all members. This page cannot undo that.",
    ],
    button: "Delete",
    danger: true,
    async run() {
      await remove(key, base).catch(error => {
        if (!isConflict(error)) throw error;
        throw new Error("Somebody else has just changed this key, so it was not deleted.");
      });
      location.hash = "data";
    },
  });
}
