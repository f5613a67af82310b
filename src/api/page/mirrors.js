// Sources, mirrors and the disks that carry them, for admins.

import { copyText } from "./clipboard.js";
import { ask, at, button, bytes, items, make, renewLines, route } from "./common.js";
import { agreed, attempt, menu, report, showError, toast } from "./controls.js";
import { roughly } from "./durations.js";
import { assignDisk, editMirror, offerFolder, sourceRoute } from "./mirror-forms.js";
import { named, plain } from "./names.js";
import { shortCid } from "./pin-labels.js";
import { folderLink, here } from "./places.js";
import { poller } from "./polling.js";
import { currentVisitor } from "./roles.js";
import { showSettings } from "./settings.js";

/** @typedef {{ path: string, name: string, offered: boolean, paused: boolean, version: number | null, disks: string[] }} Source */
/**
 * @typedef {{ path: string, name: string, state: string, version: number | null, newest: number | null, trusts_dns: boolean, marked: boolean, age: number,
 *   max_age: number | null, size: number, limit: number, received_bytes: number, needed_bytes: number, url: string | null, public: boolean,
 *   skipped: { count: number, first: [string, string][] }, problem: string | null }} Mirror
 */
/** @typedef {{ folders: { path: string, outcome: string, message: string }[], others: { name: string, title: string }[], absent?: string[] }} SyncReport */
/**
 * @typedef {{ peer: string, peername: string, running: { phase: string, done: number, total: number } | null,
 *   disks: { folder: string, error: string | null, report: SyncReport | null }[] }} SyncJob
 */
/** @typedef {{ key: string, data: unknown, build: () => HTMLElement }} Line */

/** @type {Record<string, string>} */
const OUTCOMES = { updated: "was updated", current: "is up to date", older: "is newer than its source", incomplete: "still lacks files" };

/** @param {string} text */
const note = (text) => make("div", { className: "quiet" }, named(text));

/**
 * @param {Node[]} words
 * @param {Node[]} controls
 */
const row = (words, ...controls) => make("li", { className: "row" }, make("div", { className: "name" }, ...words), ...controls);

/**
 * @param {string} path
 * @param {string} name
 * @param {Node[]} notes
 * @param {[string, () => unknown][]} actions
 */
function folderRow(path, name, notes, actions) {
  const choices = () => [{ text: "Copy the source's name", run: () => copyText("name", `/ipns/${name}`) }, ...actions.map(([text, run]) => ({ text, changes: true, run: () => attempt(run) }))];
  return row([make("a", { href: folderLink(path.split("/")) }, named(path)), ...notes], menu(`What to do with ${plain(path)}`, choices));
}

/**
 * @param {string} verb
 * @param {string} path
 * @param {string} effect
 * @param {() => Promise<unknown>} act
 * @returns {[string, () => unknown]}
 */
const afterAsking = (verb, path, effect, act) => [`${verb} …`, async () => await agreed([`${verb} `, named(path), "?"], verb, effect) && act()];

/** @param {Source} source */
function sourceRow({ path, name, offered, paused, version, disks }) {
  const change = (/** @type {object} */ values) => ask(sourceRoute(path), "PATCH", JSON.stringify(values));
  const notes = [note([`Offered as /ipns/${shortCid(name)}`, version ? `version ${version}` : "no version yet", disks.length === 1 ? "on 1 disk" : `on ${disks.length} disks`].join(" · "))];
  /** @type {[string, () => unknown][]} */
  const actions = [offered ? ["Carry it on a disk …", () => assignDisk(path)] : ["Offer it again", () => ask(sourceRoute(path), "PUT")]];
  if (!offered) notes[0] = report("its offer has ended, because it was removed or restricted");
  if (offered && paused) {
    notes.push(report("it makes no version, because it was restored, recovered or given other content, and may be older than its mirrors"));
    actions.unshift(afterAsking("Resume", path, "The mirrors will become like the folder as it is here. Their newer files go to their Removed.", () => change({ resume: true })));
  }
  for (const disk of disks) actions.push([`Take it off the disk ${disk}`, () => change({ unassign: disk })]);
  actions.push(afterAsking("Withdraw", path, "Its key is deleted, so its mirrors get no further version under this name. They keep what they have.", () => ask(sourceRoute(path), "DELETE")));
  return folderRow(path, name, notes, actions);
}

/** @param {string} path */
async function updateNow(path) {
  toast("Asking the source …");
  toast(`${path} ${OUTCOMES[(await ask(route("mirrors", [path]), "POST")).outcome]}.`);
}

/** @param {Mirror} mirror */
function mirrorRow(mirror) {
  const { path, name, state, version, skipped, received_bytes: done, needed_bytes: total } = mirror;
  const coming = mirror.newest === null ? "a new version" : `version ${mirror.newest}`;
  const shown = [version !== null && `version ${version}`, version !== null || state === "current" ? `confirmed ${roughly(mirror.age)} ago` : "no version yet"];
  const notes = [note([`Mirror of /ipns/${name.includes(".") ? name : shortCid(name)}`, ...shown, `${bytes(mirror.size)} of ${bytes(mirror.limit)}`, mirror.marked && "public", mirror.trusts_dns && "trusts DNS"].filter(Boolean).join(" · "))];
  if (state === "receiving") notes.push(note(`Receiving ${coming}: ${bytes(done)} of ${bytes(total)}`), make("progress", { ariaLabel: "Progress", max: total || 1, value: done }));
  if (state === "updating") notes.push(note(`Updating to ${coming} …`));
  if (mirror.problem) notes.push(report(`the last update failed: ${mirror.problem}`));
  if (skipped.count) notes.push(report(`not updated: ${items(skipped.count)}`), ...skipped.first.map(([file, reason]) => note(`${file}: ${reason}`)));
  /** @type {[string, () => unknown][]} */
  const actions = [["Source, limit and alert …", () => editMirror(mirror)], ["Readers and copies …", () => showSettings([path], true)],
    afterAsking("Detach", path, "It becomes an ordinary folder with the same files, and cannot become a mirror again.", () => ask(route("mirrors", [path]), "DELETE"))];
  if (mirror.url || mirror.public) actions.unshift(["Update now", () => updateNow(path)]);
  return folderRow(path, name, notes, actions);
}

/** @param {SyncJob} job */
function jobRow({ peername, running, disks }) {
  if (running) {
    const share = running.total ? { max: running.total, value: running.done } : {};
    return row([named(`${peername} is syncing a disk. Leave it plugged in.`), note(`${running.phase} ${bytes(running.done)}`), make("progress", { ariaLabel: "Progress", ...share })]);
  }
  return row(disks.flatMap(({ folder, error, report: result }) => [make("div", {}, named(`Last sync of ${folder} on ${peername}`)), ...(error ? [report(error)] : []),
    ...(result?.folders ?? []).map(({ path, outcome, message }) => make("div", { className: outcome === "failed" ? "state" : "quiet" }, named(`${path}: ${message}`))),
    ...(result?.absent ?? []).map((path) => make("div", { className: "quiet" }, named(`${path}: not changed, because its source has not written to this disk`)))]));
}

/** @param {SyncReport["others"][0]} source */
const unknownRow = ({ name, title }) => row([named(`The disk has “${title}”, which is not mirrored here.`)], button("Mirror it …", () => editMirror({ name, path: title }), { className: "writes" }));

/** @param {AbortSignal} signal */
async function load(signal) {
  /** @type {SyncJob[]} */
  const jobs = await ask("mirror-sync", "GET", undefined, signal);
  /** @type {{ sources: Source[], mirrors: Mirror[] }} */
  const { sources, mirrors } = await ask("mirrors", "GET", undefined, signal);
  const unknown = new Map(jobs.flatMap(({ disks }) => disks.flatMap((disk) => disk.report?.others ?? [])).map((source) => [source.name, source]));
  for (const { name } of mirrors) unknown.delete(name);
  /** @type {Line[]} */
  const lines = [
    ...jobs.filter(({ running, disks }) => running || disks.length).map((data) => ({ key: data.peer, data, build: () => jobRow(data) })),
    ...[...unknown.values()].map((data) => ({ key: `disk ${data.name}`, data, build: () => unknownRow(data) })),
    ...sources.map((data) => ({ key: data.name, data, build: () => sourceRow(data) })),
    ...mirrors.map((data) => ({ key: `/${data.path}`, data, build: () => mirrorRow(data) })),
  ];
  if (!lines.length) lines.push({ key: "none", data: null, build: () => row([note("A mirror is a read-only copy of a folder of another cluster. Its updates come on a USB stick, or over the network.")]) });
  renewLines(at("mirrors").querySelector("ul"), lines, (/** @type {Line} */ { key }) => key, (/** @type {Line} */ { build }) => build());
  at("mirrors").hidden = false;
  return jobs.some(({ running }) => running) || mirrors.some(({ state }) => state !== "current");
}

export const showMirrors = poller(load, () => Boolean(currentVisitor()?.admin) && here().place === "shared", showError).now;

export function prepareMirrors() {
  at("offer-folder").onclick = offerFolder;
  at("add-mirror").onclick = () => editMirror({});
  at("sync-disk").onclick = () => attempt(() => ask("mirror-sync", "POST", "{}"));
}
