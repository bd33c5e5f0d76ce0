// @ts-check
// Turns the `fault` records of a run into the faults that a reader thinks of: a partition instead of its cut links,
// and each fault together with its end.

import { recordText } from "./describe.js";
import { FAULT_TEXTS } from "./fault_texts.js";

/** @typedef {{kind: string, at: number, fault: string, node?: string, peer?: string}} FaultRecord */
/**
 * @typedef {object} Fault
 * @property {FaultRecord} record the first record of the fault
 * @property {string} text
 * @property {string[]} nodes the nodes that the fault affects
 * @property {number} until the time at which the fault ends; Infinity if it does not
 * @property {string} [ending] the end of the fault in words, such as "starts again"
 * @property {boolean} isMinor whether the fault rarely explains a failure
 */

const SAME_PARTITION_MS = 50; // real nodes cut the links of a partition one after the other

const ENDING_FAULTS = ["heal", ...Object.values(FAULT_TEXTS).flatMap(({ endedBy }) => endedBy ?? [])];

/** @param {string[]} ids */
function listText(ids) {
  return ids.length === 1 ? ids[0] : ids.slice(0, -1).join(", ") + " and " + ids.at(-1);
}

/**
 * Describes links that were cut together.
 * @param {FaultRecord[]} cuts
 * @param {string[]} ids all nodes
 * @returns {{text: string, nodes: string[], ending: string}}
 */
function describeCuts(cuts, ids) {
  /** @type {(from: string, to: string) => boolean} */
  const isCut = (from, to) => cuts.some(({ node, peer }) => node === to && peer === from);
  const receivers = ids.filter((id) => cuts.some(({ node }) => node === id));
  const senders = ids.filter((id) => cuts.some(({ peer }) => peer === id));
  if (cuts.length === receivers.length * senders.length) {
    const text = `messages from ${listText(senders)} no longer reach ${listText(receivers)}`;
    const nodes = [receivers, senders].filter(({ length }) => length <= Math.min(receivers.length, senders.length));
    return { text, nodes: nodes.flat(), ending: "arrive again" };
  }
  const [smallest] = receivers.map((id) => receivers.filter((other) => !isCut(id, other) && !isCut(other, id)))
    .sort((a, b) => a.length - b.length);
  const others = receivers.filter((id) => !smallest.includes(id));
  if (others.length === 0 || !smallest.every((id) => others.every((other) => isCut(id, other) && isCut(other, id))))
    return { text: `some links of ${listText(receivers)} are cut`, nodes: receivers, ending: "work again" };
  const isMinority = cuts.length === 2 * smallest.length * others.length && smallest.length < others.length;
  const verb = smallest.length === 1 ? "is" : "are";
  return {
    text: `${listText(smallest)} ${verb} cut off from ${listText(others)}`, ending: verb + " connected again",
    nodes: isMinority ? smallest : receivers,
  };
}

/**
 * Returns the faults of a run, in the order of time.
 * @param {FaultRecord[]} records
 * @param {string[]} ids all nodes
 * @returns {Fault[]}
 */
export function findFaults(records, ids) {
  const faults = [];
  for (let i = 0; i < records.length; i++) {
    const record = records[i], { endedBy, ending, isMinor = false } = FAULT_TEXTS[record.fault] ?? {};
    if (ENDING_FAULTS.includes(record.fault)) continue;
    const end = endedBy && records.find(({ fault, node, peer }, later) =>
      later > i && fault === endedBy && node === record.node && peer === record.peer);
    const fault = {
      record, text: recordText(record), nodes: ids.filter((id) => id === record.node || id === record.peer),
      until: end ? end.at : endedBy ? Infinity : record.at, ending, isMinor,
    };
    if (record.fault === "cut") {
      const cuts = [record];
      while (records[i + 1]?.fault === "cut" && records[i + 1].at - records[i].at < SAME_PARTITION_MS)
        cuts.push(records[++i]);
      Object.assign(fault, describeCuts(cuts, ids));
    }
    faults.push(fault);
  }
  return faults;
}
