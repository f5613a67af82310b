// One upload on its way, piece by piece: it goes on where it was after a break. See `/uploads` of the REST API.

import { answeringBoard, untilTakenOver } from "./failover.js";

/** Bytes of one piece, at first; a proxy on the way may only let smaller ones pass. */
const PIECE = 16 << 20;
const SMALLEST_PIECE = 1 << 20;
/** Between two attempts, at first and at most. */
const PAUSES = [1_000, 30_000];
/** A connection without a sign of life for so long is dead, whether or not the browser knows … */
const SILENCE = 40_000;
/** … and when the browser comes back from being offline or asleep, for so long. */
const SILENCE_AWAY = 5_000;
/** What a board or a proxy says that will soon know better. */
const SOON = [0, 408, 409, 429, 502, 503, 504];

/** Why an upload of files that are no longer what was chosen cannot go on. */
export class Changed extends Error {}

/** Stands for a folder with nothing in it, which no file's path would bring about. */
export class EmptyFolder extends File {
  constructor() {
    super([], "");
  }
}

/** The places of uploads that are not over. */
const open = new Set();

/** Ends an upload at the board, even while the page closes. */
function end(place) {
  if (open.delete(place)) fetch(place, { method: "DELETE", keepalive: true }).catch(() => { /* It ends in time. */ });
}

addEventListener("pagehide", (event) => { if (!event.persisted) open.forEach(end); });

/** The files as a form: references to them, of which nothing is read before it is sent. */
function form(parts) {
  const boundary = `pinfold-${[...crypto.getRandomValues(new Uint32Array(4))].join("-")}`;
  const pieces = [];
  const files = [];
  let size = 0;
  const put = (piece) => { pieces.push(piece); size += piece.size ?? piece.length; };
  for (const [path, file] of parts) {
    const name = path.split("/").map(encodeURIComponent).join("/");
    const type = file instanceof EmptyFolder ? "x-directory" : "octet-stream";
    put(`--${boundary}\r\nContent-Disposition: form-data; name="file?mtime=${Math.floor(file.lastModified / 1_000)}"; filename="${name}"\r\nContent-Type: application/${type}\r\n\r\n`);
    if (!(file instanceof EmptyFolder)) files.push({ path, file, from: size });
    put(file);
    put("\r\n");
  }
  put(`--${boundary}--\r\n`);
  return { body: new Blob(pieces), type: `multipart/form-data; boundary=${boundary}`, files };
}

/** The first file of a piece that can no longer be read: browsers refuse one that was changed since it was chosen. */
async function unreadable(files, offset, length) {
  for (const { path, file, from } of files) {
    if (from >= offset + length) return null;
    if (from + file.size <= offset) continue;
    try { await file.slice(0, 1).arrayBuffer(); } catch { return path; }
  }
  return null;
}

/** Calls `back` whenever the browser is online or looked at again, or the board answers again, until `over`. */
function whenBack(back, over) {
  addEventListener("online", back, { signal: over });
  document.addEventListener("answering", back, { signal: over });
  document.addEventListener("visibilitychange", () => { if (!document.hidden) back(); }, { signal: over });
}

/** One request. Its status is 0 when no answer came, and it is `stale` when it was ended here to ask again at once. */
function speak(method, place, headers, signal, body = null, progress = () => {}) {
  return new Promise((done) => {
    const request = new XMLHttpRequest();
    const over = new AbortController();
    let heard = Date.now();
    const watch = setInterval(() => { if (Date.now() - heard > SILENCE) request.abort(); }, 1_000);
    whenBack(() => {
      request.stale = Date.now() - heard > SILENCE_AWAY;
      if (request.stale) request.abort();
    }, over.signal);
    document.addEventListener("moved", () => {
      request.stale = true;
      request.abort();
    }, { signal: over.signal });
    request.upload.onprogress = (event) => { heard = Date.now(); progress(event.loaded); };
    request.onloadend = () => { clearInterval(watch); over.abort(); done(request); };
    signal.addEventListener("abort", () => request.abort(), { signal: over.signal });
    request.open(method, place);
    for (const [name, value] of Object.entries({ "Tus-Resumable": "1.0.0", ...headers })) request.setRequestHeader(name, value);
    request.send(body);
  });
}

/** Waits a while; how long the next time. Whoever comes back is not kept waiting. */
function rest(pause, signal) {
  return new Promise((done) => {
    const over = new AbortController();
    const end = (next) => { clearTimeout(timer); over.abort(); done(next); };
    const timer = setTimeout(() => end(Math.min(2 * pause, PAUSES[1])), pause);
    whenBack(() => end(PAUSES[0]), over.signal);
    signal.addEventListener("abort", () => end(pause), { signal: over.signal });
  });
}

function reasonOf(request) {
  try { return JSON.parse(request.responseText).message; } catch { /* It is no answer of ours. */ }
  return `the answer was ${request.status} ${request.statusText}`;
}

/**
 * Uploads `parts`, pairs of a path and a file, with these options of `POST /add`, for as long as it takes.
 * `sent` hears the share that has gone and how many files are in it, `waits` why it does not go on now. Throws what a person has to mend.
 * Returns the last line of the answer, or nothing if it was stopped.
 */
export async function transfer(parts, query, signal, { sent, waits }) {
  const { body, type, files } = form(parts);
  let place = null;
  let board = null;
  // How far the board has come; null: it has to be asked.
  let offset = 0;
  let farthest = 0;
  let piece = PIECE;
  let pause = PAUSES[0];
  const fail = (error) => { end(place); throw error; };
  const reach = (position) => sent(position / body.size, files.findLastIndex(({ from, file }) => from + file.size <= position) + 1);
  while (!signal.aborted) {
    let request;
    if (place === null) {
      board = answeringBoard();
      request = await speak("POST", `uploads?${query}`, { "Content-Type": type, "Upload-Length": body.size }, signal);
    } else if (offset === null) {
      request = await speak("HEAD", place, {}, signal);
    } else if (offset < body.size) {
      const headers = { "Content-Type": "application/offset+octet-stream", "Upload-Offset": offset };
      request = await speak("PATCH", place, headers, signal, body.slice(offset, offset + piece), (more) => reach(offset + more));
    } else {
      reach(body.size);
      request = await speak("GET", place, {}, signal);
    }
    if (signal.aborted) break;
    if (request.stale) {
      offset = null;
      continue;
    }
    const { status } = request;
    if (status === 201) {
      place = new URL(request.getResponseHeader("Location"), request.responseURL).href;
      open.add(place);
      offset = farthest = 0;
      continue;
    }
    if (status >= 200 && status < 300) {
      const reached = request.getResponseHeader("Upload-Offset");
      if (reached === null) {
        end(place);
        return JSON.parse(request.responseText).at(-1);
      }
      const broken = offset === null;
      offset = Number(reached);
      if (offset > farthest) {
        farthest = offset;
        pause = PAUSES[0];
      } else if (broken) {
        // Nothing of the last piece has come through.
        piece = Math.max(piece / 4, SMALLEST_PIECE);
      }
      continue;
    }
    const changed = await unreadable(files, offset ?? farthest, piece);
    if (changed !== null) fail(new Changed(`${changed} was changed or removed after it was chosen: choose it again.`));
    if (place !== null && (status === 404 || status === 410)) {
      // The board was restarted or another has taken over, and knows nothing of it.
      open.delete(place);
      place = null;
      pause = PAUSES[0];
    } else if (status === 507) {
      waits(reasonOf(request));
      if (!(await untilTakenOver(board, signal)) && !signal.aborted) fail(new Error(reasonOf(request)));
      open.delete(place);
      place = null;
      continue;
    } else if (!SOON.includes(status) && !(status === 413 && piece > SMALLEST_PIECE)) {
      fail(new Error(reasonOf(request)));
    }
    waits(status === 0 ? "the board does not answer" : reasonOf(request));
    offset = null;
    pause = await rest(pause, signal);
  }
  end(place);
}
