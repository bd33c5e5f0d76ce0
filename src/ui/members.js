// The members of the cluster, a summary of its health, and the actions of an administrator.
import { change, get, getStream, session } from "./api.js";
import { ask, copyable, field, h, plural, saveFile, setText } from "./dom.js";

const SILENT_MS = 1000; // shorter times since the last contact are normal
const BEHIND_ENTRIES = 1000; // under load, fewer missing entries are normal
const SLOW_SYNC_MS = 100; // from this time on, the node also logs slow_write
const REPLACE_MS = 1800000;
const POLL_MS = 1000;

const summary = document.getElementById("summary");
const list = document.getElementById("members");
const actions = document.getElementById("cluster-actions");
const rows = new Map(); // id -> the elements of a member

// ---- what the state means ----

const secondsText = ms => ms < 120000 ? `${Math.round(ms / 1000)} s` : `${Math.round(ms / 60000)} min`;

// Returns null if the page cannot know.
function isReachable(member, state) {
  const isSelf = member.id === state.node.id;
  if (state.silentSince > 0) return isSelf ? false : null;
  if (state.isCurrent) return member.reachable ?? (isSelf ? true : null);
  if (isSelf) return true;
  return member.id === state.leader ? false : null; // only the leader answers GET /cluster
}

// Only this node's own disk is known. Returns "" unless it is slow.
function slowDiskText({ node, silentSince }) {
  const ms = node.sync_p99_ms;
  if (silentSince > 0 || !(ms >= SLOW_SYNC_MS)) return "";
  return `Its slowest syncs take ${ms < 2000 ? `${ms} ms` : secondsText(ms)}. Check the disk, and what else uses it.`;
}

// Returns a label for the state of a member, its severity (good, warn, bad), and an explanation or advice.
function judge(member, state) {
  const { node, ready, cluster } = state;
  const behind = member.match_index === null ? 0 : Math.max(0, cluster.index - member.match_index);
  const reachable = isReachable(member, state);
  if (state.silentSince > 0) {
    if (reachable === null) return ["Unknown", "warn", "Click its address to see its state."];
    return ["Does not answer", "bad", "Check that its process runs, and that this browser can reach it."];
  }
  if (reachable === null) return ["Unknown", "warn", "Only a leader knows the state of the other members."];
  if (!reachable) {
    const since = member.last_contact_ms > SILENT_MS ? `Silent for ${secondsText(member.last_contact_ms)}. ` : "";
    return ["Does not answer", "bad", `${since}Check that its process runs, and that the leader can reach it.`];
  }
  if (member.id === node.id && ready && !ready.ok) return ["Not ready", "warn", sentence(ready.err_msg)];
  if (member.id === node.id && slowDiskText(state)) return ["Slow disk", "warn", slowDiskText(state)];
  if (member.role === "learner") {
    return ["Receives data", "warn", `${plural(behind, "entry", "entries")} to go. It votes when it has caught up.`];
  }
  if (behind > BEHIND_ENTRIES) return ["Behind", "warn", `${plural(behind, "entry", "entries")} are missing. Wait.`];
  const { last_contact_ms: silence } = member;
  if (member.id === state.leader || silence === null) return ["Ready", "good", ""];
  return ["Ready", "good", `Last contact ${silence < SILENT_MS ? "less than 1 s" : secondsText(silence)} ago.`];
}

function sentence(text = "") {
  return text.charAt(0).toUpperCase() + text.slice(1).replace(/([^.])$/, "$1.");
}

function roleOf(member, state) {
  if (member.id === state.leader) return "Leader";
  return { voter: state.leader ? "Follower" : "Voter", learner: "Learner", reader: "Reader" }[member.role];
}

function listText(ids) {
  return ids.length < 2 ? ids.join("") : `${ids.slice(0, -1).join(", ")} and ${ids.at(-1)}`;
}

// Returns the severity, the headline and the explanation of the summary.
function summarize(state) {
  const { node, ready, cluster } = state;
  const voters = cluster?.members.filter(member => member.role !== "reader" && member.role !== "learner") ?? [];
  const silent = cluster?.members.filter(member => isReachable(member, state) === false) ?? [];
  const majority = Math.floor(voters.length / 2) + 1;
  const spare = voters.filter(member => !silent.includes(member)).length - majority;
  if (state.silentSince > 0) {
    return ["bad", `${node.id} does not answer`,
      "This page gets all its data from this node. Check that the node is running, or open another member's page."];
  }
  if (!state.leader) {
    if (["founding", "removed"].includes(ready?.reason)) return ["bad", "No leader", sentence(ready.err_msg)];
    return ["bad", "No leader", "The cluster accepts no writes. If this persists, check that at least "
      + `${majority} of the ${plural(voters.length, "voter")} are running and can reach each other.`];
  }
  const leads = `${state.leader} leads in term ${node.term}`;
  const missing = `${listText(silent.map(member => member.id))} ${silent.length === 1 ? "does" : "do"} not answer`;
  if (spare < 0) return ["bad", `${leads}, but has no majority`, `${missing}. Start them again.`];
  const survives = spare === 0 ? "If a running voter fails, the cluster accepts no writes."
    : `The cluster survives the loss of ${plural(spare, "voter")}.`;
  if (silent.length > 0) return ["warn", missing, `${leads}. ${survives}`];
  if (slowDiskText(state)) {
    return ["warn", `The disk of ${node.id} is slow`, `${leads}. kvctl status shows the disks of all members.`];
  }
  return ["good", leads, voters.length === 1 ? "This is the only voter." : `All members answer. ${survives}`];
}

// ---- actions ----

function askTransfer(id, leader) {
  ask({
    title: `Make ${id} the leader`,
    explanation: `${leader} sends the rest of its log to ${id}, and ${id} starts an election at once. Writes wait for `
      + "some milliseconds. No data is lost.",
    button: `Make ${id} the leader`,
    run: () => change("POST", "/cluster/leader", { id }),
  });
}

function askRemove(id, state) {
  const left = state.cluster.members.filter(member => member.role === "voter" && member.id !== id).length;
  ask({
    title: `Remove ${id}`,
    explanation: [
      `${id} stops receiving data, and does not vote any more. Its process keeps running until you stop it, and its `
        + "data stays on its disk.",
      `${plural(left, "voter remains", "voters remain")}. The cluster then survives the loss of `
        + `${plural(Math.max(0, Math.ceil(left / 2) - 1), "voter")}.`,
    ],
    button: `Remove ${id}`,
    danger: true,
    run: () => change("DELETE", `/cluster/members/${id}`),
  });
}

// Returns the input fields for a new member, and the shell command that starts the new node. The command is updated as
// the user types.
function newMember(cluster) {
  const numbers = cluster.members.map(member => Number(member.id.match(/\d+$/)?.[0] ?? 0));
  const known = cluster.members.find(member => member.reachable) ?? cluster.members[0];
  const [, host, port] = cluster.members.at(-1).address.match(/^(.*):(\d+)$/);
  const id = field("Id", "id", { value: `n${Math.max(...numbers) + 1}`, pattern: "[A-Za-z0-9._\\-]{1,63}" });
  const address = field("Address", "address", { value: `${host}:${Number(port) + 1}`, placeholder: "HOST:PORT" });
  const command = copyable("");
  const alone = h("p", { className: "notice warn", hidden: cluster.members.length > 1 });
  const update = () => {
    const [name, at] = [id, address].map(label => label.querySelector("input").value);
    const parts = [`kvserver --id ${name}`, `--listen ${at}`, `--data kvdata-${name}`, `--join ${known.address}`];
    setText(command.firstChild, parts.join(" \\\n  "));
    setText(alone, `If ${known.id} runs without --join or --peers, first restart it with --join ${at}. `
      + "Otherwise it refuses the new member.");
  };
  for (const label of [id, address]) label.addEventListener("input", update);
  update();
  const advice = "Start the new node on its machine with this command. Add the options that your other nodes have.";
  return [id, address, alone, h("p", {}, advice), command];
}

function askAdd(state) {
  ask({
    title: "Add a member",
    explanation: "The new node joins by itself when it starts. It first receives all data, and then begins to vote.",
    fields: [...newMember(state.cluster), h("p", { className: "muted" },
      "If the node is already running but could not join, add it here.")],
    button: "Add this node",
    run: ({ id, address }) => change("POST", "/cluster/members", { id, address }),
  });
}

async function replace(old, { id, address }, report, signal) {
  const deadline = Date.now() + REPLACE_MS;
  report(`Waits until ${id} runs at ${address}.`);
  for (let cluster; Date.now() < deadline; await new Promise(resume => setTimeout(resume, POLL_MS))) {
    cluster = await get("/cluster").catch(() => null);
    signal.throwIfAborted();
    const member = cluster?.members.find(one => one.id === id);
    if (member?.role === "voter") {
      report(`${id} votes. Now ${old} is removed.`);
      return change("DELETE", `/cluster/members/${old}`);
    }
    if (member) report(`${id} receives the data. ${old} is removed afterwards.`);
    else if (cluster) await change("POST", "/cluster/members", { id, address }).catch(() => {});
  }
  throw new Error(`${id} did not become a voter within 30 minutes, so ${old} is still a member.`);
}

function askReplace(id, state) {
  const voters = state.cluster.members.filter(member => member.role === "voter").map(member => member.id);
  ask({
    title: `Replace ${id}`,
    explanation: `A new member takes the place of ${id}. ${id} is removed only after the new member has all data and `
      + `votes. Keep this dialog open until then, otherwise ${id} stays a member.`,
    fields: newMember(state.cluster),
    button: `Replace ${id}`,
    danger: true,
    run(values, report, signal) {
      if (voters.includes(values.id)) throw new Error(`${values.id} is a member already. Enter the id of a new node.`);
      return replace(id, values, report, signal);
    },
  });
}

function askSnapshot(state) {
  ask({
    title: "Take a snapshot",
    explanation: `${state.node.id} writes all keys to its disk, and then removes old log entries. Nodes do this by `
      + "themselves when their log is long. Requests continue meanwhile.",
    button: "Take a snapshot",
    run: () => change("POST", "/snapshot"),
  });
}

function askBackup() {
  ask({
    title: "Download a backup",
    explanation: ["The backup is a file with all keys, values, leases and tokens (without their secrets), as of now. "
      + "Requests continue meanwhile.",
    h("p", {}, "To make a new cluster from it: ", h("code", {}, "kvserver --restore FILE --data NEW --id n1"))],
    button: "Download",
    async run(values, report, signal) {
      report("Downloading. Keep this dialog open.");
      const response = await getStream("/backup", signal);
      const backup = await response.blob().catch(() => {
        throw new Error("The download was interrupted, or the browser has no room for it. Try again, or use kvctl.");
      });
      saveFile(response.headers.get("Content-Disposition").match(/filename="(.*)"/)[1], backup);
    },
  });
}

// ---- the elements ----

function createRow(member) {
  const row = {
    role: h("span", { className: "role" }),
    word: h("span", { className: "state" }),
    advice: h("p", { className: "muted" }),
    facts: h("p", { className: "muted facts" }),
    address: h("a", { className: "mono" }),
    buttons: h("div", { className: "row buttons" }),
    offered: "",
  };
  row.element = h("li", { "aria-label": member.id },
    h("div", {}, h("h3", {}, member.id, row.self = h("small", { className: "muted" })), row.address),
    h("div", {}, row.role, row.facts), h("div", {}, row.word, row.advice), row.buttons);
  return row;
}

function showActions(row, member, state) {
  const { id } = member;
  const canLead = id !== state.leader && member.role === "voter" && isReachable(member, state);
  const offered = !session.admin || !state.leader ? "nothing" : canLead ? "all" : "no transfer";
  if (row.offered === offered) return;
  row.offered = offered;
  const button = (text, label, onclick) => h("button", { onclick, "aria-label": label }, text);
  row.buttons.replaceChildren();
  if (offered === "nothing") return;
  if (canLead) row.buttons.append(button("Make leader", `Make leader: ${id}`, () => askTransfer(id, current.leader)));
  row.buttons.append(button("Replace", `Replace ${id}`, () => askReplace(id, current)),
    button("Remove", `Remove ${id}`, () => askRemove(id, current)));
}

function showMember(member, state) {
  const row = rows.get(member.id) ?? createRow(member);
  const [word, kind, advice] = judge(member, state);
  const reachable = isReachable(member, state);
  rows.set(member.id, row);
  setText(row.role, roleOf(member, state));
  row.role.className = member.id === state.leader ? "role leader" : "role";
  setText(row.self, member.id === state.node.id ? " this node" : "");
  setText(row.address, member.address);
  row.address.href = `${location.protocol}//${member.address}/ui/`;
  row.word.className = `state ${kind}`;
  setText(row.word, word);
  setText(row.advice, advice);
  const behind = member.match_index === null ? null : Math.max(0, state.cluster.index - member.match_index);
  const progress = behind < BEHIND_ENTRIES ? "log up to date" : `${plural(behind, "entry", "entries")} behind`;
  setText(row.facts, !reachable ? "" : `term ${state.node.term}${behind === null ? "" : `, ${progress}`}`);
  showActions(row, member, state);
  return row.element;
}

let current; // the latest state, for actions

// Shows the state that index.js has collected.
export function showMembers(state) {
  current = state;
  state.leader = state.silentSince > 0 ? "" : state.node.leader_hint.leader_id;
  const [kind, headline, explanation] = summarize(state);
  if (summary.dataset.text !== headline + explanation) {
    summary.dataset.text = headline + explanation;
    summary.className = `notice ${kind}`;
    summary.replaceChildren(h("p", { className: `state ${kind}` }, headline), h("p", {}, explanation));
  }
  if (actions.childElementCount === 0 && session.admin && state.cluster) {
    actions.append(h("button", { onclick: () => askAdd(current) }, "Add a member"),
      h("button", { onclick: () => askSnapshot(current) }, "Take a snapshot"),
      h("button", { onclick: askBackup }, "Download a backup"));
  }
  const members = state.cluster?.members ?? [];
  const elements = members.map(member => showMember(member, state));
  if (elements.some((element, i) => list.children[i] !== element) || list.childElementCount !== elements.length) {
    list.replaceChildren(...elements);
  }
  for (const id of rows.keys()) if (!members.some(member => member.id === id)) rows.delete(id);
}

addEventListener("token-changed", () => {
  for (const element of [actions, list]) element.replaceChildren();
  rows.clear();
});
