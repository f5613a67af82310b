// What can be done with files and folders.

import { ask, at, button, changed, escaped, items, latest, make, order, route } from "./common.js";
import { attempt, field, showForm, toast } from "./controls.js";
import { share } from "./links.js";
import { named } from "./names.js";
import { rewind } from "./rewind.js";
import { isLimited } from "./roles.js";
import { showSettings } from "./settings.js";
import { showVersions } from "./versions.js";

/** Longest address of a download that the board and common proxies accept. */
const LONGEST_ADDRESS = 7_500;

const nameOf = (entry) => entry.path.at(-1) ?? "Files";
const called = (entries) => (entries.length === 1 ? nameOf(entries[0]) : items(entries.length));

/** The menu of an entry, or of the folder that is open. */
export function choices(entry, writable, isOpen = false) {
  const { path } = entry;
  const isFolder = entry.kind === "directory";
  const change = (text, run) => writable && { text, run, changes: true };
  return [
    { text: "Download", run: () => download(entry) },
    path.length && change("Share", () => share({ file: path, isFolder }, nameOf(entry))),
    !isOpen && change("Rename", () => rename(entry)),
    !isOpen && change("Move", () => move([entry])),
    !isOpen && { text: "Copy", run: () => move([entry], "copy"), changes: true },
    !isOpen && { text: "Versions", run: () => showVersions(path) },
    isFolder && change("Go back in time", () => rewind(entry.path, nameOf(entry))),
    isFolder && (path.length || !isLimited()) && change("Settings", () => attempt(() => showSettings(path))),
    !isOpen && change("Remove", () => remove([entry])),
  ].filter(Boolean);
}

/** Saves a file, or a folder as an archive: all of it, or only some entries. */
export function download(entry, only = []) {
  if (only.length === 1) return download(only[0]);
  const query = entry.kind === "directory" ? ["format=tar", ...only.map(({ name }) => `only=${escaped(name)}`)] : ["download=true"];
  const href = `${route("files", entry.path)}?${query.join("&")}`;
  if (href.length > LONGEST_ADDRESS) return toast("These are too many for one download: select fewer, or download the whole folder.");
  return make("a", { href, download: "" }).click();
}

/** Browsers resolve dots in an address before the board could refuse them. */
function checked(name) {
  if (["", ".", ".."].includes(name.trim())) throw new Error("This cannot be a name: choose another one.");
  return name.trim();
}

export function makeFolder(path) {
  showForm(["New folder"], "Create", [field("Name", { name: "name" })], async ({ name }) => {
    await ask(route("files", [...path, checked(name)]), "POST");
    changed();
  });
}

function rename(entry) {
  const [old, input] = [nameOf(entry), field("Name", { name: "name", value: nameOf(entry) })];
  showForm(["Rename ", named(old)], "Rename", [input], async ({ name }) => {
    await ask(route("files", entry.path.with(-1, checked(name))), "POST", JSON.stringify({ move: entry.path.join("/") }));
    changed();
  });
  input.lastChild.setSelectionRange(0, old.lastIndexOf(".") > 0 ? old.lastIndexOf(".") : old.length);
}

/** Without what is inside another of them, as a search can find both. */
function outermost(entries) {
  const paths = new Set(entries.map(({ path }) => path.join("/")));
  return entries.filter(({ path }) => !path.some((_, depth) => paths.has(path.slice(0, depth).join("/"))));
}

/** Asks for a folder, then moves or copies there. Where a name is taken, both are kept. */
export function move(entries, verb = "move") {
  const [where, folders, list] = [make("p", { role: "status", tabIndex: -1 }), make("ul", { className: "folders" }), latest()];
  const [left, word] = [outermost(entries), verb === "move" ? "Move" : "Copy"];
  let into;
  const open = async (path) => {
    into = path;
    where.replaceChildren("To ", named(["Files", ...path].join(" / ")));
    where.focus();
    folders.replaceChildren();
    const { entries: inside } = await list(`${route("files", path)}?format=json`).catch(() => ({ entries: [] }));
    const line = (label, to) => {
      const link = button("", () => open(to), { className: "link" });
      link.append(label);
      return make("li", {}, link);
    };
    const names = inside.filter(({ kind }) => kind === "directory").map(({ name }) => name).sort(order.compare);
    folders.append(...(path.length ? [line("Up one level", path.slice(0, -1))] : []), ...names.map((name) => line(named(name), [...path, name])));
  };
  showForm([`${word} `, named(called(entries))], `${word} here`, [where, folders], async () => {
    let [numbered, copied] = [0, 0];
    try {
      for (; left.length; left.shift()) {
        const name = nameOf(left[0]);
        const made = await ask(`${route("files", [...into, name])}?taken=keep`, "POST", JSON.stringify({ [verb]: left[0].path.join("/") }));
        numbered += made.path.split("/").at(-1) !== name;
        copied += Boolean(made.left_in_removed);
      }
    } finally {
      const notes = [numbered && `${items(numbered)} got a number, because the name was taken.`,
        copied && `A copy of ${items(copied)} stays in Removed, because the new place has fewer readers or less protection.`].filter(Boolean);
      if (notes.length) toast(notes.join(" "));
      changed();
    }
  });
  open(entries[0].path.slice(0, -1));
}

export function remove(entries) {
  attempt(async () => {
    const ids = [];
    for (const { path } of outermost(entries)) ids.push((await ask(route("files", path), "DELETE")).id);
    toast(`${called(entries)} ${entries.length === 1 ? "was" : "were"} removed.`, async () => {
      for (const id of ids) await ask(`removed/${id}`, "POST");
    });
    at("toast").querySelector("button").focus();
  });
}
