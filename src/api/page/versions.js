// What has a name, what had it before, and the way back.

import { ask, at, bytes, changed, make, moment, route } from "./common.js";
import { agreed, sentence } from "./controls.js";
import { named } from "./names.js";
import { browse } from "./browse.js";
import { isLimited } from "./roles.js";
import { viewFiles } from "./viewer.js";

/** Shows the versions of a path, given as its names, and offers what the visitor `can` do. */
export function showVersions(names, can = ["write", "manage"]) {
  const [name, path] = [names.at(-1), route("versions", names)];
  const list = make("ul", { ariaBusy: "true" });
  const renew = async () => {
    try {
      list.replaceChildren(...(await ask(path)).map(line));
    } catch (error) {
      list.replaceChildren(make("li", {}, sentence(error.message, "state")));
    }
    list.ariaBusy = "false";
  };
  const act = async (version, method) => {
    try {
      await ask(`${path}?${new URLSearchParams({ cid: version.cid })}`, method);
      changed();
      await renew();
    } catch (error) {
      list.append(make("li", {}, sentence(error.message, "state")));
    }
  };
  const line = (version) => {
    const when = moment(version.created);
    const button = (text, className, run) => {
      const made = make("button", { type: "button", className, textContent: text, ariaLabel: `${text}: version of ${when}` });
      made.addEventListener("click", run);
      return made;
    };
    const open = button(when, "link name", () => {
      at("question").close();
      if (isLimited()) viewFiles([{ name, source: `${route("files", names)}?version=${version.cid}` }], 0);
      else browse(version.cid, [], name);
    });
    const state = version.replaced ? [
      can.includes("write") && button("Go back to it", "changes", () => act(version, "POST")),
      can.includes("manage") && button("Delete", "changes", () => act(version, "DELETE")),
    ].filter(Boolean) : [make("span", { className: "quiet", textContent: "this is it now" })];
    return make("li", { className: "row" }, open, make("span", { className: "quiet", textContent: bytes(version.size) }), ...state);
  };
  renew();
  return agreed(["Versions of ", named(name)], "", "To make a new version, add something under the same name and choose Replace. Older versions are kept for a while.", list);
}
