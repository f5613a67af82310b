// The page of a board: what is kept, by name; the boards; what wants attention.

import { at } from "./common.js";
import { showOverview } from "./boards.js";
import { prepareSearch, renewNames, showNames } from "./content.js";
import { prepareInviting, showInvitations } from "./invitations.js";
import { preparePeople, showPeople } from "./people.js";
import { enter } from "./session.js";
import { chosen, dropped, upload } from "./uploads.js";
import { prepareViewer } from "./viewer.js";

const RENEWED_EVERY = 30_000;
/** Much may happen at once: it is looked at so long after the first of it, in milliseconds. */
const GATHERED = 1_000;

/** Asks for everything that may have changed since. */
async function renew() {
  if (document.hidden) return;
  const [overview] = await Promise.all([showOverview(), showInvitations(), showPeople()]);
  if (overview) renewNames(overview.content);
}

let news = null;
let gathering = null;

/** Hears at once of what happens, while somebody looks: a board has few places for listeners. */
function listen() {
  news?.close();
  if (document.hidden) return;
  news = new EventSource("events");
  // The stream also breaks when the session ends.
  news.addEventListener("error", renew);
  for (const kind of ["put", "moved", "removed", "notice", "missed"]) {
    news.addEventListener(kind, () => {
      gathering ??= setTimeout(() => { gathering = null; renew(); }, GATHERED);
    });
  }
}

prepareSearch();
prepareViewer();
prepareInviting();
for (const input of [at("files"), at("folder")]) {
  input.addEventListener("change", () => {
    upload(chosen([...input.files]));
    input.value = "";
  });
}
const mayAdd = (event) => event.dataTransfer.types.includes("Files") && !at("inside").hidden && !document.body.classList.contains("looks-only");
document.addEventListener("dragover", (event) => {
  event.preventDefault();
  document.body.classList.toggle("dropping", mayAdd(event));
});
document.addEventListener("dragleave", (event) => { if (!event.relatedTarget) document.body.classList.remove("dropping"); });
document.addEventListener("drop", async (event) => {
  event.preventDefault();
  document.body.classList.remove("dropping");
  if (!mayAdd(event)) return;
  const entries = [...event.dataTransfer.items].map((item) => item.webkitGetAsEntry()).filter(Boolean);
  upload(await dropped(entries));
});

const visitor = await enter();
if (visitor) {
  preparePeople(visitor);
  document.addEventListener("visibilitychange", () => { listen(); renew(); });
  setInterval(() => {
    // A browser does not try again where it was refused.
    if (news?.readyState === EventSource.CLOSED) listen();
    renew();
  }, RENEWED_EVERY);
  listen();
  renew();
  showNames();
}
