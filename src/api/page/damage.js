// Files that have no copy or too few, and how each board's scrub stands.

import { ask, at, make, moment, number, reasonOf, renewLines } from "./common.js";
import { attempt, toast } from "./controls.js";
import { named } from "./names.js";

/**
 * @typedef {{ path: string, name?: string, cid: string, copies: number, wanted: number, removed?: boolean }} FileAtRisk
 * @typedef {{ running: boolean, done: number, total: number, finished: string | null, repaired: number,
 *   unrepaired: number, failing: boolean, error: string }} Scrub
 */

const SHOWN = 200;

/**
 * Shows the lists that the overview gives reason for, and hides the others.
 * @param {{ lost: { count: number }, short: { count: number } }} content
 */
export async function showFilesAtRisk({ lost, short }) {
  await Promise.all([showList("lost", lost.count > 0), showList("at-risk", lost.count + short.count > 0)]);
}

/**
 * @param {"lost" | "at-risk"} kind The id of the section, which is also the API's and the command's flag.
 * @param {boolean} mayHaveFiles
 */
async function showList(kind, mayHaveFiles) {
  const section = at(kind);
  const note = section.querySelector("[role=status]");
  try {
    const files = mayHaveFiles ? await fetchFiles(kind) : [];
    section.hidden = files.length === 0;
    note.textContent = files.length > SHOWN ? `These are the first ${SHOWN}; pinfold ls --${kind} lists all.` : "";
    const shown = files.slice(0, SHOWN).sort((one, other) => one.path.localeCompare(other.path));
    renewLines(section.querySelector("ul"), shown, keyOf, line);
  } catch (error) {
    section.hidden = false;
    note.textContent = error.message;
  }
}

/** @param {FileAtRisk} file */
function keyOf({ path, cid, removed }) {
  return `${cid} ${removed} ${path}`;
}

/**
 * @param {string} kind
 * @returns {Promise<FileAtRisk[]>} One more than is shown, if there are more.
 */
async function fetchFiles(kind) {
  const answer = await fetch(`health/files?${kind}=true&limit=${SHOWN + 1}`);
  if (!answer.ok) throw await reasonOf(answer);
  return (await answer.text()).split("\n").filter(Boolean).map((text) => JSON.parse(text));
}

/** @param {FileAtRisk} file */
function line({ path, name, cid, copies, wanted, removed }) {
  const about = [copies ? `${copies} of ${wanted} copies` : "no copy", removed && "in Removed", !path && "a pin"];
  return make("li", { className: "row described" },
    make("span", { className: "name" }, named(path || name || cid),
      make("span", { className: "quiet", textContent: about.filter(Boolean).join(" · ") })));
}

/**
 * The line about a board's scrub.
 * @param {Scrub} scrub
 */
export function scrubLine({ running, done, total, finished, repaired, unrepaired, failing }) {
  const state = running ? "Scrubbing" : finished ? `Last scrub ${moment(finished)}` : "First scrub under way";
  const parts = [state];
  if (repaired) parts.push(`${number(repaired)} ${repaired === 1 ? "block" : "blocks"} repaired`);
  if (unrepaired) parts.push(`${number(unrepaired)} still damaged`);
  if (!repaired && !unrepaired) parts.push("no damage found");
  const words = make("span", { className: failing || unrepaired ? "state" : "quiet", textContent: parts.join(" · ") });
  const all = make("div", { className: "scrub" }, words);
  if (running) all.append(make("progress", { max: total || 1, value: done, ariaLabel: "scrubbed" }));
  return all;
}

/** @param {() => Promise<unknown>} renew Shows the boards again. */
export function prepareScrub(renew) {
  at("scrub").onclick = () => attempt(async () => {
    await ask("scrub", "POST");
    toast("The boards are checking all their files.");
    await renew();
  });
}
