// What was removed or replaced, and can still be restored.

import { ask, at, button, bytes, day, items, latest, make, moment, number, onSearch, renewLines } from "./common.js";
import { agreed, attempt, menu, toast } from "./controls.js";
import { named, plain } from "./names.js";

const SHOWN = 500;
const FINAL = "This cannot be undone.";

const list = latest();

export async function showRemoved() {
  const search = at("removed-search").value;
  try {
    const { count, size, results } = await list(`removed?${new URLSearchParams({ search, limit: SHOWN })}`);
    const more = count > results.length ? ` These are the last ${number(results.length)}; search to find others.` : "";
    at("removed-size").textContent = count ? `${items(count)}, ${bytes(size)}.${more}` : "Nothing here.";
    at("empty").hidden = !count || Boolean(search);
    renewLines(at("removed"), results, ({ id }) => id, line);
  } catch (error) {
    at("removed-size").textContent = error.message;
  }
}

function line({ id, path, kind, size, removed, until, replaced, unpinned }) {
  const restore = () => attempt(async () => toast(`${(await ask(`removed/${id}`, "POST")).path} is back.`));
  const forget = async () => { if (await agreed(["Delete ", named(path), " for good?"], "Delete", FINAL)) attempt(() => ask(`removed/${id}`, "DELETE")); };
  const about = `${bytes(size)} · ${unpinned ? "unpinned" : replaced ? "replaced" : "removed"} ${moment(removed)} · kept until ${unpinned ? "garbage is collected" : day(until)}`;
  return make("li", { className: "row described" },
    make("span", { className: "name" }, named(kind === "directory" ? `${path}/` : path), make("span", { className: "quiet", textContent: about })),
    button("Restore", restore, { className: "changes", ariaLabel: `Restore ${plain(path)}` }),
    Object.assign(menu(`More for ${plain(path)}`, () => [{ text: "Delete for good", run: forget }]), { className: "menu changes" }));
}

export function prepareRemoved() {
  onSearch(at("removed-search"), showRemoved);
  at("empty").onclick = async () => {
    if (await agreed(["Empty Removed?"], "Delete all", `All removed files and older versions are deleted. ${FINAL}`)) attempt(() => ask("removed/empty", "POST"));
  };
}
