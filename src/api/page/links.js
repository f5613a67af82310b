// Links to give away: whoever has one sees one thing, and nothing else.

import { ask, make, moment } from "./common.js";
import { agreed, command, sentence } from "./controls.js";
import { named } from "./names.js";

const LIVES = [["24h", "a day"], ["168h", "a week"], ["720h", "30 days"], ["8760h", "a year"]];
/** Where only this machine finds the page. */
const HERE = /^(localhost|127\..*|\[::1\])$/;

const addressOf = (link) => (HERE.test(location.hostname) && link.url) || new URL(link.path.slice(1), document.baseURI).href;

/** Makes links to something, and takes them back. */
export function share(item, name) {
  const list = make("ul");
  const said = make("div", { ariaLive: "polite" });
  const tried = async (run) => {
    said.replaceChildren();
    try {
      await run();
      const links = (await ask("links")).filter((link) => link.cid === item.cid);
      list.replaceChildren(...links.map(line));
      if (HERE.test(location.hostname) && links.some((link) => !link.url)) {
        said.append(sentence("So far it works only on this machine: `pinfold open` lets others in.", "state"));
      }
    } catch (error) {
      said.replaceChildren(sentence(error.message, "state"));
    }
  };
  const line = (link) => {
    const back = make("button", { type: "button", textContent: "Take back", ariaLabel: `Take back the link that is good until ${moment(link.until)}` });
    back.addEventListener("click", () => tried(() => ask(`links/${link.id}`, "DELETE")));
    const until = make("span", { className: "name quiet", textContent: `Good until ${moment(link.until)}` });
    return make("li", {}, command(addressOf(link)), make("div", { className: "row" }, until, back));
  };
  const life = make("select", { ariaLabel: "How long the link is good" }, ...LIVES.map(([value, textContent]) => make("option", { value, textContent })));
  life.value = "168h";
  const give = make("button", { type: "button", className: "button main", textContent: "Make a link" });
  give.addEventListener("click", () => tried(() => ask(`links?${new URLSearchParams({ path: item.cid, name, for: life.value })}`, "POST")));
  const words = "Whoever has the link sees this and nothing else, without a password.";
  tried(() => {});
  return agreed(["Show ", named(name), " to others"], "", words, make("div", { className: "tools" }, life, give), said, list);
}
