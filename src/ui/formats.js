// @ts-check
// Converts keys and values for the screen, and edited text back into a value.
import { bytesText, h, saveFile } from "./dom.js";

const HEX_BYTES_MAX = 16384; // longer values are cut in the hex view
const HEX_ROW_BYTES = 16;
const JSON_CHARS_MAX = 1 << 24; // with thousands of nested lists, indented JSON would need gigabytes

/** @typedef {{value?: string, value_base64?: string}} Value has `value_base64` if the bytes are not UTF-8 */

/**
 * Makes the NUL of a binary key visible. Otherwise the key would look like a text key.
 * @param {string} name
 * @returns {string}
 */
export function keyLabel(name) {
  return name.replace("\0", "␀");
}

/**
 * Returns the link to a key within the page.
 * @param {string} key
 * @param {number} [at] a log index; the link then shows the value that the key had at this index
 * @returns {string}
 */
export function linkTo(key, at) {
  return `#key=${encodeURIComponent(key)}${at === undefined ? "" : `&at=${at}`}`;
}

/**
 * @param {Value} value
 * @returns {Uint8Array}
 */
export function bytesOf({ value, value_base64: base64 = "" }) {
  if (value !== undefined) return new TextEncoder().encode(value);
  return Uint8Array.from(atob(base64), character => character.charCodeAt(0));
}

/**
 * Indents JSON. Keeps every number and string as it is written, because JSON.parse would round large numbers. Throws a
 * SyntaxError if the text is not JSON, or if the result would be too long.
 * @param {string} text
 * @returns {string}
 */
export function formatJson(text) {
  let out = "", indent = "\n";
  JSON.parse(text);
  const tokens = text.match(/"(?:[^"\\]|\\.)*"|[[\]{},:]|[^\s"[\]{},:]+/g) ?? [];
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
 * @param {Uint8Array} bytes
 * @returns {string} for example "ff 00"
 */
export function hexPairs(bytes) {
  return Array.from(bytes, byte => byte.toString(16).padStart(2, "0")).join(" ");
}

/**
 * @param {Value} value
 * @returns {string} rows with an offset, the bytes in hex, and the bytes as characters
 */
export function formatHex(value) {
  const bytes = bytesOf(value), rows = [];
  for (let at = 0; at < Math.min(bytes.length, HEX_BYTES_MAX); at += HEX_ROW_BYTES) {
    const row = bytes.subarray(at, at + HEX_ROW_BYTES);
    const text = Array.from(row, byte => byte > 31 && byte < 127 ? String.fromCharCode(byte) : "·").join("");
    rows.push(`${at.toString(16).padStart(6, "0")}  ${hexPairs(row).padEnd(HEX_ROW_BYTES * 3)} ${text}`);
  }
  if (bytes.length > HEX_BYTES_MAX) rows.push(`... ${bytesText(bytes.length - HEX_BYTES_MAX)} more`);
  return rows.join("\n");
}

/**
 * Undoes what a textarea does to line ends. Each line that is still there gets its original end, and each other line
 * gets the first line end of the original.
 * @param {string} original
 * @param {string} edited has only "\n" as line ends
 * @returns {string}
 */
export function restoreLineEnds(original, edited) {
  const lineEnd = /\r\n|\r|\n/g;
  const oldLines = original.split(lineEnd), oldEnds = original.match(lineEnd) ?? [], lines = edited.split("\n");
  const shift = oldLines.length - lines.length;
  let tail = lines.length; // the lines from here on are the last lines of the original
  while (tail > 0 && lines[tail - 1] === oldLines[tail - 1 + shift]) tail--;

  /** @type {Map<string, string[]>} the ends of the other original lines with each text, last first */
  const unused = new Map();
  for (let i = Math.min(tail + shift, oldEnds.length) - 1; i >= 0; i--) {
    const ends = unused.get(oldLines[i]) ?? [];
    ends.push(oldEnds[i]);
    unused.set(oldLines[i], ends);
  }
  let previous = "";
  return lines.slice(0, -1).map((line, i) => {
    const end = (i >= tail ? oldEnds[i + shift] : unused.get(line)?.pop()) ?? oldEnds[0] ?? "\n";
    previous = previous === "\r" && line + end === "\n" ? "\r" : end; // CR and LF would be one line end
    return line + previous;
  }).join("") + lines.at(-1);
}

/** @type {Record<string, (value: Value) => string | undefined>} undefined: the value does not fit the format */
const FORMATS = {
  Text: ({ value }) => value,
  JSON: ({ value = "" }) => {
    try {
      return formatJson(value);
    } catch {
      return undefined;
    }
  },
  Hex: formatHex,
};

let chosenFormat = "Text";

/**
 * Creates the view of a value, with the choice of its format, and a button to download it.
 * @param {string} key
 * @param {(download: HTMLElement) => (HTMLElement | false)[]} arrange returns all buttons in their order
 * @returns {{elements: HTMLElement[], show: (value: Value) => void}}
 */
export function createViewer(key, arrange) {
  /** @type {Value} */
  let current = {};
  const text = h("pre", { tabIndex: 0, "aria-label": "Value" });
  const choices = Object.keys(FORMATS).map(name => h("input", {
    type: "radio", name: "view", value: name,
    onchange() {
      chosenFormat = name;
      show(current);
    },
  }));
  const download = h("button", { onclick: () => saveFile(key.split("/").pop() ?? "", bytesOf(current)) }, "Download");

  /** @param {Value} value is shown as text, or else in hex, if it does not fit the chosen format */
  function show(value) {
    current = value;
    const texts = Object.fromEntries(Object.entries(FORMATS).map(([name, format]) => [name, format(value)]));
    const shown = [chosenFormat, "Text"].find(name => texts[name] !== undefined) ?? "Hex";
    for (const input of choices) {
      input.checked = input.value === shown;
      input.disabled = texts[input.value] === undefined;
    }
    text.className = shown === "Hex" ? "hex" : "";
    text.replaceChildren(texts[shown] || h("span", { className: "muted" }, "(empty)"));
  }

  const controls = h("div", { className: "row spread" },
    h("fieldset", { className: "segments" }, h("legend", { className: "only-read-aloud" }, "Format"),
      choices.map(input => h("label", {}, input, input.value))),
    h("div", { className: "row" }, arrange(download)));
  return { elements: [controls, text], show };
}
