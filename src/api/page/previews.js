// Previews of pictures and films that carry none. The uploading browser makes them, because a board could not decode them all.

import { ask, make, route } from "./common.js";
import { mediumOf } from "./viewer.js";

/** The side of a preview, in pixels. */
const SIDE = 320;
/** How long a film may take to show a frame, in milliseconds. */
const PATIENCE = 10_000;

const isFilm = (name) => mediumOf(name) === "video";
export const isVisual = (name) => isFilm(name) || mediumOf(name) === "img" || /\.hei[cf]$/i.test(name);

async function frameOf(file) {
  const film = make("video", { muted: true, preload: "auto", src: URL.createObjectURL(file) });
  try {
    await new Promise((onseeked, onerror) => {
      Object.assign(film, { onseeked, onerror, onloadeddata: () => { film.currentTime = Math.min(1, film.duration / 2); } });
      setTimeout(onerror, PATIENCE);
    });
    return await createImageBitmap(film);
  } finally {
    URL.revokeObjectURL(film.src);
  }
}

async function shrunk(file) {
  const picture = await (isFilm(file.name) ? frameOf(file) : createImageBitmap(file));
  const side = Math.min(picture.width, picture.height);
  const canvas = make("canvas", { width: SIDE, height: SIDE });
  const pen = Object.assign(canvas.getContext("2d"), { fillStyle: "white", imageSmoothingQuality: "high" });
  pen.fillRect(0, 0, SIDE, SIDE);
  pen.drawImage(picture, (picture.width - side) / 2, (picture.height - side) / 2, side, side, 0, 0, SIDE, SIDE);
  picture.close();
  return new Promise((done) => canvas.toBlob(done, "image/jpeg", 0.8));
}

/** Gives an uploaded file a preview, if it needs one and this browser can decode it. */
export async function addPreview(path, file) {
  if (!isVisual(file.name)) return;
  const address = route("files", path);
  try {
    if ((await fetch(`${address}?format=preview`, { method: "HEAD" })).ok) return;
    // After a merge, the name may be that of another file.
    const { size, modified } = await ask(`${address}?format=stat`);
    if (size === file.size && Math.abs(new Date(modified) - file.lastModified) < 1_000) await ask(route("previews", path), "PUT", await shrunk(file));
  } catch { /* It is shown with an icon. */ }
}
