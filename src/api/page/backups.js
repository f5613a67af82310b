// The backup schedule and the running jobs, for admins.

import { ask, at, button, bytes, make, moment, number, renewLines } from "./common.js";
import { agreed, attempt } from "./controls.js";
import { named } from "./names.js";
import { here } from "./places.js";
import { awaited, chooseBackup, jobAddress, showResult } from "./restore.js";
import { currentVisitor } from "./roles.js";
import { UNENCRYPTED, changeSchedule, localTime } from "./schedule.js";

/** @typedef {import("./restore.js").Job} Job */
/** @typedef {{ started: string, new_bytes: number, free_bytes: number }} GoodBackup */
/** @typedef {{ number: number, taken: string | null, damaged: boolean, blocks_pruning: boolean }} FlaggedBackup */
/** @typedef {{ flagged: FlaggedBackup[], last_good_lost: boolean, never_fetched: number, others: number }} Findings */
/** @typedef {import("./schedule.js").Schedule & { findings: Findings, last_good: GoodBackup | null, failure: { finished: string, reason: string } | null }} Status */
/** @typedef {{ key: string, text: string, detail?: string, job?: Job, actions: [string, () => Promise<unknown>][] }} Line */

const POLL = 1_000;
const DOING = { backup: "is making a backup", preview: "is previewing a restore", restore: "is restoring a backup" };

let timer = 0;
let shown = "";
let onChange = () => {};

export const backUpNow = () => ask("backups/run", "POST");

async function turnOff() {
  if (await agreed(["Turn off the daily backup?"], "Turn off", "The existing backups stay on the disk.")) await ask("backups/schedule", "DELETE");
}

/**
 * @param {FlaggedBackup} backup
 * @returns {Line}
 */
function flaggedLine({ number: count, taken, damaged, blocks_pruning: blocksPruning }) {
  const drop = async () => {
    if (await agreed([`Drop backup ${count}?`], "Drop", "Files that only this backup has are then gone for good. Restore what you need of it first.")) await ask(`backups/findings?drop=${count}`, "POST");
  };
  return {
    key: `backup ${count}`,
    text: `Backup ${count}${taken ? ` of ${moment(taken)}` : ""} is ${damaged ? "damaged" : "incomplete"}.`,
    detail: `It cannot be restored in full${blocksPruning ? ", and no space is freed while it is kept" : ""}.`,
    actions: [["Drop …", drop]],
  };
}

/**
 * @param {Findings} findings
 * @returns {Line[]}
 */
function noteLines({ never_fetched: unfetched, others }) {
  return [
    { key: "unfetched", count: unfetched, title: "Pins saved without their content", detail: "No board has ever fetched that content." },
    { key: "others", count: others, title: "Backups of another cluster", detail: "New backups do not replace them." },
  ].filter(({ count }) => count).map(/** @returns {Line} */ ({ key, count, title, detail }) => ({ key, text: `${title}: ${number(count)}`, detail, actions: [] }));
}

/**
 * @param {Status | null} status
 * @returns {Line[]}
 */
function scheduleLines(status) {
  if (!status) {
    return [{ key: "none", text: "No backups are scheduled.", detail: "A daily backup on a USB disk brings your files back if every board is lost.", actions: [["Set up backups", changeSchedule]] }];
  }
  const { peername, folder, minute, keep, last_good: good, failure, findings } = status;
  const sizes = good ? `${bytes(good.new_bytes)} new, ${good.free_bytes ? bytes(good.free_bytes) : "an unknown amount"} free on the disk.` : "";
  return [
    { key: "last", text: `Last good backup: ${good ? moment(good.started) : "none yet"}${good && findings.last_good_lost ? " (now damaged or gone)" : ""}`, detail: failure ? `The backup of ${moment(failure.finished)} failed: ${failure.reason}` : sizes, actions: [["Back up now", backUpNow]] },
    ...findings.flagged.map(flaggedLine),
    ...noteLines(findings),
    { key: "schedule", text: `Every day at ${localTime(minute)}, ${peername} backs up to ${folder} and keeps the last ${keep}.`, detail: UNENCRYPTED, actions: [["Change the schedule", changeSchedule], ["Turn off …", turnOff]] },
  ];
}

/**
 * @param {Job} job
 * @returns {Line[]}
 */
function jobLines(job) {
  const { id: key, peername, kind, running } = job;
  const outcome = job.error ? `Not everything was restored on ${peername}.` : `The restore on ${peername} has ended.`;
  if (!running) return kind === "restore" ? [{ key, text: outcome, actions: [["Show the result", () => showResult(job)]] }] : [];
  const amount = running.in_bytes ? `: ${bytes(running.done)}${running.total ? ` of ${bytes(running.total)}` : ""}` : "";
  return [{ key, text: `${peername} ${DOING[kind]} …`, detail: running.phase + amount, job, actions: [["Stop", () => ask(jobAddress(job), "DELETE")]] }];
}

/** @param {Line} line */
function row({ text, detail, job, actions }) {
  const share = job?.running.total ? { max: job.running.total, value: job.running.done } : {};
  const words = make("div", { className: "name" }, named(text), make("div", { className: "quiet" }, named(detail ?? "")), ...(job ? [make("progress", { ariaLabel: "Progress", ...share })] : []));
  return make("li", { className: "row" }, words, ...actions.map(([label, run]) => button(label, () => attempt(run), { className: "writes" })));
}

export async function showBackups() {
  if (!currentVisitor().admin || document.hidden || here().place !== "boards") return;
  // One that starts meanwhile is not in the answer.
  const started = [...awaited];
  /** @type {Job[]} */
  let jobs = [];
  /** @type {Line[]} */
  let lines;
  try {
    // In this order, the result of a job that has ended is in the schedule.
    jobs = await ask("backups/jobs");
    lines = [...jobs.flatMap(jobLines), ...scheduleLines(await ask("backups/schedule"))];
  } catch (error) {
    lines = [{ key: "error", text: error.message, actions: [] }];
  }
  renewLines(at("backups").querySelector("ul"), lines, (/** @type {Line} */ { key }) => key, row);
  at("backups").hidden = false;
  const state = JSON.stringify(lines.filter(({ job }) => !job));
  if (shown && state !== shown) onChange();
  shown = state;
  clearTimeout(timer);
  if (jobs.some(({ running }) => running)) timer = setTimeout(showBackups, POLL);
  for (const [id, job] of started) {
    const hasEnded = !jobs.some((now) => now.id === id && now.running);
    if (hasEnded && !document.querySelector(":modal") && awaited.delete(id)) attempt(() => showResult(job));
  }
}

/** @param {() => void} showOverview */
export function prepareBackups(showOverview) {
  onChange = showOverview;
  at("restore-backup").onclick = () => attempt(chooseBackup);
}
