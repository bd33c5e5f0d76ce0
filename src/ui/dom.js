// Creates elements and dialogs. Text from the cluster, such as keys and values, always becomes a text node, never HTML.

function fill(element, properties, children) {
  for (const [name, value] of Object.entries(properties)) {
    if (value === undefined) continue;
    if (name in element && !(element instanceof SVGElement)) element[name] = value;
    else element.setAttribute(name, value);
  }
  element.append(...children.flat().filter(child => child !== undefined && child !== null && child !== false));
  return element;
}

// h("a", { href: "#data", className: "button" }, "Data") returns an HTML element. Properties can also be attributes,
// such as "aria-label".
export function h(name, properties = {}, ...children) {
  return fill(document.createElement(name), properties, children);
}

// Like h, but returns an SVG element.
export function svg(name, attributes = {}, ...children) {
  return fill(document.createElementNS("http://www.w3.org/2000/svg", name), attributes, children);
}

// Changes the text of an element. Does nothing if the element already has this text, so that the user keeps any text
// selection and a screen reader is not interrupted.
export function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

export function plural(count, one, many = one + "s") {
  return `${count.toLocaleString("en")} ${count === 1 ? one : many}`;
}

export function bytesText(bytes) {
  if (bytes === 1) return "1 byte";
  const units = ["bytes", "KiB", "MiB", "GiB", "TiB"];
  let unit = 0;
  for (; bytes >= 1024 && unit < units.length - 1; unit++) bytes /= 1024;
  return `${bytes < 10 ? Number(bytes.toFixed(1)) : Math.round(bytes).toLocaleString("en")} ${units[unit]}`;
}

/**
 * Lets the browser save data as a file. A plain link to the node would not send the access token.
 * @param {string} name
 * @param {Blob | Uint8Array} data
 */
export function saveFile(name, data) {
  const href = URL.createObjectURL(new Blob([data], { type: "application/octet-stream" }));
  h("a", { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60000); // no event says when the browser has opened the URL
}

// Opens a dialog that explains an action before it happens.
//   title               a string
//   explanation         strings or elements
//   fields              elements with a `name`, such as inputs inside labels
//   button              the text of the button that starts the action
//   danger              true: the action removes something
//   guardsInput         true: the dialog asks before it discards changed fields
//   run(values, report, signal)
//                       the action, which returns a promise. If it fails, the dialog shows the message of the error.
//                       report(text) shows a text while the action runs. `signal` is aborted when the dialog closes.
/**
 * @param {{title: string, explanation: string | (string | HTMLElement)[], fields?: HTMLElement[], button: string,
 *   danger?: boolean, guardsInput?: boolean, run: Function}} options
 */
export function ask({ title, explanation, fields = [], button, danger = false, guardsInput = false, run }) {
  const status = h("p", { className: "notice", role: "status", hidden: true });
  const report = (text, kind = "") => {
    status.className = "notice " + kind;
    status.hidden = false;
    setText(status, text);
  };
  const closing = new AbortController();
  const values = () => Object.fromEntries(new FormData(form));
  const hasEdit = () => guardsInput && JSON.stringify(values()) !== initial;
  const close = () => {
    closing.abort();
    dialog.close();
    dialog.remove();
  };
  const dismiss = event => {
    event.preventDefault();
    if (!hasEdit() || confirm("Discard the text that you have entered?")) close();
  };
  const start = h("button", { className: danger ? "danger" : "primary" }, button);
  const cancel = h("button", { type: "button", onclick: dismiss }, "Cancel");
  const form = h("form", {
    method: "dialog",
    async onsubmit(event) {
      event.preventDefault();
      start.disabled = true;
      try {
        await run(values(), report, closing.signal);
        close();
      } catch (error) {
        report(error.message, "bad");
      }
      start.disabled = false;
    },
  }, h("h2", { id: "dialog-title" }, title),
  [explanation].flat().map(part => typeof part === "string" ? h("p", {}, part) : part), fields, status,
  h("div", { className: "row" }, cancel, start));
  const initial = JSON.stringify(values());
  const dialog = h("dialog", {
    "aria-labelledby": "dialog-title",
    // A page cannot always prevent the browser from closing a dialog, for example after a second Escape.
    oncancel(event) {
      dismiss(event);
      setTimeout(() => dialog.isConnected && dialog.showModal());
    },
  }, form);
  document.body.append(dialog);
  dialog.showModal();
  const whileOpen = { signal: closing.signal };
  addEventListener("hashchange", dismiss, whileOpen); // the reader has left the place of this dialog
  addEventListener("beforeunload", event => hasEdit() && event.preventDefault(), whileOpen);
  // The dialog would block the sign-in form, so it waits out of sight.
  addEventListener("signed-out", () => dialog.close(), whileOpen);
  addEventListener("token-changed", () => guardsInput || close(), whileOpen); // it can show data of the old token
  addEventListener("signed-in", () => dialog.showModal(), whileOpen);
  (form.querySelector("input, textarea") ?? start).focus();
}

// Returns a labelled field for a dialog. The field is an input, or a textarea if `tag` is "textarea".
/**
 * @param {string} label
 * @param {string} name
 * @param {Record<string, unknown>} [options] `tag`, and properties of the field
 */
export function field(label, name, { tag = "input", ...properties } = {}) {
  const input = h(tag, { name, required: tag === "input", autocomplete: "off", ...properties });
  return h("label", {}, h("span", {}, label), input);
}

// Returns an element that shows a shell command and a button to copy the command.
export function copyable(text) {
  const code = h("code", { className: "command" }, text);
  const button = h("button", {
    type: "button",
    onclick() {
      getSelection().selectAllChildren(code);
      document.execCommand("copy"); // navigator.clipboard exists only with HTTPS
      setText(button, "Copied");
    },
  }, "Copy");
  return h("div", { className: "copyable" }, code, button);
}
