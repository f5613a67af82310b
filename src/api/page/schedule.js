// The form that sets the daily backup.

import { ask, bytes, changed } from "./common.js";
import { agreed, checkbox, choice, field, sentence, showForm } from "./controls.js";
import { HOW_TO_ADD, findPlaces } from "./disks.js";
import { plain } from "./names.js";

/** @typedef {import("./disks.js").Place} Place */
/** @typedef {{ peer: string, peername: string, folder: string, minute: number, keep: number }} Schedule */

const MINUTES_PER_DAY = 24 * 60;
export const UNENCRYPTED = "The backup disk holds everybody's files and the cluster's keys, unencrypted. Keep it somewhere safe.";

/** @param {number} minute After midnight UTC. */
export const localTime = (minute) => new Date((minute - new Date().getTimezoneOffset()) * 60_000).toISOString().slice(11, 16);

/** @param {string} time */
function utcMinute(time) {
  const [hour, minute] = time.split(":").map(Number);
  return (hour * 60 + minute + new Date().getTimezoneOffset() + MINUTES_PER_DAY) % MINUTES_PER_DAY;
}

/** @param {string} path */
const tidy = (path) => `/${path.split("/").filter(Boolean).join("/")}`;

/**
 * The part of a schedule's folder below a place; `null` if it is elsewhere.
 * @param {Place} place
 * @param {Schedule | null} schedule
 */
function folderIn({ board, path }, schedule) {
  const top = tidy(path).replace(/\/?$/, "/");
  return board.peer === schedule?.peer && `${tidy(schedule.folder)}/`.startsWith(top) ? tidy(schedule.folder).slice(top.length) : null;
}

export async function changeSchedule() {
  /** @type {Schedule | null} */
  const present = await ask("backups/schedule");
  const { places: all, problems } = await findPlaces();
  const places = all.filter((place) => !place.error || folderIn(place, present) !== null);
  if (!places.length) {
    await agreed(["No disk for backups"], "", sentence(HOW_TO_ADD), ...problems.map((problem) => sentence(problem, "quiet")));
    return;
  }
  const first = Math.max(0, places.findIndex((place) => folderIn(place, present) !== null));
  const options = places.map(({ board, path, error, free_bytes: free }, index) => [index, plain(`${board.peername}: ${path} (${error ? "no disk" : free ? `${bytes(free)} free` : "free space unknown"})`)]);
  const disk = choice("Board and disk", "place", options, first);
  const folder = field("Folder on it", { name: "folder", value: folderIn(places[first], present) ?? "pinfold-backup", required: false, autocapitalize: "none" });
  const sameDisk = checkbox("This is the board's own disk, so the backups are lost with it. Use it anyway.", "same_disk");
  const takeOver = checkbox("This folder has backups of another cluster. I have restored what I need, and new backups may replace them.", "take_over");
  const keep = field("Backups to keep", { name: "keep", type: "number", min: 1, max: 365, value: present?.keep ?? 14 });
  const surplus = sentence("", "state");
  const target = () => {
    const place = places[disk.control.value];
    const isPresent = folderIn(place, present) === folder.control.value;
    return { place, path: isPresent ? present.folder : tidy(`${place.path}/${folder.control.value}`) };
  };
  const warnOfSurplus = () => {
    const { place, path } = target();
    const count = place.folders.find((found) => tidy(found.path) === tidy(path))?.backups.length ?? 0;
    surplus.hidden = !keep.control.value || count <= Number(keep.control.value);
    surplus.textContent = `This folder has ${count} backups. The next run deletes all but the newest ${keep.control.value} and the last good one.`;
  };
  keep.oninput = warnOfSurplus;
  const offerConfirmations = () => {
    warnOfSurplus();
    const { place, path } = target();
    sameDisk.hidden = !place.same_disk || Boolean(place.error);
    takeOver.hidden = !place.folders.some((found) => tidy(found.path) === tidy(path) && found.backups.some(({ own }) => !own));
    for (const { control, hidden } of [sameDisk, takeOver]) Object.assign(control, { checked: false, required: !hidden && path !== present?.folder });
  };
  disk.oninput = folder.oninput = offerConfirmations;
  offerConfirmations();
  showForm(["Daily backup"], "Save", [
    disk, folder,
    field("Every day at", { name: "time", type: "time", value: present ? localTime(present.minute) : "03:00" }),
    keep, surplus, sameDisk, takeOver, sentence(UNENCRYPTED, "state"),
  ], async (/** @type {Record<string, string>} */ values) => {
    const { place, path } = target();
    const confirmed = { same_disk: "same_disk" in values, take_over: "take_over" in values };
    await ask("backups/schedule", "PUT", JSON.stringify({ peer: place.board.peer, folder: path, minute: utcMinute(values.time), keep: Number(values.keep), ...confirmed }));
    changed();
  });
}
