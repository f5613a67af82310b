// The viewer for a folder behind a share link. Without it, the page's links open each file by itself.

import { explainMissing } from "./thumbnails.js";
import { mediumOf, prepareViewer, viewFiles } from "./viewer.js";

const links = [...document.querySelectorAll(".file a")].filter((link) => ["img", "video", "audio"].includes(mediumOf(link.textContent)));
const files = links.map((link) => ({ name: link.textContent, source: `${link.href}?`, modified: link.closest("li").querySelector("time")?.dateTime }));

for (const image of document.querySelectorAll(".file img")) {
  image.onerror = () => {
    image.onerror = null;
    explainMissing(image, image.closest("li").querySelector("a").textContent, false);
  };
  // It may have failed before this script ran.
  if (image.complete && image.currentSrc && !image.naturalWidth) image.onerror();
}

prepareViewer();
links.forEach((link, place) => link.addEventListener("click", (event) => {
  if (event.ctrlKey || event.metaKey || event.shiftKey) return;
  event.preventDefault();
  viewFiles(files, place);
}));
