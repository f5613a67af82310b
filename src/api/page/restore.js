// Restoring a backup: choosing it, the preview, and the result.

import { ask, at, make, moment, number } from "./common.js";
import { agreed, attempt, checkbox, choice, report, sentence, showForm } from "./controls.js";
import { HOW_TO_ADD, findPlaces } from "./disks.js";
import { named, plain } from "./names.js";
import { partPicker } from "./snapshot.js";

/** @typedef {{ phase: string, done: number, total: number, in_bytes: boolean }} Progress */
/** @typedef {{ kind: string, path: string, detail: string }} Change */
/** @typedef {{ entries: number, pins: number, changes: Change[], accounts: string[], missing: string[], notes: string[] }} Summary */
/** @typedef {{ id: string, peer: string, peername: string, kind: "backup" | "preview" | "restore", running: Progress | null, error: string | null, summary: Summary | null }} Job */
/** @typedef {{ folder: string, number: number, only: string, accounts: boolean }} Order */

const POLL = 500;
const MERGE = "Nothing that is there now is replaced or moved.";
const ACCOUNTS = "Users and tokens that were removed since then come back too. Those that exist keep their passwords. "
  + "If the certificate authority comes back, your browser may warn again.";

/** @type {Record<string, string>} */
const OUTCOMES = {
  restored: "comes back",
  renamed: "comes back as ",
  ownerless: "is left to the admins",
  repaired: "gets its lost content back",
  moved: "has moved, and stays at ",
  setting: "gets back its ",
  kept_setting: "keeps its present ",
  expired: "has expired, and is left out",
};

/**
 * The restores that were started here, by their ids. Their results open by themselves.
 * @type {Map<string, Job>}
 */
export const awaited = new Map();

/** @param {Job} job */
export const jobAddress = ({ peer, id }) => `backups/${peer}/jobs/${id}`;

/**
 * @param {string} name
 * @param {...(string | Node)} outcome
 */
function line(name, ...outcome) {
  return make("li", { className: "row described" }, make("span", { className: "name" }, named(name), make("span", { className: "quiet" }, ...outcome)));
}

/** @param {Summary} summary */
function listing({ entries, pins, changes, accounts, missing, notes }) {
  const lines = [
    ...missing.map((what) => line("Missing", named(what))),
    ...accounts.map((what) => line(what, OUTCOMES.restored)),
    ...changes.map(({ kind, path, detail }) => line(path, OUTCOMES[kind] ?? "", named(detail))),
  ];
  const list = lines.length ? [make("ul", { className: "folders", tabIndex: 0, ariaLabel: "Changes" }, ...lines)] : [];
  return [`Files and folders: ${number(entries)}.${pins ? ` Pins: ${number(pins)}.` : ""}`, ...list, ...notes.map((note) => report(note, "quiet"))];
}

/** @param {Job} job */
export async function showResult(job) {
  /** @type {Job} */
  const { running, error, summary } = await ask(jobAddress(job));
  if (running) awaited.set(job.id, job);
  else if (!summary) await agreed(["The restore did not finish"], "", report(error), "What has come back stays. Restore again to get the rest.");
  else await agreed([summary.missing.length ? "Not everything was restored" : "The restore is complete"], "", ...listing(summary));
}

/**
 * @param {string} address
 * @param {Order} order
 * @param {() => boolean} isWanted
 * @returns {Promise<Summary>}
 */
async function preview(address, order, isWanted) {
  /** @type {Job} */
  let job = await ask(address, "POST", JSON.stringify({ ...order, dry_run: true }));
  while (job.running && isWanted()) {
    await new Promise((done) => { setTimeout(done, POLL); });
    job = await ask(jobAddress(job));
  }
  if (job.running) await ask(jobAddress(job), "DELETE");
  if (!job.summary || !isWanted()) throw new Error(job.error ?? "the preview was cancelled");
  return job.summary;
}

/**
 * @param {string} address
 * @param {Order} order
 * @param {Summary} plan
 */
async function confirm(address, order, plan) {
  const title = ["Restore ", order.only ? named(order.only) : "everything", "?"];
  if (!(await agreed(title, "Restore", MERGE, ...listing(plan), ...(order.accounts ? [sentence(ACCOUNTS, "state")] : [])))) return;
  const job = await ask(address, "POST", JSON.stringify(order));
  awaited.set(job.id, job);
  at("backups").scrollIntoView({ block: "center" });
}

export async function chooseBackup() {
  const { places, problems } = await findPlaces();
  const sources = places.flatMap(({ board, folders }) => folders.map((folder) => ({ board, ...folder })));
  if (!sources.length) {
    await agreed(["No backup was found"], "", sentence(HOW_TO_ADD), ...problems.map((problem) => sentence(problem, "quiet")));
    return;
  }
  const from = choice("From", "source", sources.map(({ board, path }, index) => [index, plain(`${board.peername}: ${path}`)]), 0);
  const which = choice("Backup", "backup", [], 0);
  const accounts = checkbox("Also users, tokens, keys and share links", "accounts");
  const status = make("p", { className: "quiet", role: "status" });
  const source = () => sources[from.control.value];
  const backup = () => source().backups[which.control.value];
  const picker = partPicker(
    () => `backups/${source().board.peer}/files?folder=${encodeURIComponent(source().path)}&number=${backup().number}`,
    (path) => { accounts.hidden = accounts.control.disabled = Boolean(path) || !backup().accounts; });
  which.oninput = () => {
    accounts.control.checked = !backup().own;
    picker.reset();
  };
  from.oninput = () => {
    const { backups } = source();
    which.control.replaceChildren(...backups.map(({ number: count, taken, complete }, value) => (
      make("option", { value, textContent: taken ? `${moment(taken)}${complete ? "" : " (incomplete or damaged)"}` : `Number ${count}` }))));
    which.control.value = Math.max(0, backups.findIndex(({ complete }) => complete));
    which.oninput();
  };
  from.oninput();
  showForm(["Restore a backup"], "Show changes", [from, which, ...picker.parts, accounts, status], async (/** @type {Record<string, string>} */ values) => {
    const address = `backups/${source().board.peer}/restore`;
    const order = { folder: source().path, number: backup().number, only: values.only, accounts: "accounts" in values };
    status.textContent = "Comparing the backup with your files …";
    const plan = await preview(address, order, () => Boolean(status.closest("dialog[open]"))).finally(() => status.replaceChildren());
    // The question opens once this form has closed, so that it gets the focus.
    setTimeout(() => attempt(() => confirm(address, order, plan)));
  });
}
