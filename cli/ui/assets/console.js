// Polls the current page, merges it into the document, and runs the dialogs of actions. The server renders and escapes all HTML.

const POLL_MS = 500;
const TIMEOUT_MS = 5000;
const app = /** @type {HTMLElement} */ (document.getElementById("app"));
const offline = /** @type {HTMLElement} */ (document.getElementById("offline"));
const dialog = /** @type {HTMLDialogElement} */ (document.querySelector("dialog"));
/** The number of the newest request. Responses to older ones are dropped. */
let newest = 0;
let timer = 0;
let shownPath = "";
let updated = new Date();

/** @type {(path: string, options: RequestInit, token?: string | null) => Promise<Response>} */
const request = (path, options, token = localStorage.getItem("token")) =>
  fetch(path, { ...options, headers: { "Authorization": `Bearer ${token}`, "Content-Type": "application/json" } });

/** @type {(id: string) => string} */
const template = (id) => document.getElementById(id)?.innerHTML ?? "";

/** @type {(node: Node) => string} */
const key = (node) => node.nodeName + (node instanceof Element ? node.id : "");

/** @type {(path: string) => boolean} */
const isOverview = (path) => path === "/" || path.startsWith("/without/");

/**
 * Changes only the nodes that differ, so that focus, selection, input and scroll positions survive.
 * @param {Node} target
 * @param {Node} source
 */
function mergeChildren(target, source) {
  const keys = new Set([...source.childNodes].map(key));
  for (const old of [...target.childNodes]) if (!keys.has(key(old))) old.remove();
  let next = target.firstChild;
  for (const wanted of [...source.childNodes]) {
    let match = next;
    while (match && key(match) !== key(wanted)) match = match.nextSibling;
    if (match && match === next) next = match.nextSibling;
    else target.insertBefore(match ?? wanted, next);
    if (match) merge(match, wanted);
  }
  while (next?.nextSibling) next.nextSibling.remove();
  next?.remove();
}

/**
 * @param {Node} target
 * @param {Node} source
 */
function merge(target, source) {
  if (target.isEqualNode(source)) return;
  if (!(target instanceof Element && source instanceof Element)) {
    target.nodeValue = source.nodeValue;
  } else if (!target.matches(".log.paused")) {
    for (const name of target.getAttributeNames()) if (name !== "open" && !source.hasAttribute(name)) target.removeAttribute(name);
    for (const { name, value } of source.attributes) if (target.getAttribute(name) !== value) target.setAttribute(name, value);
    mergeChildren(target, source);
  }
}

/** @param {string} html */
function show(html) {
  const parsed = document.createElement("template");
  parsed.innerHTML = html;
  const log = app.querySelector(".log");
  const isSelected = getSelection()?.type === "Range" && log?.contains(getSelection()?.anchorNode ?? null) === true;
  log?.classList.toggle("paused", isSelected || log.scrollTop + log.clientHeight < log.scrollHeight - 8);
  mergeChildren(app, parsed.content);
  const following = app.querySelector(".log:not(.paused)");
  following?.scrollTo(0, following.scrollHeight);
  document.title = `${app.querySelector(".brand")?.textContent ?? "Console"} · Muster`;
}

async function signIn() {
  const token = location.hash.slice("#token=".length);
  history.replaceState(null, "", "#/");
  const response = await request("/session", { method: "POST" }, token);
  if (response.ok) localStorage.setItem("token", await response.text());
}

async function refresh() {
  const number = ++newest;
  clearTimeout(timer);
  try {
    if (location.hash.startsWith("#token=")) await signIn();
    const path = location.hash.slice(1) || "/";
    const isNewPage = path !== shownPath && !(isOverview(path) && isOverview(shownPath));
    const field = document.getElementById("filter");
    const filter = field instanceof HTMLInputElement && !isNewPage ? field.value : "";
    const response = await request(`/page?${new URLSearchParams({ path, filter })}`, { signal: AbortSignal.timeout(TIMEOUT_MS) });
    if (!response.ok && response.status !== 401) throw new Error(response.statusText);
    const html = response.ok ? await response.text() : template("signed-out");
    if (number !== newest) return;
    if (isNewPage) app.querySelector("main")?.remove();
    show(html);
    if (isNewPage && shownPath) {
      app.querySelector("main")?.focus();
      scrollTo(0, 0);
    }
    [shownPath, updated, offline.hidden] = [path, new Date(), true];
  } catch {
    if (number !== newest) return;
    offline.hidden = false;
    document.getElementById("updated")?.replaceChildren(updated.toLocaleString());
  }
  if (!document.hidden) timer = setTimeout(refresh, POLL_MS);
}

/** @type {(path: string, body: unknown) => Promise<{ok: boolean, text: string}>} */
async function post(path, body) {
  try {
    const response = await request(path, { method: "POST", body: JSON.stringify(body) });
    return { ok: response.ok, text: (await response.text()) || response.statusText };
  } catch {
    return { ok: false, text: "The console did not respond. Check `muster op ls` before you try again." };
  }
}

/** @param {unknown} action */
async function openDialog(action) {
  const { ok, text } = await post("/prompt", action);
  // A slow response must not replace the question that is being read.
  if (dialog.open) return;
  dialog.innerHTML = ok ? text : template("refused");
  if (!ok) dialog.querySelector(".error")?.replaceChildren(text);
  dialog.showModal();
}

/** @param {HTMLFormElement} form */
async function submit(form) {
  const fields = Object.fromEntries(new FormData(form));
  if (!form.dataset.confirms) return openDialog(fields);
  if (form.ariaBusy) return;
  form.ariaBusy = "true";
  const { ok, text } = await post("/act", { ...fields, action: JSON.parse(form.dataset.confirms) });
  form.ariaBusy = null;
  if (ok) {
    dialog.close();
    location.hash = text;
  } else {
    form.querySelector(".error")?.replaceChildren(text);
    if (!dialog.open && form.isConnected) dialog.showModal();
  }
}

addEventListener("click", ({ target }) => {
  const button = target instanceof Element ? target.closest("button") : null;
  if (button?.dataset.action) openDialog(JSON.parse(button.dataset.action));
  if (button?.hasAttribute("data-close")) dialog.close();
});
addEventListener("submit", (event) => {
  event.preventDefault();
  if (event.target instanceof HTMLFormElement) submit(event.target);
});
app.addEventListener("input", refresh);
addEventListener("hashchange", refresh);
document.addEventListener("visibilitychange", refresh);
refresh();
