// Shows and edits the value of one key. A change is saved only if nobody else has changed the key since it was read.
import { get, may, pathOf, put, remove } from "./api.js";
import { createChanges } from "./changes.js";
import { ask, bytesText, h, setText } from "./dom.js";
import { describeMarks, readMarks } from "./sessions.js";

const HEX_BYTES_MAX = 16384; // longer values are cut in the hex view
const HEX_ROW_BYTES = 16;
const JSON_CHARS_MAX = 1 << 24; // with thousands of nested lists, indented JSON would need gigabytes
const RELOAD_MS = 100; // if a value changes all the time, it is read again after this time

const root = document.getElementById("value");

let key = null;
let entry = null; // the response to GET /kv/{key}
let flags = "0"; // the flags of Consul's API that the key has
let view = "Text";
let draft = null; // the textarea while the value is edited
let lineEnd = "\n"; // of the edited value; a textarea replaces all line ends with "\n"
let reload = null; // the timer that reads the value again
let controls = null; // the elements above the value, while it is shown
let changes = null; // the section with the recent changes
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
  controls.edit = h("button", { hidden: !canWrite, onclick: () => edit(entry.value) }, "Edit");
  body.replaceChildren(
    h("div", { className: "row spread" },
      h("fieldset", { className: "segments" }, h("legend", { className: "only-read-aloud" }, "Format"),
        Object.entries(choices).map(([name, input]) => h("label", {}, input, name))),
      h("div", { className: "row" }, controls.edit,
        h("a", { className: "button", href: `${pathOf(key)}?raw`, download: key.split("/").pop() }, "Download"),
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
  const created = entry.created === entry.modified ? "" : `, created in version ${entry.created}`;
  const expires = entry.expires_in_ms === undefined ? "" : ` · expires in ${Math.ceil(entry.expires_in_ms / 1000)} s`;
  setText(facts, `${bytesText(bytesOf(entry).length)} · version ${entry.modified}${created}${expires}`);
}

// Adds the holder and the flags, which only Consul's API returns. The value does not wait for them.
async function showMarks() {
  const shown = entry;
  const found = await readMarks(key).catch(error => ({ flags: "0", error }));
  if (entry !== shown) return;
  flags = found.flags;
  const isUnknown = found.error && found.error.status !== 404;
  marks.replaceChildren(...isUnknown ? ["The holder and the flags could not be read."] : describeMarks(found));
}

function clearFacts() {
  flags = "0";
  setText(facts, "");
  marks.replaceChildren();
}

function showMissing() {
  entry = draft = controls = null;
  clearFacts();
  body.replaceChildren(h("p", { className: "notice" }, "This key does not exist."));
}

/**
 * Makes the NUL of a binary key visible. Otherwise the key would look like a text key.
 * @param {string} name
 * @returns {string}
 */
export function keyLabel(name) {
  return name.replace("\0", "␀");
}

// Loads a key and shows its value, or a notice that the key does not exist.
export async function showValue(wanted) {
  if (key === wanted && entry) return;
  key = wanted;
  entry = draft = controls = null;
  showMessage("");
  body.replaceChildren();
  clearFacts();
  const back = h("a", { className: "back", href: "#data" }, "← All keys");
  changes = createChanges(key);
  root.replaceChildren(back, h("h2", { className: "mono" }, keyLabel(key)), facts, marks, message, body, changes.element);
  await load().catch(error => error.status !== 401 && showMessage("bad", error.message));
}

async function load() {
  const wanted = key;
  changes?.update();
  try {
    const found = await get(pathOf(wanted));
    if (wanted !== key) return;
    entry = found;
    draft = null;
    if (!controls) createControls();
    showText();
    showMarks();
  } catch (error) {
    if (error.status !== 404) throw error;
    if (wanted === key) showMissing();
  }
}

export function closeValue() {
  key = entry = draft = controls = changes = null;
  root.replaceChildren(h("p", { className: "muted empty" }, "Choose a key to see its value."));
}

// Shows a change of the open key. keys.js receives the changes and passes them to this function.
export function followValue(change) {
  const isOwn = draft?.disabled || change.modified !== undefined && change.modified === entry?.modified;
  if (isOwn) return;
  if (draft) {
    showMessage("warn", "Somebody else has just changed this key. You will see both values when you save.");
    return;
  }
  reload ??= setTimeout(() => {
    reload = null;
    if (key !== null && !draft) load().then(() => showMessage(""), () => {});
  }, RELOAD_MS);
}

// ---- changing ----

function edit(text) {
  const lineEnds = [...new Set(text.match(/\r\n|\r|\n/g))];
  lineEnd = lineEnds.length === 1 ? lineEnds[0] : "\n";
  controls = null;
  draft = h("textarea", { value: text, rows: 14, spellcheck: false, "aria-label": "New value" });
  const warnings = [
    lineEnds.length > 1 && "This value has mixed line endings. Saving converts them to LF.",
    flags !== "0" && "Saving resets the flags, by which a Consul client may recognize its key.",
  ].filter(Boolean);
  showMessage(warnings.length > 0 ? "warn" : "", warnings.join(" "));
  body.replaceChildren(draft, h("div", { className: "row" },
    h("button", { className: "primary", onclick: () => save(entry.modified) }, "Save"),
    h("button", { onclick: discard }, "Cancel"),
    h("button", {
      onclick() {
        try {
          draft.value = formatJson(draft.value);
          showMessage("");
        } catch (error) {
          showMessage("warn", `This text cannot be formatted as JSON: ${error.message}`);
        }
      },
    }, "Format as JSON")));
  draft.focus();
}

async function discard() {
  showMessage("");
  await load();
}

async function save(version) {
  const text = draft.value.replaceAll("\n", lineEnd);
  const elements = body.querySelectorAll("button, textarea");
  for (const element of elements) element.disabled = true;
  try {
    await put(key, version, entry?.lease ? { value: text, lease: entry.lease } : { value: text });
    await load();
    showMessage("good", "Saved.");
  } catch (error) {
    if (error.code === "condition_failed") await showConflict(error.body.modified);
    else showMessage("bad", error.message);
  }
  for (const element of elements) element.disabled = false;
}

// Shows the other writer's value above the user's own value, so that the user can choose between them.
async function showConflict(version) {
  const theirs = version === 0 ? null : await get(pathOf(key)).catch(() => null);
  const overwrite = h("button", {
    onclick() {
      entry = theirs ?? entry;
      save(version);
    },
  }, theirs ? "Save my value anyway" : "Create it again with my value");
  showMessage("warn",
    h("p", {}, h("b", {}, `Somebody else has ${theirs ? "changed" : "deleted"} this key. Your value is not saved.`)),
    theirs && h("p", {}, `Their value is version ${theirs.modified}:`),
    theirs && h("pre", {}, theirs.value ?? formats.Hex(theirs)),
    h("div", { className: "row" }, overwrite,
      h("button", { onclick: discard }, theirs ? "Take their value" : "Discard my value")));
}

function askDelete() {
  const { modified } = entry;
  ask({
    title: "Delete this key",
    explanation: [
      h("p", { className: "mono" }, keyLabel(key)),
      "The key and its value are removed from all members. This page cannot undo that.",
    ],
    button: "Delete",
    danger: true,
    async run() {
      await remove(key, modified).catch(error => {
        if (error.code !== "condition_failed") throw error;
        throw new Error("Somebody else has just changed this key, so it was not deleted.");
      });
      location.hash = "data";
    },
  });
}
