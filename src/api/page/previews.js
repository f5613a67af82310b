// Previews of pictures and films that a board cannot decode. A browser makes them when it uploads or shows the file.

import { ask, make, route } from "./common.js";
import { mediumOf } from "./viewer.js";

/** The side of a preview, in pixels. */
const SIDE = 400;
/** How long a film may take to show a frame, in milliseconds. */
const PATIENCE = 10_000;

const isFilm = (name) => mediumOf(name) === "video";
export const isVisual = (name) => isFilm(name) || mediumOf(name) === "img";

async function frameOf(file) {
  const film = make("video", { muted: true, preload: "auto", src: file instanceof Blob ? URL.createObjectURL(file) : file.src });
  try {
    await new Promise((onseeked, onerror) => {
      Object.assign(film, { onseeked, onerror, onloadeddata: () => { film.currentTime = Math.min(1, film.duration / 2); } });
      setTimeout(onerror, PATIENCE);
    });
    return await createImageBitmap(film);
  } finally {
    URL.revokeObjectURL(film.src);
    film.removeAttribute("src");
    film.load();
  }
}

async function shrunk(file, name = file.name) {
  const picture = await (isFilm(name) ? frameOf(file) : createImageBitmap(file));
  const side = Math.min(picture.width, picture.height);
  const canvas = make("canvas", { width: SIDE, height: SIDE });
  const pen = Object.assign(canvas.getContext("2d"), { fillStyle: "white", imageSmoothingQuality: "high" });
  pen.fillRect(0, 0, SIDE, SIDE);
  pen.drawImage(picture, (picture.width - side) / 2, (picture.height - side) / 2, side, side, 0, 0, SIDE, SIDE);
  picture.close();
  return new Promise((done) => canvas.toBlob(done, "image/jpeg", 0.8));
}

/**
 * Whether the board has no preview of a file, or only the blurred one that the camera has embedded.
 * @param {string} address
 */
async function needsPreview(address) {
  const { status, headers } = await fetch(`${address}?format=preview`, { method: "HEAD" });
  return status === 404 || headers.get("X-Pinfold-Preview") === "embedded";
}

/**
 * Gives a file that the viewer has loaded a preview, if it needs one.
 * @param {import("./listing.js").Entry} entry
 * @param {HTMLElement} shown
 */
export async function supplyPreview({ name, path, cid, preview }, shown) {
  try {
    if (!preview && await needsPreview(route("files", path))) await ask(`${route("previews", path)}?of=${cid}`, "PUT", await shrunk(shown, name));
  } catch { /* The next viewing tries again. */ }
}

/** Gives an uploaded file a preview, if it needs one and this browser can decode it. */
export async function addPreview(path, file) {
  if (!isVisual(file.name)) return;
  const address = route("files", path);
  try {
    if (!(await needsPreview(address))) return;
    // After a merge, the name may be that of another file.
    const { size, modified } = await ask(`${address}?format=stat`);
    if (size === file.size && Math.abs(new Date(modified) - file.lastModified) < 1_000) await ask(route("previews", path), "PUT", await shrunk(file));
  } catch { /* It is shown with an icon. */ }
}
