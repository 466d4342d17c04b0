// Enhances the console's pages, which also work without scripts: live updates, sorting, logs, keys and unsaved forms. It has no
// imports, so that it loads as a module or as a plain script.
{
  const root = document.documentElement;
  const $ = (sel, from = document) => from.querySelector(sel);
  const $$ = (sel, from = document) => [...from.querySelectorAll(sel)];
  const store = {
    get: key => { try { return localStorage.getItem(key) } catch { return null } },
    set: (key, value) => { try { localStorage.setItem(key, value) } catch { /* private window: forget it */ } },
  };

  // Theme. The cookie lets the server write data-theme, so that the next page doesn't flash.
  const setTheme = theme => { root.dataset.theme = theme; store.set("theme", theme); document.cookie = `theme=${theme};path=/;max-age=31536000;samesite=strict` };
  if (!root.dataset.theme && store.get("theme")) root.dataset.theme = store.get("theme");
  const isDark = () => (root.dataset.theme ?? (matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light")) === "dark";

  // Times are counted from the server's clock (data-now), not from the browser's.
  let skew = Date.parse(root.dataset.now) - Date.now();
  const words = ms => {
    const s = Math.floor(Math.abs(ms) / 1000), count = (size, unit) => `${Math.floor(s / size)} ${unit}`;
    return s >= 172800 ? count(86400, "days") : s >= 7200 ? count(3600, "hours") : s >= 120 ? count(60, "minutes") : count(1, s === 1 ? "second" : "seconds");
  };
  const tick = (from = document) => {
    for (const el of $$("time[datetime]:not([data-clock], [datetime=''])", from)) {
      const at = Date.parse(el.dateTime), gone = Date.now() + skew - at;
      const text = "age" in el.dataset ? words(gone) : gone < 0 ? `in ${words(gone)}` : `${words(gone)} ago`;
      if (el.textContent !== text) el.textContent = text;
      el.title ||= new Date(at).toLocaleString();
    }
  };

  // Sort in place where all rows are on the page; otherwise the link asks the server.
  const compare = new Intl.Collator(undefined, { numeric: true }).compare;
  // The order that the user has chosen, by the text of the table's head. It also applies to each refresh.
  const orders = new Map();
  const arrange = table => {
    const order = orders.get(table.tHead?.textContent);
    if (!order || table.tBodies.length !== 1 || table.dataset.paged !== undefined) return false;
    const text = row => row.cells[order.at].textContent.trim();
    for (const other of $$("th[aria-sort]", table)) other.removeAttribute("aria-sort");
    table.tHead.rows[0].cells[order.at].setAttribute("aria-sort", order.up ? "ascending" : "descending");
    table.tBodies[0].append(...[...table.tBodies[0].rows].sort((a, b) => compare(text(a), text(b)) * (order.up ? 1 : -1)));
    return true;
  };
  const sort = link => {
    const head = link.closest("th"), table = head.closest("table");
    orders.set(table.tHead.textContent, { at: head.cellIndex, up: head.ariaSort !== "ascending" });
    return arrange(table);
  };

  // Log: scrolls to new lines while its end is in view. Scrolling up stops that, and clears the checkbox.
  const followLog = log => {
    const box = $("[data-follow]");
    // A page of the stored log doesn't grow.
    if (!box) { log.scrollTop = log.scrollHeight; return }
    const toEnd = () => { if (box.checked) log.scrollTop = log.scrollHeight };
    log.addEventListener("scroll", () => { box.checked = log.scrollHeight - log.scrollTop - log.clientHeight < 24 });
    box.addEventListener("change", toEnd);
    new MutationObserver(toEnd).observe(log, { childList: true });
    toEnd();
  };
  // Highlights the search text in the lines shown. Submitting it searches the stored log.
  const mark = input => {
    const what = input.value.toLowerCase();
    let hits = 0;
    for (const line of $$(".log span")) {
      for (const old of $$("mark", line)) old.replaceWith(old.textContent);
      line.normalize();
      const at = what ? line.textContent.toLowerCase().indexOf(what) : -1;
      if (at < 0) continue;
      // A match may span several colours, so each text node gets its own mark.
      let start = 0;
      for (const node of [...line.childNodes].flatMap(run => run.firstChild ? [...run.childNodes] : [run])) {
        const text = node.textContent, from = Math.max(at - start, 0), to = Math.min(at + what.length - start, text.length);
        start += text.length;
        if (from >= to) continue;
        const hit = document.createElement("mark");
        hit.textContent = text.slice(from, to);
        node.replaceWith(...[text.slice(0, from), hit, text.slice(to)].filter(Boolean));
      }
      if (!hits++ && input === document.activeElement) line.scrollIntoView({ block: "nearest" });
    }
    $("[data-hits]").textContent = what ? `${hits} ${hits === 1 ? "line" : "lines"} on this page` : "";
  };

  // Live pages: requests the same page again, and morphs this one into it. Only what the user is working with stays as it is.
  const isTyped = el => el.matches("input, textarea") ? el.value !== el.defaultValue || el.checked !== el.defaultChecked
    : el.matches("select") && [...el.options].some(option => option.selected !== option.defaultSelected);
  const isReading = () => $("[data-follow]")?.checked === false || Boolean($("[data-find]")?.value);
  const isSelected = el => !getSelection().isCollapsed && getSelection().containsNode(el, true);
  const isInUse = el => el.nodeType === Node.ELEMENT_NODE && (isTyped(el)
    || el.matches("[data-log], section:has(.log.stored), section:has(.term:not([hidden]))")
    || (el.matches(".log, #log-older, [data-hits]") && (isReading() || isSelected(el))));
  const morph = fresh => {
    $$("table", fresh).forEach(arrange);
    tick(fresh);
    Idiomorph.morph(document.body, fresh.body.childNodes, { morphStyle: "innerHTML", callbacks: {
      beforeNodeMorphed: (old, next) => !isInUse(old) || old.id !== next.id || old.name !== next.name,
      beforeNodeRemoved: old => !old.matches?.("section:has(.term:not([hidden]))"),
      beforeAttributeUpdated: name => name !== "open",
      // A parsed script is inert.
      afterNodeAdded: node => {
        if (node.matches?.("script[src]")) node.replaceWith(Object.assign(document.createElement("script"), { type: node.type, src: node.getAttribute("src") }));
      },
    } });
    document.title = fresh.title;
    document.body.toggleAttribute("data-live-page", fresh.body.hasAttribute("data-live-page"));
    enhance();
  };
  let lostAt = "";
  const reload = async () => {
    if (document.hidden || !document.body.hasAttribute("data-live-page")) return;
    let why = "What is shown may be out of date.";
    try {
      // A search of the log isn't repeated.
      const response = await fetch($("[data-latest]")?.href ?? location.href, { redirect: "manual", signal: AbortSignal.timeout(10_000) });
      // Without a valid session, pages redirect to the sign-in form, and scripts get status 401.
      if (response.type === "opaqueredirect" || response.status === 401) why = "Load this page again to sign in.";
      // During an outage, the last state says more than an error page.
      const isPage = response.headers.get("content-type")?.startsWith("text/html");
      if (!isPage || !(response.ok || [403, 404].includes(response.status) || $("[data-error]"))) throw new Error(response.status);
      const fresh = new DOMParser().parseFromString(await response.text(), "text/html");
      skew = Date.parse(fresh.documentElement.dataset.now) - Date.now();
      morph(fresh);
      if (document.body.hasAttribute("data-live-page")) Object.assign($(".live"), { textContent: "Live", className: "live st ok" });
      lostAt = "";
    } catch {
      lostAt ||= new Date().toLocaleTimeString();
      const text = `Not live since ${lostAt}. ${why}`, lost = $("#not-live");
      if (lost.textContent !== text) lost.textContent = text;
      lost.hidden = false;
      Object.assign($(".live"), { textContent: "Not live", className: "live st wait" });
    }
  };

  // One at a time, so that an older page never replaces a newer one.
  let reloading = Promise.resolve();
  const refresh = () => reloading = reloading.then(reload);

  // The server holds these requests until there is output.
  const awaitJson = address => fetch(address, { signal: AbortSignal.timeout(30_000) })
    .then(response => response.ok ? response.json() : null).catch(() => null);
  const isFollowed = log => log.isConnected && !document.hidden && $("[data-follow]").checked;

  // The merged log of several tasks comes with the page.
  const awaitLines = async log => {
    if (!log.dataset.wait || !isFollowed(log) || !log.checkVisibility() || isInUse(log)) return;
    if ((await awaitJson(log.dataset.wait))?.changed) await refresh();
  };

  // Appends new output to a log, which keeps the newest 2,000 lines. Returns whether there was any.
  const readLog = async log => {
    if (!isFollowed(log)) return false;
    const part = await awaitJson(`${log.dataset.log}&offset=${log.dataset.offset}&codes=${log.dataset.codes}`);
    if (!part?.data || !isFollowed(log)) return false;
    const { end, data, lines, codes } = part, last = log.lastElementChild;
    const nodes = line => line.runs.map(run => run.class
      ? Object.assign(document.createElement("samp"), { className: run.class, textContent: run.text }) : run.text);
    if (last && log.dataset.open) last.append(...nodes(lines.shift()));
    Object.assign(log.dataset, { offset: end, codes, open: data.endsWith("\n") ? "" : "1" });
    log.append(...lines.map(line => {
      const span = Object.assign(document.createElement("span"), { className: line.level });
      span.append(...nodes(line));
      return span;
    }));
    while (log.childElementCount > 2000) log.firstElementChild.remove();
    return true;
  };

  // Checks before leaving a page that the server responds and the session is valid. Otherwise an error page or the sign-in form would
  // replace the user's input.
  const isReady = async () => {
    const response = await fetch("/ui/", { method: "HEAD", redirect: "manual", signal: AbortSignal.timeout(10_000) }).catch(() => null);
    const hasLogin = response?.status !== 401 || location.pathname === "/ui/sign-in", answers = response && response.status < 500;
    const lost = $("#not-live");
    lost.hidden = answers && hasLogin;
    if (lost.hidden) return true;
    lost.textContent = answers ? "Your session has expired. " : "The server doesn't answer. Nothing was sent; try again in some seconds.";
    if (answers) {
      const link = document.createElement("a");
      Object.assign(link, { href: "/ui/sign-in", target: "_blank", rel: "noopener", textContent: "Sign in in another tab, then try again." });
      lost.append(link);
    }
    $(":popover-open")?.hidePopover();
    lost.scrollIntoView({ block: "center" });
    return false;
  };
  const ready = new WeakSet();
  let isDraft = Boolean($("[data-draft=typed]")), isLeaving = false;
  addEventListener("input", event => { if (event.target.closest("[data-draft]")) isDraft = true });
  addEventListener("beforeunload", event => { if (isDraft) event.preventDefault() });
  addEventListener("submit", async event => {
    const { target: form, submitter } = event;
    if (form.method !== "post" || ready.delete(form)) return;
    event.preventDefault();
    if (isLeaving) return;
    isLeaving = true;
    if (!await isReady()) { isLeaving = false; return }
    isDraft = false;
    ready.add(form);
    form.requestSubmit(submitter);
    // A double click must not submit twice. No event tells that the user has stopped the loading.
    setTimeout(() => { isLeaving = false }, 5000);
  });
  addEventListener("pageshow", () => { isLeaving = false });
  // Reloading the page of a new token would create another one.
  if ($("[data-reload]")) history.replaceState(null, "", $("[data-reload]").dataset.reload);
  const follow = async (event, link) => {
    const isPlain = !event.defaultPrevented && !event.ctrlKey && !event.metaKey && !event.shiftKey && !event.altKey && !link.target && !link.hasAttribute("download");
    if (!isPlain || link.origin !== location.origin || (link.hash && link.pathname + link.search === location.pathname + location.search)) return;
    event.preventDefault();
    if (await isReady()) location.href = link.href;
  };

  const pages = { c: "cluster", s: "stacks", a: "apps", j: "jobs", n: "agents", w: "networks", f: "frameworks", r: "roles" };
  let going = 0;
  const keysOn = () => store.get("keys") !== "off";
  addEventListener("keydown", event => {
    const at = event.target;
    if (event.key === "Escape" && at.matches("[data-filter]")) { at.value = ""; at.blur() }
    if (event.ctrlKey || event.metaKey || event.altKey || !keysOn() || at.matches("input:not([type=checkbox]), textarea, select")) return;
    if (Date.now() - going < 1000 && pages[event.key]) { location.href = `/ui/${pages[event.key]}`; return }
    going = event.key === "g" ? Date.now() : 0;
    if (event.key === "/") { $("[data-filter], [data-find]")?.focus(); event.preventDefault() }
    if (event.key === "?") $("#keys").togglePopover();
    if (event.key === "j" || event.key === "k") {
      const links = $$("tbody th a, .list .name").filter(link => link.checkVisibility()), now = links.indexOf(document.activeElement);
      links[Math.max(0, Math.min(links.length - 1, now + (event.key === "j" ? 1 : -1)))]?.focus();
    }
  });

  addEventListener("click", async event => {
    const hit = sel => event.target.closest(sel);
    if (hit("[data-theme-toggle]")) setTheme(isDark() ? "light" : "dark");
    if (hit("thead a") && sort(hit("thead a"))) event.preventDefault();
    // The browser would scroll to the panel.
    if (hit(".tabbar a") && !event.ctrlKey && !event.metaKey && !event.shiftKey) {
      const top = scrollY;
      event.preventDefault();
      location.hash = hit(".tabbar a").hash;
      scrollTo(0, top);
    }
    if (hit("a[href]")) follow(event, hit("a[href]"));
    const copy = hit("[data-copy]");
    if (copy) {
      const was = copy.textContent;
      try { await navigator.clipboard.writeText(copy.dataset.copy); copy.textContent = "Copied" } catch { copy.textContent = "Can't copy here" }
      setTimeout(() => { copy.textContent = was }, 1500);
    }
  });

  // The pause begins after the work has ended, so that a slow server never gets the same request twice at a time.
  const repeat = (pause, work) => setTimeout(() => work().finally(() => repeat(pause, work)), pause());

  // Repeats a wait at once, unless it has ended early: then its server is busy or away.
  const keepWaiting = async (log, work) => {
    while (log.isConnected) {
      const began = Date.now(), interval = await work(log) ? 50 : 1000;
      await new Promise(resolve => setTimeout(resolve, began + interval - Date.now()));
    }
  };

  // The style sheet shows the panel of the address' fragment. A log has no height while it is hidden, so it is scrolled now.
  const markTab = (isNewTab = true) => {
    for (const tab of $$(".tabbar a")) {
      const panel = $(tab.hash), isShown = panel.checkVisibility();
      if (isShown) tab.setAttribute("aria-current", "true"); else tab.removeAttribute("aria-current");
      if (isShown && isNewTab && $("[data-follow]")?.checked !== false) for (const log of $$(".log", panel)) log.scrollTop = log.scrollHeight;
    }
  };

  // Also runs after each refresh, which may have added a log or reset a tab.
  const knownLogs = new WeakSet();
  const enhance = () => {
    for (const log of $$(".log").filter(log => !knownLogs.has(log))) {
      knownLogs.add(log);
      followLog(log);
      keepWaiting(log, log.dataset.log ? readLog : awaitLines);
    }
    markTab(Boolean($("[data-follow]")));
    $("[data-keys-on]").checked = keysOn();
  };

  const start = () => {
    enhance();
    addEventListener("load", markTab);
    addEventListener("hashchange", markTab);
    tick();
    setInterval(() => tick(), 10_000);
    addEventListener("input", ({ target }) => { if (target.matches("[data-find]")) mark(target) });
    if ($("[data-find]")?.value) mark($("[data-find]"));
    if (document.body.hasAttribute("data-live-page")) repeat(() => $("[data-busy]") ? 1000 : 5000, refresh);
    addEventListener("change", ({ target }) => { if (target.matches("[data-keys-on]")) store.set("keys", target.checked ? "on" : "off") });
  };
  if (document.readyState === "loading") addEventListener("DOMContentLoaded", start); else start();
}
