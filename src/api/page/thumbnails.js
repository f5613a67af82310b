// The pictures on tiles. A board makes one at a time, so those on the screen are requested first.

import { make, reasonOf } from "./common.js";
import { plain } from "./names.js";
import { mediumOf } from "./viewer.js";

/** Browsers open six connections to a board, and the rest of the page needs some of them. */
const PARALLEL_REQUESTS = 4;

/** @type {WeakMap<Element, string>} */
const sources = new WeakMap();
/**
 * The pictures near the screen that have not been requested yet.
 * @type {Set<Element>}
 */
const waiting = new Set();
let loading = 0;

const nearScreen = new IntersectionObserver((changes) => {
  for (const { target, isIntersecting } of changes) {
    if (isIntersecting && !target.hasAttribute("src")) waiting.add(target);
    else waiting.delete(target);
  }
  loadNext();
}, { rootMargin: "600px" });

/** @param {Element} image */
function distanceFromScreen(image) {
  const { top, bottom } = image.getBoundingClientRect();
  return Math.max(0, -bottom, top - innerHeight);
}

function loadNext() {
  while (loading < PARALLEL_REQUESTS && waiting.size) {
    const image = [...waiting].reduce((best, other) => (distanceFromScreen(other) < distanceFromScreen(best) ? other : best));
    waiting.delete(image);
    if (!image.isConnected) continue;
    nearScreen.unobserve(image);
    loading += 1;
    for (const end of ["load", "error"]) image.addEventListener(end, () => { loading -= 1; loadNext(); });
    image.setAttribute("src", sources.get(image));
  }
}

/**
 * A picture that loads when it is its turn.
 * @param {string} source
 * @returns {HTMLImageElement}
 */
export function thumbnail(source) {
  const image = make("img", { alt: "", draggable: false });
  sources.set(image, source);
  nearScreen.observe(image);
  return image;
}

/** @param {string} name */
export const isDecodedByBoards = (name) => /\.(gif|jpe?g|png|webp)$/i.test(name);

/**
 * @param {string} source
 * @param {string} name
 * @param {boolean} maySupply
 */
async function whyMissing(source, name, maySupply) {
  const answer = await fetch(source).catch(() => Response.error());
  if (answer.status !== 404) return "The preview did not load";
  if (isDecodedByBoards(name)) return (await reasonOf(answer)).message.replace(/^./, (first) => first.toUpperCase());
  if (mediumOf(name) === "video") return maySupply ? "Open the video to make a preview" : "This video has no preview yet";
  return `No preview for ${name.split(".").at(-1).toUpperCase()} files`;
}

/**
 * Replaces a picture that did not load with the reason, and a link to download the file.
 * @param {HTMLImageElement} image
 * @param {string} name
 * @param {boolean} maySupply Whether this user's browser supplies a preview when it shows the file.
 */
export async function explainMissing(image, name, maySupply) {
  const tile = image.closest("li");
  image.remove();
  const href = image.src.replace(/\?.*/, "?download=true");
  const download = make("a", { href, textContent: "Download", ariaLabel: `Download ${plain(name)}`, draggable: false });
  download.addEventListener("click", (/** @type {Event} */ event) => event.stopPropagation());
  tile.append(make("p", { className: "no-preview" }, make("span", {}, await whyMissing(image.src, name, maySupply)), download));
}
