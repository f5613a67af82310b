// The page of an upload link: sends the chosen files one after the other.

const input = /** @type {HTMLInputElement} */ (document.querySelector("input[type=file]"));
const report = /** @type {HTMLElement} */ (document.querySelector("[role=status]"));
const link = location.pathname.replace(/\/$/, "");

let queue = Promise.resolve();
let waiting = 0;

/**
 * Why the board has refused a file.
 * @param {XMLHttpRequest} request
 * @returns {string}
 */
function reasonOf(request) {
  try {
    return JSON.parse(request.responseText).message;
  } catch {
    return "the connection broke: choose it again";
  }
}

/**
 * @param {File} file
 * @param {(state: string) => void} say
 * @returns {Promise<void>}
 */
function send(file, say) {
  return new Promise((done) => {
    const request = new XMLHttpRequest();
    request.upload.onprogress = ({ loaded, total }) => say(`${Math.floor((100 * loaded) / (total || 1))} %`);
    request.onloadend = () => {
      say(request.status === 204 ? "sent" : `not sent, ${reasonOf(request)}`);
      waiting -= 1;
      done();
    };
    request.open("PUT", `${link}/${encodeURIComponent(file.name)}`);
    request.send(file);
  });
}

/** @param {FileList | null | undefined} files */
function enqueue(files) {
  for (const file of files ?? []) {
    const line = report.appendChild(document.createElement("p"));
    const say = (/** @type {string} */ state) => { line.textContent = `${file.name}: ${state}`; };
    say("waiting");
    waiting += 1;
    queue = queue.then(() => send(file, say));
  }
}

input.addEventListener("change", () => {
  enqueue(input.files);
  input.value = "";
});
document.addEventListener("dragover", (event) => event.preventDefault());
document.addEventListener("drop", (event) => {
  event.preventDefault();
  enqueue(event.dataTransfer?.files);
});
addEventListener("beforeunload", (event) => { if (waiting) event.preventDefault(); });
