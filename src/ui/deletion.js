// @ts-check
// The dialog that deletes a key. Deleting a key that was written with a TTL ends its lease, so the dialog names the
// other keys of this lease.
import { ApiError, get, isConflict, reasonOf, remove } from "./api.js";
import { ask, h, plural } from "./dom.js";
import { keyLabel } from "./formats.js";

const NAMES_MAX = 20;

/** @typedef {import("./api.js").Entry} Entry */

/**
 * Describes the other keys that the deletion can remove.
 * @param {string} key
 * @param {Entry} entry
 * @returns {Promise<HTMLElement[]>} nothing if there are none
 */
async function describeOthers(key, { lease, modified }) {
  if (lease === undefined) return [];
  try {
    /** @type {{keys: string[], keys_count: number}} */
    const { keys, keys_count: total } = await get(`/leases/${lease}?limit=${NAMES_MAX + 1}&read=readindex`);
    const names = keys.filter(other => other !== key).slice(0, NAMES_MAX), count = total - 1;
    if (count < 1) return [];
    // A lease has the number of the write that granted it. For a key with another version, the API does not tell.
    const subject = lease === modified ? "This" : "If this key was written with a TTL, this";
    return [h("p", {}, `${subject} also deletes ${plural(count, "other key")} on its lease:`),
      h("ul", { tabIndex: 0, "aria-label": "Other keys" },
        names.map(name => h("li", { className: "mono" }, keyLabel(name))),
        count > names.length && h("li", {}, `and ${(count - names.length).toLocaleString("en")} more`))];
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    if (error.code === "lease_not_found") return [];
    return [h("p", {}, `Other keys on its lease may be deleted with it. They cannot be listed: ${reasonOf(error)}`)];
  }
}

/**
 * Asks whether to delete a key, and deletes it if `entry` is still its current entry.
 * @param {string} key
 * @param {Entry} entry
 */
export function askDelete(key, entry) {
  const others = h("div", { className: "notice warn others", role: "status" });
  const listed = describeOthers(key, entry).then(elements => others.append(...elements));
  ask({
    title: "Delete this key",
    explanation: [h("p", { className: "mono" }, keyLabel(key)),
      "The key is removed from all members. You can put its value back while the node's history has it.", others],
    button: "Delete",
    danger: true,
    /** @type {(values: object, report: Function, signal: AbortSignal) => Promise<void>} */
    async run(values, report, signal) {
      const announced = others.textContent;
      await listed;
      others.replaceChildren(...await describeOthers(key, entry));
      signal.throwIfAborted();
      if (others.textContent !== "" && others.textContent !== announced) {
        throw new Error("The note about the other keys has changed. Read it, and confirm again.");
      }
      await remove(key, entry).catch(error => {
        if (!isConflict(error)) throw error;
        if (error.body.modified === 0) return; // the key is gone anyway
        throw new Error("Somebody else has just changed this key, so it was not deleted.");
      });
    },
  });
}
