// The boards, what wants attention, and how boards are emptied and removed.

import { showCards } from "./board-list.js";
import { ask, at, make, reasonOf } from "./common.js";
import { agreed, command, showError } from "./controls.js";
import { showFilesAtRisk } from "./damage.js";
import { pageOf } from "./failover.js";
import { followLosses } from "./lost-marks.js";
import { named } from "./names.js";
import { here } from "./places.js";
import { showProblems } from "./problems.js";
import { beginReplacement, showReplacement } from "./replacement.js";
import { chooseLimit, chooseZone } from "./zones.js";

/** What is done to boards just now, by their peer ids: `{ text, moved, total, failed }`. */
const jobs = new Map();
/** The board that serves this page. */
let own = null;
let last = null;
let asked = new AbortController();
/** Whether it was removed from the cluster, here. */
let isRemoved = false;
/** How long it is still told that something went well, in milliseconds. */
const TOLD = 20_000;
/** Between two overviews while somebody watches a job, in milliseconds. */
const WATCHED_EVERY = 5_000;
let watching;

document.addEventListener("boardschanged", showOverview);
addEventListener("hashchange", () => { if (last && here().place === "boards") showOverview(); });

/** Asks how everything is and shows it; what was said, or `null`. */
export async function showOverview() {
  asked.abort();
  clearTimeout(watching);
  const { signal } = asked = new AbortController();
  if (isRemoved) return null;
  try {
    last = await ask(here().place === "boards" ? "overview?history=true" : "overview", "GET", undefined, signal);
    own = (await fetch("health", { signal })).headers.get("x-peer-id");
  } catch (error) {
    if (signal.aborted) return null;
    at("summary").textContent = `The board does not answer: ${error.message}`;
    return null;
  }
  document.body.classList.toggle("looks-only", last.read_only === true);
  showSafety(last);
  const serving = last.boards.find(({ peer }) => peer === own);
  at("machine-title").replaceChildren("This board", ...(serving ? [": ", named(label(serving))] : []));
  showProblems(last, { replace, remove: (peer) => remove(boardOf(peer)) });
  showReplacement(last, showOverview, ({ peer }) => remove(boardOf(peer)));
  showBoards();
  const began = performance.now();
  Promise.all([showFilesAtRisk(last.content), followLosses(last.content.lost.count > 0)]).then(() => {
    const isWatched = !signal.aborted && here().place === "boards" && last.vitals?.some((board) => board.jobs.length);
    // With many pins those lists are expensive, so the boards get a longer rest.
    if (isWatched) watching = setTimeout(() => document.hidden || showOverview(), WATCHED_EVERY + 10 * (performance.now() - began));
  });
  return last;
}

/** One sentence on how safe everything is; a link to the boards if there is something to do. */
function showSafety({ leader, boards, content, attention }) {
  const up = `${boards.filter((board) => board.connected).length} of ${boards.length} boards up`;
  const needsHelp = attention.some(({ concern }) => !["few", "colocated", "page", "backlog", "votes"].includes(concern));
  const isAlone = boards.filter((board) => board.role !== "witness").length === 1;
  const state =  needsHelp ? "Something needs attention" : content.awaited.count + content.copying.count || content.zone_backlog ? "Copies are being made"
    : isAlone ? "No second copy yet" : content.colocated.count ? "Some copies share a machine"
    : content.complete ? "All copies in place" : "Not all copies could be checked";
  // Without a leader the count may be stale: the connection to an unplugged board lingers.
  const textContent = leader === null ? "Read-only for now" : `${state}: ${up}`;
  if (at("summary").textContent !== textContent) at("summary").replaceChildren(needsHelp || isAlone ? make("a", { href: "#/boards", textContent }) : textContent);
}

const label = (board) => board.peername || board.peer;

/** @param {string} peer */
const boardOf = (peer) => ({ ...last.boards.find((board) => board.peer === peer), isOwn: peer === own });

/** @param {string} peer */
const replace = (peer) => beginReplacement(boardOf(peer), last, showOverview);

function showBoards() {
  const { leader, boards, content, vitals, attention } = last;
  const known = boards.map((board) => ({
    ...board,
    leads: board.peer === leader,
    isOwn: board.peer === own,
    store: content.stores.find((one) => one.peer === board.peer),
    scrub: content.scrubs.find((one) => one.peer === board.peer),
    vitals: vitals?.find((one) => one.peer === board.peer) ?? {},
    concerns: attention.filter((one) => one.peer === board.peer).map(({ concern }) => concern),
    job: jobs.get(board.peer),
    page: pageOf(board.peer),
  }));
  showCards(known, choices);
}

function choices(board) {
  const runs = jobs.has(board.peer) && !jobs.get(board.peer).ended;
  const all = [];
  if (board.page && !board.isOwn) all.push({ text: "Open its page", run: () => location.assign(`${board.page}/#/boards`) });
  const hasMajority = last.leader !== null;
  if (board.role !== "witness" && hasMajority) {
    if (!runs) all.push({ text: board.drained ? "Empty it further …" : "Empty it …", run: () => drain(board) });
    if (board.isOwn) all.push({ text: "Public network", run: () => location.assign("#/public") });
    if (board.drained) all.push({ text: "Let it take files again", run: () => move(board, true) });
  }
  if (hasMajority) all.push({ text: "Zone and vote …", run: () => chooseZone(board, showOverview) });
  if (hasMajority && board.zone) all.push({ text: "Traffic between zones …", run: () => chooseLimit().catch(showError) });
  if (!runs && hasMajority) all.push({ text: "Replace this board", run: () => replace(board.peer) }, { text: "Remove it …", run: () => remove(board) });
  all.push({ text: "It was stolen …", run: () => stolen(board) });
  return all;
}

function tell(board, job) {
  if (job) jobs.set(board.peer, job); else jobs.delete(board.peer);
  showBoards();
  if (job?.ended && !job.failed) setTimeout(() => { if (jobs.get(board.peer) === job) tell(board, null); }, TOLD);
}

async function drain(board) {
  const yes = await agreed(["Empty ", named(label(board)), "?"], "Empty it",
    "All that it keeps moves to the other boards, and it takes nothing new. It keeps each copy until another board has one.",
    "It stays in the cluster, and you can let it take files again at any time.");
  if (yes) await move(board, false);
}

/**
 * Shows the progress of a call beside its board.
 * @param {{ peer: string }} board
 * @param {string} method
 * @param {string} path
 * @returns {Promise<{ done: boolean, message: string } | null>} Its last line.
 */
async function follow(board, method, path) {
  let soFar = null;
  const answer = await fetch(path, { method });
  if (!answer.ok) throw await reasonOf(answer);
  const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
  for (let left = ""; ;) {
    const { value, done } = await reader.read();
    if (done) return soFar;
    const lines = (left + value).split("\n");
    left = lines.pop();
    if (!lines.length) continue;
    soFar = JSON.parse(lines[lines.length - 1]);
    tell(board, { text: soFar.message, moved: soFar.moved, total: soFar.total, ended: soFar.done, failed: soFar.done && soFar.moved < soFar.total });
  }
}

/** Empties a board, or ends that, and tells how far it is. */
async function move(board, undo) {
  tell(board, { text: undo ? "It is told …" : "It begins …" });
  try {
    const soFar = await follow(board, "POST", `peers/${board.peer}/drain?undo=${undo}`);
    // Why is said behind the answer, where no page can read it.
    if (!soFar?.done) throw new Error("This board could not follow it to its end; its log says why. Empty it further to see how far it is.");
  } catch (error) {
    tell(board, { text: error.message, failed: true, ended: true });
  }
  await showOverview();
}

async function remove(board) {
  const words = [board.connected
    ? "Its copies move to other boards first, and are verified there."
    : "It is silent. What it kept is copied anew from the boards that have it; what only it had is gone with it."];
  if (board.isOwn) words.push("This page comes from this very board and ends with it: go on at the page of another one.");
  words.push("To come back it needs an invitation.");
  if (!await agreed(["Remove ", named(label(board)), " from the cluster?"], "Remove it", ...words)) return;
  tell(board, { text: "Its copies move, then it goes …" });
  try {
    const soFar = await follow(board, "DELETE", `peers/${board.peer}?progress=true`);
    // Only the plain call can say why it has failed.
    if (!soFar?.done) await ask(`peers/${board.peer}`, "DELETE");
    else if (soFar.message) showError(new Error(soFar.message));
    tell(board, null);
    isRemoved = board.isOwn;
    if (isRemoved) at("summary").textContent = "This board is no member of the cluster any more: go on at the page of another one.";
  } catch (error) {
    tell(board, { text: error.message, failed: true, ended: true });
  }
  await showOverview();
}

async function stolen(board) {
  const title = [named(label(board)), " is in wrong hands"];
  if (board.isOwn) return agreed(title, "", "Do this on the page of another board, not on this one.");
  const effect = "This removes the board at once and gives the cluster another secret, so that it cannot come back or read what is new. "
    + "Browsers warn about the new certificate, and everybody should choose a new password.";
  if (last.leader === null) return agreed(title, "", "Continue without it first. Then lock it out with this command:", command("sudo pinfold change-secret"));
  if (!await agreed(title, "Lock it out", effect)) return;
  await ask(`peers/${board.peer}?stolen=true`, "DELETE").then(() => location.reload(), showError);
}
