// @ts-check
// Edits the value of one key. A change is saved only if nobody else has changed the key since the user has seen it.
import { ApiError, get, getEntry, isConflict, put } from "./api.js";
import { h, setText } from "./dom.js";
import { isSameVersion } from "./entry.js";
import { formatHex, formatJson, restoreLineEnds } from "./formats.js";

/**
 * @typedef {import("./api.js").Entry} Entry
 * @typedef {{lease?: number, ttl_ms?: number}} Expiry the fields of a write; with neither, the key has no TTL
 * @typedef {object} Callbacks
 * @property {() => void} onbusy `isSaving` has changed
 * @property {() => void} onsaved
 * @property {() => void} oncancel
 */

/**
 * Returns the reason why a text is not JSON, or null if it is JSON.
 * @param {string} [text]
 * @returns {?string}
 */
function jsonError(text = "") {
  try {
    JSON.parse(text);
    return null;
  } catch (error) {
    return /** @type {Error} */ (error).message;
  }
}

/**
 * @param {number} ms
 * @returns {string} the exact duration, in the largest unit that fits
 */
function ttlText(ms) {
  const units = Object.entries({ d: 86400000, h: 3600000, min: 60000, s: 1000 });
  const [unit, size] = units.find(([, size]) => ms % size === 0) ?? ["ms", 1];
  return `${ms / size} ${unit}`;
}

export class Editor {
  isSaving = false;
  /** @type {Set<string | undefined>} the values of saves whose outcome is unknown */
  #unconfirmed = new Set();
  #initial = ""; // the text of the textarea for `#base`
  #ttlMs = 0; // of the lease of `#base`
  #key;
  #callbacks;
  #base; // the entry that is edited
  #seen; // the latest entry that the user has seen: `#base`, or the other side of a conflict
  #area = h("textarea", { rows: 14, spellcheck: false, "aria-label": "New value" });
  #expiry = h("p", { className: "muted" });
  #message = h("div", { role: "alert" });

  /**
   * @param {string} key
   * @param {Entry} entry must have a text as its value
   * @param {boolean} hasFlags whether the key has flags of Consul's API
   * @param {Callbacks} callbacks
   */
  constructor(key, entry, hasFlags, callbacks) {
    this.#key = key;
    this.#callbacks = callbacks;
    this.#base = this.#seen = entry;
    this.#area.value = entry.value;
    const save = () => this.#save(this.#base, { lease: this.#base.lease });
    this.element = h("div", { className: "value-body" }, this.#message, this.#area, this.#expiry,
      h("div", { className: "row" },
        h("button", { className: "primary", onclick: save }, "Save"),
        h("button", { onclick: callbacks.oncancel }, "Cancel"),
        h("button", { onclick: () => this.#format() }, "Format as JSON")));
    this.#startFrom(entry);
    if (hasFlags) this.#say("warn", "Saving resets the flags, by which a Consul client may recognize its key.");
  }

  /** @returns {boolean} whether there are unsaved changes */
  get isChanged() {
    return this.#area.value !== this.#initial;
  }

  focus() {
    this.#area.focus();
  }

  /** @param {Entry} entry the result of a read */
  observe(entry) {
    if (this.#isOwn(entry)) {
      this.#startFrom(entry);
      if (!this.isChanged) this.#say("good", "Your value was saved after all.");
      else this.#say("warn", "Your earlier text was saved after all. Your changes since then are not saved.");
    }
    this.#expiry.hidden = !isSameVersion(entry, this.#base);
  }

  /**
   * @param {Entry} entry the current entry
   * @returns {string} "" if the user has seen this entry
   */
  warningAbout(entry) {
    if (isSameVersion(entry, this.#seen)) return "";
    return entry.modified === 0
      ? "This key has just been deleted, or has expired. You can create it again when you save."
      : "Somebody else has just changed this key. You will see both values when you save.";
  }

  /**
   * @param {Entry} entry
   * @returns {boolean} whether it is the result of a save whose outcome was unknown
   */
  #isOwn(entry) {
    return this.#unconfirmed.has(entry.value) && !isSameVersion(entry, this.#seen);
  }

  /**
   * Makes an entry the base of the edit. Reads its TTL now, because the lease may have ended when the user saves.
   * @param {Entry} entry
   */
  async #startFrom(entry) {
    this.#base = this.#seen = entry;
    this.#initial = h("textarea", { value: entry.value }).value;
    this.#unconfirmed.clear();
    if (entry.lease === undefined) return setText(this.#expiry, "The key has no TTL.");
    setText(this.#expiry, "The key keeps its TTL, which saving does not restart.");
    this.#ttlMs = Math.ceil((entry.expires_in_ms || 1) / 1000) * 1000; // in case the lease cannot be read
    const lease = await get(`/leases/${entry.lease}?limit=1`).catch(() => null);
    if (!lease || this.#base !== entry) return;
    this.#ttlMs = lease.ttl_ms;
    setText(this.#expiry, `The key keeps its TTL of ${ttlText(lease.ttl_ms)}, which saving does not restart.`);
  }

  /**
   * @param {string} kind "good", "warn" or "bad"
   * @param {...(string | HTMLElement | false)} content
   */
  #say(kind, ...content) {
    this.#message.replaceChildren(h("div", { className: `notice ${kind}` }, content));
  }

  #format() {
    try {
      this.#area.value = formatJson(this.#area.value);
      this.#message.replaceChildren();
    } catch (error) {
      this.#say("warn", `This text cannot be formatted as JSON: ${/** @type {Error} */ (error).message}`);
    }
  }

  /** @param {boolean} isSaving */
  #setSaving(isSaving) {
    this.isSaving = isSaving;
    this.#callbacks.onbusy();
    for (const element of this.element.querySelectorAll("button, textarea")) element.disabled = isSaving;
  }

  /**
   * Saves the text if `base` is still the current entry of the key.
   * @param {Entry} base
   * @param {Expiry} expiry
   */
  async #save(base, expiry) {
    const value = restoreLineEnds(this.#base.value ?? "", this.#area.value);
    const problem = jsonError(base.value) === null && jsonError(value);
    const question = `The stored value is valid JSON, but your text is not:\n${problem}\n\nSave anyway?`;
    if (problem && !confirm(question)) return;
    this.#setSaving(true);
    this.#message.replaceChildren();
    try {
      let other = await this.#write(base, value, expiry);
      if (other && this.#isOwn(other)) {
        this.#startFrom(other);
        other = await this.#write(other, value, { lease: other.lease });
      }
      if (!other) return this.#callbacks.onsaved();
      this.#showConflict(other);
    } catch (error) {
      if (error instanceof ApiError && error.code === "outcome_unknown") this.#unconfirmed.add(value);
      this.#say("bad", /** @type {Error} */ (error).message);
    }
    this.#setSaving(false);
  }

  /**
   * @param {Entry} base
   * @param {string} value
   * @param {Expiry} expiry
   * @returns {Promise<?Entry>} null after a success; the current entry after a conflict
   */
  async #write(base, value, expiry) {
    try {
      await put(this.#key, base, { value, ...expiry });
      return null;
    } catch (error) {
      if (!isConflict(/** @type {ApiError} */ (error))) throw error;
      return getEntry(this.#key, { linearizable: true });
    }
  }

  /**
   * Shows the other writer's value above the user's own. Offers to save with the expiry of either of them.
   * @param {Entry} theirs
   */
  #showConflict(theirs) {
    const exists = theirs.modified !== 0, { lease } = this.#base;
    /** @type {Record<string, Expiry>} */
    const choices = {};
    if (theirs.lease) choices[`keeping ${theirs.lease === lease ? "its" : "their"} TTL`] = { lease: theirs.lease };
    if (lease && lease !== theirs.lease) choices[`with a new TTL of ${ttlText(this.#ttlMs)}`] = { ttl_ms: this.#ttlMs };
    if (!lease || !theirs.lease) choices["without a TTL"] = {};
    const headline = exists ? "Somebody else has changed this key." : "This key has been deleted, or has expired.";
    this.#seen = theirs;
    this.#expiry.hidden = true;
    this.#say("warn",
      h("p", {}, h("b", {}, `${headline} Your value is not saved.`)),
      this.#unconfirmed.size > 0 && h("p", {}, "Your earlier attempt may have been applied before that."),
      exists && h("p", {}, `Their value is version ${theirs.modified}, and has ${theirs.lease ? "a" : "no"} TTL:`),
      exists && h("pre", {}, theirs.value ?? formatHex(theirs)),
      h("div", { className: "row" },
        Object.entries(choices).map(([text, expiry]) => h("button", { onclick: () => this.#save(theirs, expiry) },
          `${exists ? "Save my value anyway" : "Create it again"}, ${text}`)),
        h("button", { onclick: this.#callbacks.oncancel }, exists ? "Take their value" : "Discard my value")));
  }
}
