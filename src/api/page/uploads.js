// Files and folders on their way to the board.

import { ask, at, button, changed, escaped, make, number, route } from "./common.js";
import { toast } from "./controls.js";
import { named } from "./names.js";
import { addPreview } from "./previews.js";
import { isDecodedByBoards } from "./thumbnails.js";
import { UploadProgress } from "./progress.js";
import { Changed, EmptyFolder, transfer } from "./transfer.js";

/** All files below what was dropped, each with its path. */
async function filesOf(entry, path = entry.name) {
  if (entry.isFile) return [[path, await new Promise((done, fail) => entry.file(done, fail))]];
  const reader = entry.createReader();
  const found = [];
  for (;;) {
    // A browser gives a hundred at a time.
    const some = await new Promise((done, fail) => reader.readEntries(done, fail));
    if (!some.length) return found.length ? found : [[path, new EmptyFolder()]];
    for (const inner of some) found.push(...await filesOf(inner, `${path}/${inner.name}`));
  }
}

/** What was dropped, each file or folder as a thing to upload: `{ name, isFolder, parts }`. */
export const dropped = (entries) => Promise.all(entries.map(async (entry) =>
  ({ name: entry.name, isFolder: entry.isDirectory, parts: await filesOf(entry) })));

/** The same for what was chosen: files, or all that is in one folder. */
export function chosen(files) {
  const folder = files[0]?.webkitRelativePath.split("/")[0];
  if (folder) return [{ name: folder, isFolder: true, parts: files.map((file) => [file.webkitRelativePath, file]) }];
  return files.map((file) => ({ name: file.name, isFolder: false, parts: [[file.name, file]] }));
}

/** Uploads at once; the others wait for their turn. */
const AT_ONCE = 2;
/** Up to so many names are looked up one by one, because a folder's listing can be long. */
const FEW = 20;

/** Everything since the bar was last empty; `null` while nothing is on its way. */
let run = null;
/** What is chosen while a question is open waits for the answer. */
let placed = Promise.resolve();
let unplaced = 0;

addEventListener("beforeunload", (event) => { if (run || unplaced) event.preventDefault(); });

/** Uploads things into a folder; where something else has the name, a person decides. */
export function upload(things, folder) {
  unplaced += 1;
  placed = placed.then(() => place(things.filter(({ parts }) => parts.length), folder)).finally(() => { unplaced -= 1; });
}

/**
 * The entries of a folder that may have the names of these things. Without an answer, the upload waits for the board and
 * replaces nothing.
 * @param {{ name: string }[]} things
 * @param {string[]} folder
 * @returns {Promise<{ name: string, kind: string }[]>}
 */
async function namesakes(things, folder) {
  if (things.length > FEW) return (await ask(`${route("files", folder)}?format=json`).catch(() => ({ entries: [] }))).entries;
  const found = await Promise.all(things.map(({ name }) => ask(`${route("files", [...folder, name])}?format=stat`).catch(() => null)));
  return found.filter(Boolean);
}

async function place(things, folder) {
  const entries = await namesakes(things, folder);
  const kinds = new Map(entries.map(({ name, kind }) => [name.normalize(), kind]));
  const clashing = [];
  for (const thing of things) {
    const key = thing.name.normalize();
    if (kinds.has(key)) clashing.push({ ...thing, merges: thing.isFolder && kinds.get(key) === "directory" });
    else enqueue({ ...thing, folder, answer: "keep" });
  }
  const asked = new Set();
  let always = null;
  for (const [place, thing] of clashing.entries()) {
    const { answer, forAll } = always ?? await decide(thing, clashing.length - place - 1);
    if (forAll) always = { answer };
    // Things that come together never replace each other.
    if (answer !== "skip") enqueue({ ...thing, folder, answer: asked.has(thing.name) ? "keep" : answer });
    asked.add(thing.name);
  }
}

/** Asks what becomes of a thing whose name is taken, and whether that goes for so many others, too. */
function decide({ name, merges }, others) {
  const window = at("taken");
  const forAll = window.querySelector("input");
  at("taken-title").replaceChildren(named(name), " already exists");
  at("merging").hidden = window.querySelector("[value=merge]").hidden = !merges;
  forAll.checked = false;
  forAll.parentNode.hidden = !others;
  forAll.nextSibling.textContent = ` Do the same for the other ${others === 1 ? "one" : others}`;
  window.returnValue = "";
  window.showModal();
  return new Promise((done) => {
    // Closed without an answer, it must not cost anybody a file.
    window.addEventListener("close", () => done({ answer: window.returnValue || "keep", forAll: forAll.checked }), { once: true });
  });
}

function begin() {
  const stop = new AbortController();
  const [title, said, bar] = [make("span"), make("span", { className: "quiet" }), make("progress", { ariaLabel: "Uploaded" })];
  const line = make("li", {}, make("div", { className: "row described" }, make("span", { className: "name" }, title, said), button("Stop", () => stop.abort())), bar);
  at("uploads").append(line);
  stop.signal.addEventListener("abort", () => { line.remove(); run = null; changed(); });
  return { stop, title, said, bar, queue: [], running: 0, progress: new UploadProgress(), stored: 0, failed: 0 };
}

/**
 * @param {string | null} name Of the only thing in an upload.
 * @param {number} files
 */
const subject = (name, files) => name ?? (files === 1 ? "1 file" : `${number(files)} files`);

function enqueue(thing) {
  const own = run ??= begin();
  const size = thing.parts.reduce((sum, [, file]) => sum + file.size, 0);
  const files = thing.parts.filter(([, file]) => !(file instanceof EmptyFolder)).length;
  own.progress.files += files;
  own.progress.size += size;
  own.name = own.name === undefined ? thing.name : null;
  own.title.replaceChildren("Uploading ", named(subject(own.name, own.progress.files)));
  own.queue.push({ ...thing, size, files });
  if (own.running < AT_ONCE) work(own);
}

async function work(own) {
  own.running += 1;
  while (own.queue.length && !own.stop.signal.aborted) await send(own.queue.shift(), own);
  own.running -= 1;
  if (own.running || own.stop.signal.aborted) return;
  own.stop.abort();
  if (!own.failed) toast(`Done: ${subject(own.name, own.stored)} uploaded.`);
  else if (own.stored) toast(`${number(own.stored)} of ${subject(null, own.progress.files)} uploaded.`);
}

/** Asking a board for a thumbnail waits until it is made, which must not hold up the next upload. */
let previewChecks = Promise.resolve();

async function send(thing, own) {
  const { name, parts, folder, answer, size, files } = thing;
  const options = { "stream-channels": false, "keep": true, "name-if-none": name, "tree": true, "taken": answer === "replace" ? answer : "keep", "merge": answer === "merge" };
  // Without a folder it also works while the boards are being upgraded.
  const query = `${new URLSearchParams(options)}&into=${escaped(folder.join("/"))}`;
  const { progress } = own;
  let counted = { bytes: 0, files: 0 };
  const sent = (share, filesSent) => {
    progress.sent += share * size - counted.bytes;
    progress.filesSent += filesSent - counted.files;
    counted = { bytes: share * size, files: filesSent };
    own.bar.value = progress.sent / (progress.size || 1);
    own.said.textContent = progress.describe();
  };
  try {
    const added = await transfer(parts, query, own.stop.signal, { sent, waits: (reason) => { own.said.textContent = `Waiting to continue: ${reason}`; } });
    own.stored += files;
    for (const [path, file] of added?.path ? parts : []) {
      const preview = () => addPreview([...added.path.split("/"), ...path.split("/").slice(1)], file);
      if (isDecodedByBoards(file.name)) previewChecks = previewChecks.then(preview);
      else if (!own.stop.signal.aborted) await preview();
    }
  } catch (error) {
    sent(1, 0);
    own.failed += 1;
    const isGone = error instanceof Changed;
    const line = make("li", { className: "row", ariaLive: "assertive" }, make("span", { className: "name state" }, named(isGone ? error.message : `${name}: ${error.message}`)),
      ...(isGone ? [] : [button("Try again", () => { line.remove(); enqueue(thing); })]), button("Dismiss", () => line.remove()));
    at("uploads").prepend(line);
  }
}
