// On a card image: new boards and disks nearby, the backup disk, updates, the clock, restart and reset.

import { ask, at, button, bytes, make, moment, reasonOf, renewLines, seconds } from "./common.js";
import { agreed, checkbox, choice, field, report, showError, showForm, toast } from "./controls.js";
import { backupsOn, diskName, erasing, hasBackups } from "./erasing.js";
import { ownHost } from "./failover.js";
import { mirrorDiskParts, mirrorOffer } from "./mirror-card.js";
import { named } from "./names.js";
import { UNENCRYPTED } from "./schedule.js";

/** Between two questions while the board works, and while it does not, in milliseconds. */
const BUSY = 2_000;
const IDLE = 15_000;
/** A clock that is off by more than this is worth a word, in milliseconds. */
const DRIFT = 300_000;

const PLACES = { card: "Files are kept on the card. Plug in a USB disk for more room.", disk: "Files are kept on a disk.", missing_disk: "The disk with the files is missing: plug it in again." };
const ONE_AT_A_TIME = "The board restarts when the others can do without it. Repeat this on each board.";
const RESTORE_AGAIN = "To restore again, choose “Use it for backups” for the disk and keep what is on it. Then choose “Restore” under Boards, Backups.";
const BACKUP_DISK = {
  none: "This board has no backup disk. Plug in a USB disk for backups.",
  missing: "The backup disk is not plugged in.",
  checking: "The backup disk is being checked.",
  released: "The backup disk is released. It is used again when you next plug it in.",
};

/** @typedef {import("./erasing.js").Disk & { usable?: string | null, forFiles?: boolean, forBackups?: boolean, forMirrors?: boolean }} OfferedDisk */

let timer;
/** What the board says of itself, with its id as `peer`. At the cluster's name, that can be another board each time. */
let machine = null;

/** Only the board with the id `peer` obeys. Whoever asks a question first takes that id before it. */
async function order(action, values, peer = machine.peer) {
  await ask(`peers/${peer}/machine/${action}`, "POST", values instanceof Blob ? values : JSON.stringify(values));
  if (action !== "package") await renew();
}

const offer = (text, run) => button(text, async () => { try { await run(); } catch (error) { showError(error); } });

async function adopt({ name, address }) {
  if (!await agreed(["Add ", named(name), "?"], "Add it", `The device at ${address} will get a copy of your files, and a vote. Add it only if you have just plugged it in yourself.`)) return;
  const { token } = await ask("invitations?boards=1&for=15m&token=true", "POST");
  await order("adopt", { address, token });
}

async function useDisk(disk) {
  const { id, model, size } = disk;
  const { name, peer } = machine;
  const after = machine.content === "card" ? "The files then move there from the card. This page is unavailable until that is done."
    : "The board gives up the missing disk, and fetches its files from the other boards. What only that disk had is lost.";
  const erase_backups = hasBackups(disk) || undefined;
  const yes = erase_backups ? "Erase the backups and use it" : "Erase and use it";
  if (await agreed(["Use ", named(model), ` (${bytes(size)}) at ${name}?`], yes, ...erasing(disk), after)) await order("disk", { id, erase_backups }, peer);
}

/** @param {OfferedDisk} disk */
function useForBackups(disk) {
  const { name, peer, backup_disk } = machine;
  const how = choice("What is on the disk", "how", [...(disk.usable ? [["keep", "Keep it"]] : []), ["erase", "Erase it"]], disk.usable ? "keep" : "erase");
  const effect = make("div", { className: "fields" });
  const notes = [UNENCRYPTED, ...(backup_disk.state === "missing" ? ["The other backup disk still works, so the two can take turns."] : [])];
  showForm(["Back up to ", named(diskName(disk)), ` at ${name}?`], "", [how, effect, ...notes.map((note) => report(note, ""))],
    (/** @type {{ how: string }} */ values) => order("backup_disk", { id: disk.id, erase: values.how === "erase", erase_backups: hasBackups(disk) }, peer));
  const kept = [...(hasBackups(disk) ? [backupsOn(disk)] : []),
    ...(disk.usable?.endsWith("fat") ? ["A power cut during a backup can damage its file system. Erasing gives it a safer one, which only Linux reads."] : [])];
  const unusable = disk.usable ? [] : [report("It is not formatted as ext4, exFAT or FAT, so it cannot be used as it is.", "")];
  how.onchange = () => {
    const erases = how.lastChild.value === "erase";
    effect.replaceChildren(...(erases ? [...unusable, ...erasing(disk)] : kept.map((text) => report(text, ""))));
    effect.hidden = !effect.firstChild;
    at("form").querySelector(".main").textContent = !erases ? "Use it as it is" : hasBackups(disk) ? "Erase the backups and use it" : "Erase and use it";
  };
  how.onchange();
}

async function forgetBackupDisk() {
  const { name, peer } = machine;
  if (await agreed([`Stop using the backup disk of ${name}?`], "Stop using it", "Its backups stay on it, and it gets no new ones. The same goes for any disk that takes turns with it.", UNENCRYPTED)) await order("release", { forget: true }, peer);
}

/** @param {OfferedDisk} disk */
function diskLine(disk) {
  const forBackups = disk.forBackups ? [offer("Use it for backups …", () => useForBackups(disk))] : [];
  const forFiles = disk.forFiles ? [offer(hasBackups(disk) ? "Erase it for files …" : "Use it for files …", () => useDisk(disk))] : [];
  if (hasBackups(disk)) return line(named(`A backup disk is here: ${diskName(disk)}. ${backupsOn(disk)}`), ...forBackups, ...forFiles);
  return line(named(`A disk is here: ${diskName(disk)}.`), ...forFiles, ...forBackups, ...mirrorOffer(disk, offer, order));
}

/** @param {OfferedDisk & { state: string, reason?: string }} disk */
function backupDiskLine(disk) {
  const forget = disk.state === "none" ? [] : [offer("Stop using it …", forgetBackupDisk)];
  if (disk.state !== "mounted") return line(disk.reason ? report(disk.reason) : BACKUP_DISK[disk.state], ...forget);
  return line(named(`The backup disk is ${diskName(disk)}. Release it before you unplug it.`), offer("Release", () => order("release", {})), ...forget);
}

/** @param {string[]} sentences */
async function showNotRestored(sentences) {
  const { peer } = machine;
  if (await agreed(["What was not restored"], "Do not show this again", ...sentences.map((text) => report(text, "")), RESTORE_AGAIN)) await order("dismiss", {}, peer);
}

/**
 * Each spare disk once, with what it can be used for.
 * @returns {OfferedDisk[]}
 */
function offeredDisks() {
  const all = new Map(machine.disks.map((disk) => [disk.id, { ...disk, forFiles: true }]));
  for (const disk of machine.disks_for_backups ?? []) all.set(disk.id, { ...all.get(disk.id), ...disk, forBackups: true });
  for (const disk of machine.disks_for_mirrors ?? []) all.set(disk.id, { ...all.get(disk.id), ...disk, forMirrors: true });
  return [...all.values()];
}

function uploadPackages() {
  const { peer } = machine;
  showForm(["Update from files"], "Update", [field("pinfold_….deb and pinfold-card_….deb", { type: "file", accept: ".deb", multiple: true }), report(ONE_AT_A_TIME, "quiet")], async () => {
    for (const file of at("form").querySelector("[type=file]").files) await order("package", file, peer);
    await order("update", { from: "uploads" }, peer);
  });
}

function chooseRepository() {
  const { peer } = machine;
  const fields = [field("Address (empty for none)", { name: "url", value: machine.repository ?? "", required: false }), field("Its key, pinfold.gpg", { name: "key", type: "file", required: false })];
  showForm(["Repository for updates"], "Save", fields, async ({ url, key }) => {
    const first = new Uint8Array(await key.slice(0, 32_768).arrayBuffer());
    await order("repository", { url, key: btoa(String.fromCharCode(...first)) }, peer);
  });
}

async function restart() {
  const { name, peer } = machine;
  if (await agreed([`Restart ${name}?`], "Restart", "It waits until the others can do without it.")) await order("restart", {}, peer);
}

function reset() {
  const { name, peer } = machine;
  const words = report("The board stops and shows its set-up page again, to anyone on your network. Its files are kept unless you erase them. A backup disk is never erased.", "");
  showForm([`Reset ${name}`], "Reset", [words, checkbox("Also erase everything on it, for good", "erase")], async ({ erase }) => {
    const host = ownHost();
    await ask(`peers/${peer}/machine/reset`, "POST", JSON.stringify({ erase: Boolean(erase) }));
    setTimeout(() => location.assign(`http://${host}/`), BUSY);
  });
}

const line = (text, ...controls) => make("li", { className: "row" }, make("div", { className: "name" }, text), ...controls);
const show = (list, lines) => renewLines(list, lines, ([kind, item]) => `${kind} ${JSON.stringify(item)}`, ([kind, item]) => LINES[kind](item));

const LINES = {
  board: (board) => line(named(`A new board is here: ${board.name}. Add it?`), offer("Add it …", () => adopt(board))),
  disk: diskLine,
  backupDisk: backupDiskLine,
  mirrorDisk: (disk) => line(...mirrorDiskParts(disk, offer, order)),
  notRestored: (sentences) => line("Not everything in the backup came back.", offer("Show what is missing …", () => showNotRestored(sentences))),
  clock: () => line("This board has no time server, and its clock differs from yours.", offer("Set it to this device's time", () => order("clock", { now: seconds() }))),
  job: ({ text, state }) => line(state === "running" ? make("p", { role: "status" }, named(`${text} …`)) : report(text, state === "failed" ? "state" : "")),
  problem: (text) => line(report(text)),
  content: (place) => line(PLACES[place]),
  debian: (checked) => line(`Debian's security updates are installed daily if there is Internet. Last check: ${checked ? moment(checked) : "never"}.`),
  pinfold: (url) => line(named(url ? `pinfold is updated from ${url}` : "pinfold is updated when you ask."),
    ...(url ? [offer("Update now", () => order("update", { from: "repository" }))] : []), offer("Update from files …", uploadPackages), offer("Repository …", chooseRepository)),
  power: (needed) => line(needed ? "An update takes effect at the next restart." : "You can unplug this board at any time.", offer("Restart …", restart), offer("Reset …", reset)),
};

function showMachine() {
  const { job, new_boards, problems, backup_disk, mirror_disk, not_restored } = machine;
  const disks = offeredDisks();
  const each = (kind, items) => items.map((item) => [kind, item]);
  const runs = job?.state === "running";
  const isOff = !machine.time_server && Math.abs(Date.parse(machine.now) - Date.now()) > DRIFT;
  // A built-in disk is always there, so it is no news. Nor is one that was just released.
  const isNews = (disk) => disk.usb && disk.id !== backup_disk?.id && disk.id !== mirror_disk?.id;
  const news = runs ? [["job", job]] : [...each("board", new_boards), ...each("disk", disks.filter(isNews)), ...(isOff ? [["clock", null]] : [])];
  if (not_restored?.length) news.unshift(["notRestored", not_restored]);
  show(at("news"), news);
  at("news").hidden = !news.length;
  at("machine").hidden = false;
  show(at("machine").querySelector("ul"), [...(job && !runs ? [["job", job]] : []), ...each("problem", problems), ["content", machine.content],
    ...(backup_disk ? [["backupDisk", backup_disk]] : []), ...each("disk", disks.filter((disk) => !isNews(disk))),
    ...(mirror_disk && mirror_disk.state !== "none" ? [["mirrorDisk", mirror_disk]] : []),
    ["debian", machine.checked], ["pinfold", machine.repository], ["power", machine.restart_needed]]);
}

async function renew() {
  try {
    if (!document.hidden) {
      const before = machine;
      const answer = await fetch("machine");
      if (!answer.ok) throw await reasonOf(answer);
      machine = { ...await answer.json(), peer: answer.headers.get("x-peer-id") };
      showMachine();
      const { job } = machine;
      if (before?.peer === machine.peer && job && job.state !== "running" && job.text !== before.job?.text) {
        if (job.state === "failed") showError(new Error(job.text));
        else toast(job.text);
      }
    }
  } catch (error) {
    // Not a card. Anything else passes: a job may have stopped the peer for a while.
    if (error.status === 404) return;
  }
  clearTimeout(timer);
  timer = setTimeout(renew, machine?.job?.state === "running" || document.hidden ? BUSY : IDLE);
}

export function prepareMachine({ admin }) {
  if (!admin) return;
  renew();
  document.addEventListener("moved", renew);
}
