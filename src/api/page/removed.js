// What was removed or replaced, and can still be restored.

import { ask, at, button, bytes, day, items, latest, make, moment, number, onSearch, renewLines } from "./common.js";
import { agreed, attempt, menu, toast } from "./controls.js";
import { named, plain } from "./names.js";

const SHOWN = 500;
const FINAL = "This cannot be undone.";

const list = latest();
/**
 * The removed folders that were opened, outermost first.
 * @type {{ id: string, path: string }[]}
 */
let opened = [];

/** @param {typeof opened} folders */
function browse(folders) {
  opened = folders;
  at("removed-search").value = "";
  at("removed-title").focus();
  showRemoved();
}

export async function showRemoved() {
  const search = at("removed-search").value;
  if (search) opened = [];
  const folder = opened.at(-1);
  at("removed-up").hidden = !folder;
  try {
    const { count, size, results } = await list(`removed?${new URLSearchParams({ ...(folder ? { in: folder.id } : { search }), limit: SHOWN, can: true })}`);
    const more = count > results.length ? ` These are the ${folder ? "first" : "last"} ${number(results.length)}; search to find others.` : "";
    at("removed-size").replaceChildren(...(folder ? ["In ", named(folder.path), ": "] : []), count ? `${items(count)}, ${bytes(size)}.${more}` : "Nothing here.");
    at("empty").hidden = Boolean(search || folder) || !(count > results.length || results.some(({ can }) => can?.includes("manage")));
    renewLines(at("removed"), results, ({ id }) => id, line);
  } catch (error) {
    // The folder was restored or deleted meanwhile.
    if (folder && error.status === 404) browse(opened.slice(0, -1));
    else at("removed-size").textContent = error.message;
  }
}

function line({ id, path, kind, size, removed, until, replaced, unpinned, moved, by, can = [] }) {
  const restore = () => attempt(async () => toast(`${(await ask(`removed/${id}`, "POST")).path} is back.`));
  const forget = async () => { if (await agreed(["Delete ", named(path), " for good?"], "Delete", FINAL)) attempt(() => ask(`removed/${id}`, "DELETE")); };
  const name = kind === "directory" ? button("", () => browse([...opened, { id, path }]), { className: "link" }) : make("span");
  name.append(named(kind === "directory" ? `${path}/` : path));
  const about = `${bytes(size)} · ${unpinned ? "unpinned" : moved ? "moved away" : replaced ? "replaced" : "removed"} ${moment(removed)}${by ? ` by ${plain(by)}` : ""} · kept until ${unpinned ? "garbage is collected" : day(until)}`;
  return make("li", { className: "row described" },
    make("span", { className: "name" }, name, make("span", { className: "quiet", textContent: about })),
    button("Restore", restore, { className: "changes", hidden: !can.includes("write"), ariaLabel: `Restore ${plain(path)}` }),
    Object.assign(menu(`More for ${plain(path)}`, () => [{ text: "Delete for good", run: forget }]), { className: "menu changes", hidden: !can.includes("manage") }));
}

export function prepareRemoved() {
  onSearch(at("removed-search"), showRemoved);
  at("removed-up").onclick = () => browse(opened.slice(0, -1));
  at("empty").onclick = async () => {
    if (await agreed(["Empty Removed?"], "Delete all", `All removed files and older versions are deleted. ${FINAL}`)) attempt(() => ask("removed/empty", "POST"));
  };
}
