// A phone has room for five tabs, so the rarer places share the last one.

import { at } from "./common.js";
import { menu } from "./controls.js";

const MAX_TABS = 5;
const RARER = ["#/pins", "#/public", "#/people"];

/** Call it once the visitor's role has decided which places there are. */
export function foldPlaces() {
  const links = [...at("places").querySelectorAll("a")].filter((link) => !link.hidden);
  if (links.length <= MAX_TABS) return;
  const folded = links.filter(({ hash }) => RARER.includes(hash));
  for (const link of folded) link.classList.add("folded");
  const more = menu("More places", () => folded.map((link) => ({ text: link.textContent, run: () => link.click() })), "dots");
  more.firstChild.textContent = "More";
  at("places").append(more);
}
