// @ts-check
// Keeps the secret of the access token. Session storage survives a reload, and only this host and port can read it,
// whereas a browser sends a cookie to every port of a host. Each tab has its own storage, so the tabs pass the secret
// on, and a link works in a new tab.

const NAME = "kvserver-secret";
const tabs = new BroadcastChannel(NAME);

/** @returns {?Storage} null if the user's settings forbid it; the secret then lasts until a reload */
function findStorage() {
  try {
    return sessionStorage;
  } catch {
    return null;
  }
}

let secret = findStorage()?.getItem(NAME) ?? "";

/** @returns {string} "" if the user has not signed in */
export function getSecret() {
  return secret;
}

/** @param {string} text "" forgets the secret in this tab */
export function setSecret(text) {
  secret = text;
  findStorage()?.setItem(NAME, text);
}

/** Forgets the secret in all tabs. */
export function forgetSecretEverywhere() {
  setSecret("");
  tabs.postMessage({ kind: "forget" });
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
