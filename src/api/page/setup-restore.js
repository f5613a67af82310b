// The offer of a card's set-up page to restore a backup.

import { ask, at, bytes, make, moment, number } from "./common.js";
import { agreed, onSubmit } from "./controls.js";
import { diskName, erasing, hasBackups } from "./erasing.js";
import { named, plain } from "./names.js";

/**
 * @typedef {object} Backup
 * @property {string} id
 * @property {number} disk The id of the disk that it is on.
 * @property {string} model
 * @property {string | null} taken
 * @property {number | null} pins
 * @property {number} users
 * @property {boolean} has_admin
 * @property {boolean} whole
 * @property {number} size Of the content of all backups in its folder.
 */

/**
 * @typedef {object} Choices
 * @property {Backup[]} backups
 * @property {string | null} begun The backup of which a part is back.
 * @property {"card" | "disk" | "missing_disk"} content
 * @property {number | null} room
 * @property {import("./erasing.js").Disk[]} disks
 * @property {boolean} searching
 * @property {boolean} others There are backups that this page cannot restore.
 * @property {boolean} unsearched A disk could not be searched to its end.
 */

const form = at("restore").querySelector("form");
const [backupList, diskList] = form.querySelectorAll("select");
const account = form.querySelector("fieldset");

/** @type {Choices} */
let choices;
/** Once the visitor has picked a backup, a newer one does not take its place. */
let isPicked = false;

const chosenBackup = () => choices.backups.find(({ id }) => id === backupList.value);
const chosenDisk = () => choices.disks.find(({ id }) => String(id) === diskList.value);
const mayNotFit = () => chosenBackup().size > (chosenDisk()?.size ?? choices.room ?? Infinity);

/**
 * @param {number} count
 * @param {string} thing
 */
const counted = (count, thing) => `${number(count)} ${thing}${count === 1 ? "" : "s"}`;

/**
 * Leaves a list alone unless its options have changed, since it may be open.
 * @param {HTMLSelectElement} list
 * @param {string[][]} options The value and the text of each.
 * @param {string} wanted
 */
function fill(list, options, wanted) {
  if (JSON.stringify(options) === JSON.stringify([...list.options].map(({ value, textContent }) => [value, textContent]))) return;
  list.replaceChildren(...options.map(([value, textContent]) => make("option", { value, textContent, selected: value === wanted })));
}

function showBackup() {
  const { disk, model, pins, users, size, whole, has_admin } = chosenBackup();
  const counts = [...(pins === null ? [] : [counted(pins, "pin")]), counted(users, "user"), `up to ${bytes(size)}`];
  at("backup-facts").replaceChildren("On ", named(model), `: ${counts.join(", ")}.`);
  at("backup-lacks").hidden = whole;
  const others = choices.disks.filter(({ id }) => id !== disk)
    .map((other) => [String(other.id), `${hasBackups(other) ? "A backup disk: " : ""}${plain(diskName(other))} (erases it)`]);
  const room = choices.room === null ? "of unknown size" : bytes(choices.room);
  const here = { card: `The card, ${room}`, disk: `This board's disk, ${room}`, missing_disk: "This board's disk, which is missing" };
  fill(diskList, [["", here[choices.content]], ...others], diskList.value);
  at("no-room").hidden = !mayNotFit();
  at("old-accounts").hidden = !has_admin;
  account.hidden = account.disabled = has_admin;
}

/**
 * Shows what can be restored. While the board does not answer, the page says so and this stays as it is.
 * @param {boolean} isUnfinished A restore has begun.
 */
export async function renewRestore(isUnfinished) {
  choices = await ask("backups").catch(() => choices);
  if (!choices) return;
  const { backups, begun, searching, others, unsearched } = choices;
  at("restore").hidden = !backups.length;
  at("no-backup").hidden = backups.length > 0;
  if (searching) at("no-backup").textContent = "Looking for backups on a disk …";
  else if (others) at("no-backup").textContent = "The backups on the disk cannot be restored here: they have no files, or are tar files that a computer must unpack first.";
  else if (unsearched) at("no-backup").textContent = "The board could not search all of the disk. If it has a backup, plug it in again, or check it on a computer.";
  else at("no-backup").textContent = isUnfinished ? "Plug in the disk with the backup again." : "To restore a backup, plug in its disk.";
  const options = backups.map(({ id, taken, whole }) => [id, `${taken ? moment(taken) : "Date unknown"}${whole ? "" : " (incomplete)"}`]);
  fill(backupList, options, isPicked ? backupList.value : begun ?? backups.find(({ whole }) => whole)?.id);
  if (backups.length) showBackup();
}

/** @param {(path: string, values: object, board: string) => Promise<void>} send */
export function prepareRestore(send) {
  backupList.addEventListener("change", () => { isPicked = true; });
  form.addEventListener("change", showBackup);
  onSubmit(form, async (/** @type {Record<string, string>} */ { backup, name, password, again }) => {
    if (password !== again) throw new Error("The two passwords differ: type them again.");
    const [board, disk] = [at("name").textContent, chosenDisk()];
    if (mayNotFit() && !await agreed(["Restore as much as fits?"], "Restore what fits", "The rest stays in the backup. You can restore it when you have added a disk or more boards.")) return;
    const erase_backups = Boolean(disk && hasBackups(disk));
    if (disk && !await agreed(["Keep the files on ", named(diskName(disk)), "?"], erase_backups ? "Erase the backups and use it" : "Erase and use it", ...erasing(disk))) return;
    await send("restore", { backup, name, password, disk: disk?.id, erase_backups }, board);
  });
}
