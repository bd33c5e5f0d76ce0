// @ts-check
// Shows the value that a key had at an earlier log index, and puts this value back.
import { ApiError, get, getEntry, isConflict, mayEdit, pathOf, put, reasonOf } from "./api.js";
import { createChanges } from "./changes.js";
import { ask, bytesText, field, h, setText } from "./dom.js";
import { bytesOf, createViewer, keyLabel, linkTo } from "./formats.js";
import { readMarks } from "./sessions.js";

/** @typedef {import("./api.js").Entry} Entry */

const root = /** @type {HTMLElement} */ (document.getElementById("value"));

/**
 * Asks whether to write an earlier value. The write succeeds only if the key is still as the dialog describes it.
 * @param {string} key
 * @param {Entry} old
 * @param {Entry} current
 */
function askPutBack(key, old, current) {
  const effect = h("p");
  const ttl = field("New TTL, such as 30s or 24h", "ttl", { required: false });
  function describe() {
    const action = current.modified === 0 ? "The key does not exist now, and is created again."
      : `This replaces the current value, version ${current.modified}.`;
    let expiry = "It will have no TTL.";
    if (current.lease) expiry = "It keeps its current TTL.";
    else if (old.lease) expiry = "This value had a TTL. Without a new one, the key does not expire.";
    setText(effect, `${action} ${expiry}`);
    ttl.hidden = Boolean(current.lease) || !old.lease;
  }
  describe();
  const warning = h("p", { className: "notice warn", hidden: true },
    "This resets the flags, by which a Consul client may recognize its key.");
  if (current.modified > 0) readMarks(key).then(({ flags }) => warning.hidden = flags === "0", () => {});
  ask({
    title: `Put back version ${old.modified}`,
    explanation: [h("p", { className: "mono" }, keyLabel(key)), effect, warning],
    fields: [ttl],
    button: "Put back",
    /** @param {{ttl: string}} values */
    async run(values) {
      const expiry = ttl.hidden ? { lease: current.lease } : { ttl: values.ttl.trim() || undefined };
      await put(key, current, { value: old.value, value_base64: old.value_base64, ...expiry }).catch(async error => {
        if (!isConflict(error)) throw error;
        current = await getEntry(key, { linearizable: true });
        describe();
        throw new Error("The key has just changed, so nothing was written. Confirm again to put the value back.");
      });
      location.hash = linkTo(key);
    },
  });
}

/**
 * Replaces the panel of the value with an earlier value.
 * @param {string} key
 * @param {string} at a log index, from the URL
 */
export async function showPast(key, at) {
  const title = h("h2", { className: "mono", tabIndex: -1 }, keyLabel(key));
  const facts = h("p", { className: "muted" }, "Loading…");
  const problem = h("p", { className: "notice bad", role: "alert" });
  const body = h("div", { className: "value-body" });
  root.replaceChildren(h("div", { className: "row spread" }, title, h("b", {}, "Earlier value")),
    h("p", {}, h("a", { href: linkTo(key) }, "← Current value")), facts, problem, body, createChanges(key).element);
  title.focus();
  try {
    /** @type {Entry} */
    const old = await get(`${pathOf(key)}?at=${encodeURIComponent(at)}&read=readindex`);
    const putBack = h("button", {
      async onclick() {
        putBack.disabled = true;
        const current = await getEntry(key, { linearizable: true }).catch(error => setText(problem, reasonOf(error)));
        putBack.disabled = false;
        if (!current || putBack.offsetParent === null) return;
        setText(problem, "");
        putBack.focus(); // the dialog returns the focus here
        askPutBack(key, old, current);
      },
    }, "Put back");
    const viewer = createViewer(key, download => [download, mayEdit(key) && putBack]);
    viewer.show(old);
    body.append(...viewer.elements);
    setText(facts, `${bytesText(bytesOf(old).length)} · version ${old.modified}`);
  } catch (error) {
    const code = error instanceof ApiError ? error.code : "";
    setText(facts, "");
    if (code === "compacted") setText(problem, "The history of this node does not have this value.");
    else if (code === "not_found") setText(problem, `The key did not exist at the log index ${at}.`);
    else setText(problem, `The value cannot be read: ${reasonOf(/** @type {Error} */ (error))}`);
  }
}
