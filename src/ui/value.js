// Shows the current value of one key, and opens its editor.
import { mayEdit } from "./api.js";
import { createChanges } from "./changes.js";
import { askDelete } from "./deletion.js";
import { bytesText, h, setText } from "./dom.js";
import { Editor } from "./editor.js";
import { followEntry, isSameVersion } from "./entry.js";
import { bytesOf, createViewer, keyLabel, linkTo } from "./formats.js";
import { describeMarks, readMarks } from "./sessions.js";

const root = document.getElementById("value");

/** @typedef {import("./api.js").Entry} Entry */

let key = null;
let entry = null; // the latest Entry that was read
let size = ""; // of its value
let marked = null; // the Entry whose holder and flags are shown or being read
let flags = "0"; // the flags of Consul's API that the key has
let editor = null; // the Editor, while the value is edited
let following = null; // the AbortController that stops reading the key
let isVisible = false; // false in the cluster view and during a sign-in
let viewer = null; // while the value is shown
let changes = null; // the section with the recent changes
let changesCluster = null; // the id of the cluster that these changes were read from
const title = h("h2", { className: "mono", tabIndex: -1 });
const live = h("span", { className: "muted" });
const outdated = h("p", { className: "notice warn outdated", role: "status" });
const body = h("div", { className: "value-body" });
const facts = h("p", { className: "muted" });
const marks = h("p");
const message = h("div", { role: "alert" });
const editButton = h("button", { onclick: edit }, "Edit");
const deleteButton = h("button", { className: "danger", onclick: () => askDelete(key, entry) }, "Delete");

// ---- showing ----

/** Shows the value of the entry, with the actions that the token allows. */
function showText() {
  if (!viewer) {
    viewer = createViewer(key, download => mayEdit(key) ? [editButton, download, deleteButton] : [download]);
    body.replaceChildren(...viewer.elements);
    if (!mayEdit(key)) body.append(h("p", { className: "muted" }, "Your token may read this key, but not change it."));
  }
  viewer.show(entry);
  editButton.disabled = entry.value === undefined;
}

/**
 * Says that the key does not exist.
 * @param {?Entry} last the entry that was shown before
 */
function showMissing(last) {
  clearValue();
  // The key can have changed between the last read and its deletion, for example while the tab was hidden.
  const link = last?.modified > 0 && h("a", { href: linkTo(key, last.index) }, "Show the value that you last saw");
  body.append(h("p", { className: "notice" }, "This key does not exist. ",
    link && [link, ". Any later values are in the recent changes."]));
}

/** Shows the size, the versions and the remaining time of the entry. */
function showFacts() {
  const created = entry.created === entry.modified ? "" : `, created in version ${entry.created}`;
  const expires = entry.expires_in_ms === undefined ? "" : ` · expires in ${Math.ceil(entry.expires_in_ms / 1000)} s`;
  setText(facts, `${size} · version ${entry.modified}${created}${expires}`);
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
  if (body.contains(document.activeElement)) focusValue();
  entry = marked = editor = viewer = null;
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
  if (!editor && isChanged && found.modified === 0) showMissing(previous?.cluster === found.cluster ? previous : null);
  entry = found;
  editor?.observe(found);
  if (found.modified === 0) {
    marked = null;
    for (const element of [facts, marks]) element.replaceChildren();
    return;
  }
  if (isChanged) {
    size = bytesText(bytesOf(found).length);
    if (previous) message.replaceChildren();
    if (!editor) showText();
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
  showStatus(editor?.isSaving ? "Saving…" : "Checking…");
  if (!isVisible || document.hidden || editor?.isSaving) return;
  following = new AbortController();
  followEntry(key, following.signal, {
    onentry: showEntry,
    oncurrent() {
      if (editor) showStatus("Editing", editor.warningAbout(entry));
      else showStatus("● Live");
    },
    onproblem(reason) {
      showStatus("", `${entry ? "This value may be outdated" : "The value cannot be read"}: ${reason}`);
    },
  });
}

/** Moves the focus to the heading of the value. */
export function focusValue() {
  root.querySelector("h2")?.focus();
}

/**
 * Shows the value of a key, and keeps it current. Call `confirmDiscard` before showing another key.
 * @param {string} wanted
 * @param {() => void} focusList moves the focus back to the list of keys
 */
export function showValue(wanted, focusList) {
  if (key !== wanted || !editor) clearValue();
  if (key !== wanted) {
    key = wanted;
    changes = createChanges(key);
    changesCluster = null;
    setText(title, keyLabel(key));
    root.replaceChildren(h("a", { className: "back", href: "#data" }, "← All keys"),
      h("button", { className: "plain skip", onclick: focusList }, "Back to the list (Escape)"),
      h("div", { className: "row spread" }, title, live), facts, marks, outdated, message, body, changes.element);
  }
  isVisible = true;
  follow();
  (editor ?? title).focus();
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

// An edit contains the old value, so it stays only for a token that can read and save it.
addEventListener("token-changed", () => {
  if (!editor || !mayEdit(key)) return closeValue();
  marked = null;
  marks.replaceChildren();
});

// ---- changing ----

/**
 * Returns the key that has unsaved changes, if there is one.
 * @returns {string | undefined}
 */
export function editedKey() {
  return editor?.isChanged ? key : undefined;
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
  // The user can open another key before the response to a save arrives.
  const own = editor = new Editor(key, entry, flags !== "0", {
    onbusy() {
      if (editor !== own) return;
      if (own.isSaving) focusValue(); // a disabled button would lose the focus
      follow();
    },
    onsaved() {
      if (editor !== own) return;
      closeEditor();
      message.append(h("div", { className: "notice good" }, "Saved."));
    },
    oncancel() {
      if (confirmDiscard() && editor) closeEditor();
    },
  });
  viewer = null;
  setText(live, "Editing");
  message.replaceChildren();
  body.replaceChildren(editor.element);
  editor.focus();
}
