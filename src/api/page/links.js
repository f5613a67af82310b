// Links to give away: whoever has one sees one thing, and nothing else.

import { ask, at, button, escaped, make, moment, renewLines } from "./common.js";
import { agreed, attempt, choice, command, sentence } from "./controls.js";
import { named, plain } from "./names.js";

const LIVES = [["24h", "a day"], ["168h", "a week"], ["720h", "30 days"], ["8760h", "a year"]];
/** Where only this machine finds the page. */
const HERE = /^(localhost|127\..*|\[::1\])$/;

const addressOf = (link) => (HERE.test(location.hostname) && link.url) || new URL(link.path.slice(1), document.baseURI).href;

function line(link, run) {
  const name = [link.name || link.cid, link.inside].filter(Boolean).join("/");
  const about = `${link.follows ? "Follows changes" : "As it was when shared"}, until ${moment(link.until)}`;
  return make("li", {}, make("div", { className: "row described" },
    make("span", { className: "name" }, named(name), make("span", { className: "quiet", textContent: about })),
    button("Revoke", () => run(() => ask(`links/${link.id}`, "DELETE")), { ariaLabel: `Revoke the link to ${plain(name)}` })),
  command(addressOf(link)));
}

/** The place that lists all links. */
export async function showLinks() {
  const say = (text) => at("links").replaceChildren(make("li", {}, sentence(text, "quiet")));
  try {
    const links = await ask("links");
    renewLines(at("links"), links.reverse(), ({ id }) => id, (link) => line(link, attempt));
    if (!links.length) say("Nothing is shared. Choose Share in the menu of a file or folder.");
  } catch (error) {
    say(error.message);
  }
}

/** Makes and revokes links to a `file` of the tree, given as its names, or to the pin of a `cid`. */
export function share({ file, cid }, name) {
  const list = make("ul");
  const said = make("div", { ariaLive: "polite" });
  const tried = async (run) => {
    said.replaceChildren();
    try {
      await run();
      const links = (await ask("links")).filter((link) => (file ? link.name.normalize() === file.join("/").normalize() : link.cid === cid));
      list.replaceChildren(...links.map((link) => line(link, tried)));
      if (HERE.test(location.hostname) && links.some((link) => !link.url)) {
        said.append(sentence("So far it works only on this machine: `pinfold open` lets others in.", "state"));
      }
    } catch (error) {
      said.replaceChildren(sentence(error.message, "state"));
    }
  };
  const life = choice("Valid for", "for", LIVES, "168h");
  const follow = choice("It shows", "follow", [[true, "whatever has this name"], [false, "this version, even after a change"]], true);
  const what = () => (file ? `file=${escaped(file.join("/"))}&follow=${follow.lastChild.value}` : new URLSearchParams({ path: cid, name }));
  const give = button("Make a link", () => tried(() => ask(`links?${what()}&for=${life.lastChild.value}`, "POST")), { className: "main" });
  const words = "Whoever has the link sees this and nothing else, without a password.";
  tried(() => {});
  return agreed(["Share ", named(name)], "", words, make("div", { className: "fields" }, life, ...(file ? [follow] : []), give), said, list);
}
