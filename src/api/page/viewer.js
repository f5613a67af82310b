// The full-screen viewer. It has an entry in the history, so that Back closes it.

import { ask, at, button, make, moment, number } from "./common.js";
import { named, plain } from "./names.js";

/** A swipe moves at least this far sideways, in pixels. */
const SWIPE = 60;
const TEXT_SHOWN = 200_000;
const MEDIA = [
  [/\.(avif|bmp|gif|hei[cf]|ico|jpe?g|png|webp)$/i, "img"],
  [/\.(m4v|mov|mp4|ogv|webm)$/i, "video"],
  [/\.(aac|flac|m4a|mp3|oga|ogg|opus|wav)$/i, "audio"],
  [/\.pdf$/i, "iframe"],
  [/\.(csv|ini|json|log|md|toml|txt|ya?ml)$/i, "pre"],
];

let asked = new AbortController();

/** The element that shows a file of this name, if any does. */
export const mediumOf = (name) => MEDIA.find(([ending]) => ending.test(name))?.[1];

export function prepareViewer() {
  const shown = make("div", { id: "shown", role: "group", tabIndex: 0 });
  const control = (text, id, className = "") => button(text, null, { id, title: text, className: `icon ${id} ${className}` });
  const viewer = make("dialog", { id: "viewer" },
    make("div", { className: "bar" }, make("div", {}, make("h2", { id: "viewer-title", tabIndex: -1 }), make("p", { id: "viewer-about" })),
      control("Share", "share", "changes writes"), make("a", { id: "download", className: "icon download", textContent: "Download", title: "Download" }),
      control("Remove", "remove", "changes writes"), control("Close", "close")),
    control("Previous", "previous"), control("Next", "next"), shown);
  for (const part of [viewer, shown]) part.setAttribute("aria-labelledby", "viewer-title");
  document.body.append(viewer);
  const leave = (event) => { event.preventDefault(); history.back(); };
  at("close").addEventListener("click", leave);
  viewer.addEventListener("cancel", leave);
  addEventListener("popstate", () => {
    asked.abort();
    at("shown").replaceChildren();
    viewer.close();
  });
  document.addEventListener("keydown", ({ key, target, altKey, repeat }) => {
    const isInFront = viewer.open && document.querySelectorAll(":modal").length === 1;
    const pressed = at({ ArrowLeft: "previous", ArrowRight: "next", Delete: !repeat && "remove" }[key]);
    if (isInFront && !altKey && !target.matches("input, video, audio") && pressed?.offsetParent) pressed.click();
  });
  let start = null;
  viewer.addEventListener("touchstart", ({ touches }) => { start = touches.length === 1 && visualViewport.scale <= 1 ? touches[0] : null; }, { passive: true });
  viewer.addEventListener("touchend", ({ changedTouches: [end] }) => {
    const [across, down] = start ? [end.clientX - start.clientX, end.clientY - start.clientY] : [0, 0];
    if (Math.abs(across) > Math.max(SWIPE, Math.abs(down))) at(across < 0 ? "next" : "previous").click();
  });
}

/** Shows what `load` makes. `actions` has the functions behind `previous`, `next`, `share` and `remove`. */
export async function present(title, load, actions = {}, about = "") {
  asked.abort();
  const { signal } = asked = new AbortController();
  for (const id of ["previous", "next", "share", "remove"]) Object.assign(at(id), { onclick: actions[id] || null, hidden: !actions[id] });
  at("viewer-about").textContent = about;
  at("viewer-title").replaceChildren(named(title));
  at("shown").replaceChildren(make("p", { className: "quiet", textContent: "Fetching …" }));
  if (!at("viewer").open) {
    history.pushState(null, "");
    at("viewer").showModal();
  }
  if (!document.activeElement.matches("#viewer :enabled:not([hidden])")) at("viewer-title").focus();
  const shown = await load(signal).catch((error) => make("p", { className: "state", textContent: error.message }));
  if (!signal.aborted) at("shown").replaceChildren(shown);
}

/**
 * @param {{ name: string, source: string, modified?: string, onShown?: (shown: HTMLElement) => void }} file Its `source` has a query.
 * @param {number} place Its index among `total` files.
 * @param {number} total
 * @param {Record<string, (() => unknown) | false>} actions
 */
export function showFile({ name, source, modified, onShown }, place, total, actions) {
  /** @param {string | undefined} date */
  const about = (date) => [total > 1 && `${number(place + 1)} of ${number(total)}`, date].filter(Boolean).join(" · ");
  at("download").href = `${source}&download=true`;
  present(name, async (signal) => {
    const shown = await content(source, name, signal);
    if (shown.matches("img")) {
      ask(`${source}&format=taken`, "GET", undefined, signal).then(({ taken }) => {
        if (taken && !signal.aborted) at("viewer-about").textContent = about(`Taken ${moment(taken)}`);
      }).catch(() => { /* The file's own date stays. */ });
    }
    if (shown.matches("img, video")) shown.addEventListener(shown.matches("img") ? "load" : "loadeddata", () => onShown?.(shown), { once: true });
    return shown;
  }, actions, about(modified && moment(modified)));
}

/** Shows one of several files, each as `showFile` takes it. */
export function viewFiles(files, place) {
  const step = (by) => files[place + by] && (() => viewFiles(files, place + by));
  showFile(files[place], place, files.length, { previous: step(-1), next: step(1) });
}

export async function content(source, name, signal) {
  const tag = mediumOf(name);
  if (!tag) return make("p", { className: "quiet", textContent: "This kind of file is not shown here: download it." });
  if (tag === "pre") {
    const answer = await fetch(source, { headers: { Range: `bytes=0-${TEXT_SHOWN - 1}` }, signal });
    return make("pre", { textContent: await answer.text() });
  }
  const shown = make(tag, { src: source });
  if (tag === "img" || tag === "video") shown.onerror = () => shown.replaceWith(make("p", { className: "quiet", textContent: "This browser could not show the file: download it." }));
  if (tag === "img") shown.alt = plain(name);
  if (tag === "iframe") shown.title = plain(name);
  if (tag === "video" || tag === "audio") shown.controls = true;
  return shown;
}
