// The set-up page of a new board.

import { ask, at, make, renewLines, seconds } from "./common.js";
import { agreed, onSubmit, report, sentence } from "./controls.js";
import { prepareRestore, renewRestore } from "./setup-restore.js";

/** Between two questions to the board, in milliseconds. */
const RENEWED_EVERY = 1_500;
/** The longer side of a photo as it is sent. The pixels of a screen confuse the reader at one size, but rarely at all. */
const PHOTO_SIDES = [1_000, 1_600, 640];

const [start, join] = ["start", "join"].map((id) => at(id).querySelector("form"));

function showBusy(text) {
  at("busy").hidden = !text;
  const line = at("busy").querySelector("p");
  if (text && line.textContent !== text) line.textContent = text;
}

async function renew() {
  let state;
  try {
    state = await ask("state");
  } catch (error) {
    return showBusy(`The board does not answer: ${error.message}`);
  }
  const { job, problems, kept, page } = state;
  const runs = job?.state === "running";
  at("name").textContent = state.name;
  const told = [...problems, ...(job && !runs ? [job.text] : [])];
  if (told.length && at("attention").hidden) scrollTo(0, 0);
  at("attention").hidden = !told.length;
  renewLines(at("attention").querySelector("ul"), told, (text) => text, (text) => make("li", {}, report(text)));
  showBusy(runs ? `${job.text} …` : state.set_up && !page ? "pinfold is starting or busy. If this lasts, pinfold-says.txt on the card says why." : "");
  at("choices").hidden = state.set_up || state.unusable || runs;
  at("start-title").textContent = kept ? "Go on with the files on this board" : "Start a new cluster";
  for (const part of document.querySelectorAll("[data-kept]")) part.hidden = part.dataset.kept !== String(kept);
  at("lost").hidden = !state.missing?.length;
  at("lost").querySelector("b").textContent = state.missing?.join(", ");
  Object.assign(at("kept-page"), { hidden: !state.kept_page, href: state.kept_page });
  at("unfinished").hidden = !state.restoring;
  at("start").hidden = at("join").hidden = state.restoring;
  at("partly-restored").hidden = !state.partly_restored;
  at("ready").hidden = !page;
  if (page) {
    at("ready").querySelector("a").href = page;
    at("ready").querySelector("code").textContent = state.fingerprint;
  }
  if (!at("choices").hidden && !kept) await renewRestore(state.restoring);
}

async function send(path, values, board = at("name").textContent) {
  await ask(`${path}?board=${board}`, "POST", JSON.stringify({ ...values, now: seconds() }));
  await renew();
}

/** A photo as the board reads it: its width, then the brightness of each pixel. */
function grey(photo, side) {
  const scale = Math.min(side / Math.max(photo.width, photo.height), 4);
  const [width, height] = [photo.width, photo.height].map((length) => Math.floor(length * scale));
  const canvas = make("canvas", { width, height }).getContext("2d");
  canvas.imageSmoothingQuality = "high";
  canvas.drawImage(photo, 0, 0, width, height);
  const { data } = canvas.getImageData(0, 0, width, height);
  const bytes = new Uint8Array(2 + width * height);
  bytes.set([width >> 8, width & 0xff]);
  for (let n = 0; n < width * height; n += 1) bytes[2 + n] = (data[4 * n] + 2 * data[4 * n + 1] + data[4 * n + 2]) >> 2;
  return bytes;
}

async function tokenIn(file) {
  const photo = await createImageBitmap(file).catch(() => { throw new Error("This file is not a picture: take a photo of the QR code."); });
  let failure;
  for (const side of PHOTO_SIDES) {
    try {
      return await ask("qr", "POST", grey(photo, side));
    } catch (error) {
      failure = error;
    }
  }
  throw failure;
}

onSubmit(start, ({ name, password, again, lost }) => {
  if (password !== again) throw new Error("The two passwords differ: type them again.");
  return send("start", { name, password, lost });
});
onSubmit(join, ({ token }) => send("join", { token }));
at("photo").addEventListener("change", async ({ target }) => {
  const alert = join.querySelector("[role=alert]");
  alert.replaceChildren(sentence("Reading the photo …", "quiet"));
  try {
    join.elements.token.value = await tokenIn(target.files[0]);
    alert.replaceChildren(sentence("The invitation was read. Now choose Join.", "quiet"));
  } catch (error) {
    alert.replaceChildren(report(error.message));
  }
  target.value = "";
});
at("erase").addEventListener("click", async () => {
  const board = at("name").textContent;
  if (!await agreed([`Erase everything on ${board}?`], "Erase", "Files that no other board has are lost for good.")) return;
  await send("erase", {}, board).catch((error) => start.querySelector("[role=alert]").replaceChildren(report(error.message)));
});
at("unfinished").querySelector("button").addEventListener("click", async () => {
  const board = at("name").textContent;
  if (!await agreed([`Start over on ${board}?`], "Start over", "What has been restored so far is deleted from this board.")) return;
  await send("erase", {}, board).catch((error) => at("unfinished").querySelector("[role=alert]").replaceChildren(report(error.message)));
});
prepareRestore(send);

for (;;) {
  await renew();
  await new Promise((done) => setTimeout(done, RENEWED_EVERY));
}
