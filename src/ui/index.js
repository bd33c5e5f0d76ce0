// The page of a live cluster: signs in, asks the node for its state twice a second, and shows the view that the
// URL names: #cluster, #data, #key=KEY, or #key=KEY&at=INDEX.
import { get, isReadOnly, may, readSession, session, signIn, signOut } from "./api.js";
import { h, setText } from "./dom.js";
import { sessionsCount, showCharts, takeSample } from "./charts.js";
import { linkTo } from "./formats.js";
import { openKeys, closeKeys } from "./keys.js";
import { showMembers } from "./members.js";
import { requestSecret } from "./secret.js";
import { showSessions } from "./sessions.js";
import { confirmDiscard, editedKey } from "./value.js";

const INTERVAL_MS = 500;
const TIMEOUT_MS = 1500;
const STORE_WARNING_PERCENT = 80;
const STORE_LIMITS = { quota: "its quota, --max-data-bytes", memory: "its memory", disk: "its disk space" };
const find = id => document.getElementById(id);

// The latest responses of the node. `cluster` keeps its value when the leader does not answer.
const state = { node: null, ready: null, cluster: null, silentSince: 0 };
let timer;
let rights = ""; // the token for which the page was filled, as JSON

// A node that cannot check tokens answers /status with 503. /healthz needs no token.
async function getNode() {
  try {
    return await get("/status", TIMEOUT_MS);
  } catch (error) {
    if (error.status !== 503) throw error;
    const health = await get("/healthz", TIMEOUT_MS);
    return { ...health, leader_hint: { leader_id: health.leader_id } };
  }
}

// Shows how near the node is to refusing writes.
function showStore({ id, role, store_used_ratio: ratio, store_limited_by: limit }) {
  find("store").hidden = ratio === undefined;
  if (ratio === undefined) return;
  const percent = Math.floor(100 * ratio), isFull = ratio >= 1;
  const kind = isFull ? "bad" : percent >= STORE_WARNING_PERCENT ? "warn" : "good";
  find("store").className = `notice ${kind}`;
  find("store-state").className = `state ${kind}`;
  setText(find("store-state"), isFull ? "The store is full" : `The store is ${percent} % full`);
  find("store-meter").value = percent / 100;
  const subject = role === "leader" ? "the fullest voter" : id;
  setText(find("store-limit"), `The capacity of ${subject} is set by ${STORE_LIMITS[limit] ?? limit}.`
    + (isFull ? " Writes that add data are refused. Reads and deletions work." : ""));
  find("store-advice").hidden = kind === "good";
}

async function poll() {
  clearTimeout(timer);
  if (document.hidden) return;
  let [node, ready, cluster] = await Promise.all([
    getNode().catch(() => null),
    get("/readyz", TIMEOUT_MS).catch(error => error.body),
    get("/cluster", TIMEOUT_MS).catch(() => null),
  ]);
  // A missing list of members is the leader's fault only if this node still answers.
  if (node && !cluster) node = await getNode().catch(() => null);
  if (!find("sign-in").hidden) return;
  state.silentSince = node ? 0 : state.silentSince || Date.now();
  state.node = node ?? state.node;
  state.ready = ready;
  state.isCurrent = cluster !== null;
  state.cluster = cluster ?? state.cluster;
  if (state.node) {
    document.title = `${state.node.id} · kvserver`;
    showMembers(state);
    showStore(node ?? {});
  }
  if (node) await takeSample().catch(() => {});
  showCharts();
  if (!find("cluster").hidden) showSessions(sessionsCount());
  clearTimeout(timer);
  timer = setTimeout(poll, INTERVAL_MS);
}

function showPlace() {
  if (find("places").hidden) return; // not signed in
  const parameters = new URLSearchParams(location.hash.slice(1));
  let key = parameters.get("key"), at = parameters.get("at");
  const place = key !== null || location.hash === "#data" ? "data" : "cluster";
  // The cluster view only hides the editor, but another place in the data view replaces it.
  if (location.hash === "#data" && find("data").hidden && editedKey() !== undefined) {
    key = editedKey();
    history.replaceState(null, "", linkTo(key));
  } else if (place === "data" && (key !== editedKey() || at !== null) && !confirmDiscard()) {
    key = editedKey();
    at = null;
    history.pushState(null, "", linkTo(key));
  }
  for (const id of ["cluster", "data"]) find(id).hidden = id !== place;
  for (const link of find("places").querySelectorAll("a")) {
    if (link.hash === "#" + place) link.setAttribute("aria-current", "page");
    else link.removeAttribute("aria-current");
  }
  if (place === "data") openKeys(key, at);
  else closeKeys();
}

function showSignIn() {
  for (const id of ["cluster", "data", "places"]) find(id).hidden = true;
  closeKeys();
  find("who").replaceChildren();
  find("sign-in-edit").hidden = editedKey() === undefined;
  find("sign-in").hidden = false;
  find("sign-in").elements.secret.focus();
}

// Tells all parts of the page if the token has changed, so that they remove what the old token has read.
function adoptToken() {
  if (rights === JSON.stringify(session)) return;
  const key = new URLSearchParams(location.hash.slice(1)).get("key");
  if (rights !== "" && key !== null && !may("r", key)) history.replaceState(null, "", "#data");
  rights = JSON.stringify(session);
  dispatchEvent(new Event("token-changed"));
}

async function start() {
  try {
    await readSession();
  } catch (error) {
    find("waiting").hidden = error.status !== 503;
    setText(find("waiting"), `The token cannot be checked: ${error.message}.`);
    if (error.status !== 401) setTimeout(start, INTERVAL_MS);
    return;
  }
  adoptToken();
  find("waiting").hidden = true;
  find("sign-in").hidden = true;
  find("places").hidden = false;
  if (session.id !== "") {
    const button = h("button", { className: "plain", onclick: () => confirmDiscard() && signOut() }, "Sign out");
    find("who").replaceChildren(`Token ${session.id}${isReadOnly() ? " (read-only)" : ""} `, button);
  }
  showPlace();
  dispatchEvent(new Event("signed-in"));
  poll();
}

find("sign-in").addEventListener("submit", async event => {
  const error = find("sign-in-error");
  event.preventDefault();
  try {
    await signIn(event.target.elements.secret.value.trim());
    event.target.reset();
    error.hidden = true;
    start();
  } catch (problem) {
    error.hidden = false;
    setText(error, problem.status === 401 ? "No token has this secret, or the token has expired." : problem.message);
  }
});
addEventListener("signed-out", showSignIn);
addEventListener("hashchange", showPlace);
document.addEventListener("visibilitychange", poll);
requestSecret(start);
start();
