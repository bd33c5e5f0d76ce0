// @ts-check
// Keeps the secret of the access token. Session storage survives a reload, and only this host and port can read it,
// whereas a browser sends a cookie to every port of a host. Each tab has its own storage, so the tabs pass the secret
// on, and a link works in a new tab.

const NAME = "kvserver-secret";
const SIGN_OUT = "kvserver-sign-out"; // the id of the last sign-out; session storage has a copy from the sign-in
const tabs = new BroadcastChannel(NAME);

/**
 * @param {"sessionStorage" | "localStorage"} name
 * @returns {?Storage} null if the user's settings forbid it; the secret then lasts until a reload
 */
function findStorage(name) {
  try {
    return window[name];
  } catch {
    return null;
  }
}

const ownStorage = findStorage("sessionStorage"), sharedStorage = findStorage("localStorage");
const lastSignOut = () => sharedStorage?.getItem(SIGN_OUT) ?? "";

// A tab misses the message about a sign-out while it shows another site, or while the browser has unloaded it.
if (ownStorage?.getItem(SIGN_OUT) !== lastSignOut()) ownStorage?.removeItem(NAME);
let secret = ownStorage?.getItem(NAME) ?? "";

/** @returns {string} "" if the user has not signed in */
export function getSecret() {
  return secret;
}

/** @param {string} text "" forgets the secret in this tab */
export function setSecret(text) {
  secret = text;
  ownStorage?.setItem(NAME, text);
  ownStorage?.setItem(SIGN_OUT, lastSignOut());
}

/** Forgets the secret in all tabs. */
export function forgetSecretEverywhere() {
  setSecret("");
  tabs.postMessage({ kind: "forget" });
  sharedStorage?.setItem(SIGN_OUT, String(Math.random()));
}

/**
 * Asks the other tabs for their secret, unless this tab has one.
 * @param {() => void} onreceived
 */
export function requestSecret(onreceived) {
  tabs.addEventListener("message", ({ data }) => {
    if (data.kind !== "offer" || secret !== "") return;
    setSecret(data.secret);
    onreceived();
  });
  if (secret === "") tabs.postMessage({ kind: "request" });
}

tabs.addEventListener("message", ({ data }) => {
  if (data.kind === "request" && secret !== "") tabs.postMessage({ kind: "offer", secret });
  if (data.kind === "forget") setSecret("");
});
