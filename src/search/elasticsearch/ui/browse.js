// ---- the records of any topic, and the consumer groups; continues page.js ----

const TAIL_MS = 500, TAIL_RECORDS = 500;
const browsing = {
  topics: [], topic: "", groups: "",
  // For each step to an older page: the offsets at which that page ends.
  pages: [],
  // The last response, with all records that are shown; null while a page is loading.
  shown: null,
  turn: 0, timer: 0,
};

function showView(name) {
  for (const view of ["browse", "search"]) {
    $(`${view}-view`).hidden = view !== name;
    $(`${view}-tab`).setAttribute("aria-pressed", view === name);
  }
}

function showSearch() {
  showView("search");
  search();
}

function showTopic(name) {
  showView("browse");
  history.replaceState(null, "", `${location.pathname}#browse=${encodeURIComponent(name)}`);
  browsing.topic = name;
  $("partition").value = $("offset").value = "";
  offerTopics(browsing.topics);
  loadPage([]);
}

// Leaves an unchanged list alone, because replacing its options would close it.
function offer(select, values, chosen) {
  if (JSON.stringify([...select.options].map((option) => option.value)) !== JSON.stringify(values)) {
    select.replaceChildren(...values.map((value) => make("option", { value }, value || "all")));
  }
  select.value = values.includes(chosen) ? chosen : "";
}

function offerTopics(topics) {
  browsing.topics = topics;
  if (!browsing.topic && topics.length > 0) {
    browsing.topic = topics[0].name;
    loadPage([]);
  }
  offer($("browse-topic"), topics.map((topic) => topic.name), browsing.topic);
  const partitions = topics.find((topic) => topic.name === browsing.topic)?.partitions ?? [];
  offer($("partition"), ["", ...partitions.map((one) => String(one.partition))], $("partition").value);
}

const offsetList = (offsets) => Object.entries(offsets).map((pair) => pair.join(":")).join(",");
const ends = (ranges) => Object.fromEntries(Object.entries(ranges).map(([partition, range]) => [partition, range.end]));

function loadPage(pages) {
  if (pages.length > 0) $("tail").checked = false;
  Object.assign(browsing, { pages, shown: null });
  $("records").replaceChildren();
  $("older").disabled = true;
  $("newer").disabled = pages.length === 0;
  clearTimeout(browsing.timer);
  pollRecords(++browsing.turn);
}

async function pollRecords(turn) {
  const { topic, shown, pages } = browsing;
  const isFollowing = $("tail").checked && !document.hidden;
  if (topic && !$("browse-view").hidden && (!shown || isFollowing)) {
    const query = new URLSearchParams({ topic, before: offsetList(pages.at(-1) ?? {}) });
    if ($("partition").value) query.set("partition", $("partition").value);
    if (shown) query.set("from", offsetList(ends(shown.ranges)));
    const result = await fetchFromCluster(`/_ui/records?${query}`).catch((error) => ({ error }));
    if (turn !== browsing.turn) return;
    if (result.error) $("browse-summary").textContent = `Cannot read ${topic}: ${result.error.message}. Retrying.`;
    // The topic was deleted and created again.
    else if (shown && shown.id !== result.id) return loadPage([]);
    else showRecords(result);
  }
  browsing.timer = setTimeout(pollRecords, TAIL_MS, turn);
}

function showRecords(page) {
  // The tail continues an offline partition where it has stopped.
  page.ranges = { ...browsing.shown?.ranges, ...page.ranges };
  // A full page may have skipped records, so it replaces the list.
  const earlier = page.full ? null : browsing.shown;
  const records = [...page.records, ...(earlier?.records ?? [])].slice(0, TAIL_RECORDS);
  $("records").prepend(...page.records.map(recordCard));
  while ($("records").childElementCount > records.length) $("records").lastChild.remove();
  browsing.shown = { ...page, records, full: page.full || earlier?.full || records.length === TAIL_RECORDS };
  $("older").disabled = !browsing.shown.full;
  const offsets = Object.values(page.ranges).reduce((sum, range) => sum + range.end - range.start, 0);
  const summary = `${counted(records.length, "record")}, newest first, of ${counted(offsets, "offset")}`
    + page.offline.map((partition) => `; partition ${partition} is offline`).join("");
  if ($("browse-summary").textContent !== summary) $("browse-summary").textContent = summary;
}

function recordCard(record) {
  const bytes = (of, name) => (of[`${name}_base64`] ? `base64: ${of[`${name}_base64`]}` : visible(of[name] ?? "null"));
  const value = record.value_base64 ? bytes(record, "value") : visible(indented(record.value ?? ""));
  return make("li", { class: "hit" },
    make("div", { class: "about" },
      make("span", { class: "where" }, `partition ${record.partition}, offset ${record.offset}`),
      make("time", null, time(record.timestamp)),
      record.key === null ? null : make("span", null, "key ", make("span", { class: "text" }, bytes(record, "key")))),
    make("dl", { "aria-label": "Headers" }, ...record.headers.flatMap((header) =>
      [make("dt", null, bytes(header, "key")), make("dd", null, bytes(header, "value"))])),
    record.value === null ? make("p", { class: "more" }, "tombstone") : make("p", { class: "text" }, value),
    record.cut ? make("p", { class: "more" }, "Shortened; “chronik-dev consume” prints all of it.") : null);
}

// Changes only the white space of JSON, so that numbers and the order of fields stay as they were produced.
function indented(text) {
  try { JSON.parse(text); } catch { return text; }
  let depth = 0;
  const newLine = () => `\n${"  ".repeat(Math.min(depth, 20))}`;
  return text.replace(/"(?:[^"\\]|\\.)*"|\{\}|\[\]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") { depth += 1; return token + newLine(); }
    if (token === "}" || token === "]") { depth -= 1; return newLine() + token; }
    return { ",": `,${newLine()}`, ":": ": " }[token] ?? token.trim();
  });
}

function showOlder() {
  const before = { ...ends(browsing.shown.ranges), ...browsing.pages.at(-1) };
  for (const record of browsing.shown.records) before[record.partition] = record.offset;
  loadPage([...browsing.pages, before]);
}

function goToOffset() {
  const last = Math.floor($("offset").valueAsNumber);
  const before = [...$("partition").options].slice(1).map((option) => [option.value, last + 1]);
  loadPage(Number.isNaN(last) ? [] : [Object.fromEntries(before)]);
}

async function pollGroups() {
  const groups = await fetchFromCluster("/_ui/groups").catch(() => null);
  if (JSON.stringify(groups) !== browsing.groups) {
    browsing.groups = JSON.stringify(groups);
    const open = new Set([...$("groups").querySelectorAll("details[open]")].map((card) => card.dataset.group));
    const note = make("p", { class: "faint" }, groups ? "No groups yet." : "A coordinator does not answer.");
    $("groups").replaceChildren(...(groups?.length ? groups.map((group) => groupCard(group, open)) : [note]));
  }
  setTimeout(pollGroups, document.hidden ? 5 * REFRESH_MS : REFRESH_MS);
}

function groupCard(group, open) {
  const number = (value) => value?.toLocaleString("en") ?? "–";
  const row = (tag, first, ...rest) =>
    make("tr", null, make(tag, null, first), ...rest.map((text) => make(tag, { class: "number" }, text)));
  return make("details", { class: "topic", open: open.has(group.name), "data-group": group.name },
    make("summary", null, make("h3", null, visible(group.name)),
      make("span", { class: "tag" }, `${counted(group.members.length, "member")} · lag ${number(group.lag)}`)),
    make("table", null, row("th", "partition", "committed", "lag"), ...group.partitions.map((one) =>
      row("td", `${one.topic}/${one.partition}`, number(one.committed), number(one.lag)))));
}

function followAddress() {
  const address = new URLSearchParams(location.hash.slice(1) || location.search);
  if (address.has("q") || address.has("topic")) {
    recall();
    showSearch();
  } else showTopic(address.get("browse") ?? browsing.topic);
}

$("browse-tab").addEventListener("click", () => showTopic(browsing.topic));
$("search-tab").addEventListener("click", showSearch);
$("browse-form").addEventListener("submit", (event) => event.preventDefault());
$("browse-topic").addEventListener("change", () => showTopic($("browse-topic").value));
for (const id of ["partition", "offset"]) $(id).addEventListener("change", goToOffset);
$("tail").addEventListener("change", () => {
  if (!$("tail").checked) return;
  $("offset").value = "";
  loadPage([]);
});
$("older").addEventListener("click", showOlder);
$("newer").addEventListener("click", () => loadPage(browsing.pages.slice(0, -1)));
window.addEventListener("hashchange", followAddress);
followAddress();
refresh();
pollGroups();
