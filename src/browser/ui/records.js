// The records of a topic: a table, its filter, and the live tail.

const TAIL_MS = 500;
// The live tail removes the oldest rows above this number.
const MAX_LIVE_ROWS = 1000;
const MAX_CELL_CHARACTERS = 400;
// The ids of the form's fields, which are also their names in the address.
const RECORD_FIELDS = ["filter", "partition", "start", "at"];

const sumOfOffsets = (ranges) => Object.values(ranges).reduce((sum, range) => sum + range.end - range.start, 0);
const offsetList = (ranges, side) => Object.entries(ranges).map(([partition, range]) => `${partition}:${range[side]}`).join();

// The rows of one query. It has at most one request in flight.
class RecordList {
  static current = null;

  // By partition: the offsets that the query selects, and the part of them that is not read yet.
  ranges = {};
  remaining = {};
  lastPage = null;
  wantsMore = true;
  isReading = false;
  timer = 0;

  constructor(query) {
    this.query = query;
  }

  static show(query) {
    RecordList.current = new RecordList(query);
    RecordList.current.poll();
  }

  // An open row would move while it is being read.
  get isLive() {
    return this.query.order === "newest" && $("live").checked && !$("records").querySelector(".detail");
  }

  async poll() {
    if (RecordList.current !== this || this.isReading) return;
    clearTimeout(this.timer);
    this.isReading = true;
    try {
      if (this.wantsMore) await this.readMore();
      else if (this.isLive && !document.hidden) await this.readTail();
      if (RecordList.current === this) this.summarize();
    } catch (error) {
      if (RecordList.current === this) fill($("records-summary"), problem(`Cannot read: ${error.message}. Retrying.`));
    }
    this.isReading = false;
    this.timer = setTimeout(() => this.poll(), TAIL_MS);
  }

  // Returns null if another list has replaced this one.
  async read(cursor) {
    const page = await request(`/_ui/records?${new URLSearchParams({ ...this.query, ...cursor })}`);
    if (RecordList.current !== this) return null;
    // The topic was created again, or a partition has appeared whose records belong between the present rows.
    if (this.lastPage && (page.id !== this.lastPage.id || Object.keys(page.ranges).some((one) => !this.ranges[one]))) {
      RecordList.show(this.query);
      return null;
    }
    if (!this.lastPage) $("records").replaceChildren();
    this.lastPage = page;
    return page;
  }

  async readMore() {
    const page = await this.read({ from: offsetList(this.remaining, "start"), before: offsetList(this.remaining, "end") });
    if (!page) return;
    this.wantsMore = false;
    this.ranges = { ...page.ranges, ...this.ranges };
    Object.assign(this.remaining, page.remaining);
    $("records").append(...page.records.map(recordRow));
  }

  async readTail() {
    const page = await this.read({ order: "oldest", from: offsetList(this.ranges, "end") });
    if (!page || !this.isLive) return;
    // Records arrive faster than the tail shows them, so it begins again with the newest.
    if (page.records.length > 0 && sumOfOffsets(page.remaining) > MAX_LIVE_ROWS) return RecordList.show(this.query);
    for (const [partition, range] of Object.entries(page.remaining)) this.ranges[partition].end = range.start;
    const limit = Math.max(MAX_LIVE_ROWS, $("records").childElementCount);
    $("records").prepend(...page.records.reverse().map(recordRow));
    while ($("records").childElementCount > limit) {
      const oldest = $("records").lastChild;
      this.remaining[oldest.dataset.partition].end = Number(oldest.dataset.offset) + 1;
      oldest.remove();
    }
  }

  summarize() {
    const { filter, order } = this.query;
    const all = sumOfOffsets(this.ranges);
    const left = sumOfOffsets(this.remaining);
    const rows = counted($("records").querySelectorAll(".record").length, filter ? "matching record" : "record");
    const extent = left > 0 ? `the ${order === "newest" ? "newest" : "first"} ${number(all - left)} of` : "all";
    const { offline } = this.lastPage;
    const problems = offline.length > 0 ? [`${counted(offline.length, "partition")} offline and not read`] : [];
    if (this.lastPage.lacks_schemas) problems.push("the Schema Registry did not answer, so records are not decoded");
    const isHeld = order === "newest" && $("live").checked && !this.isLive;
    fill($("records-summary"),
      make("b", null, rows),
      all > 0 ? ` in ${extent} ${counted(all, "offset")}` : null,
      isHeld ? " · new records wait while a row is open" : null,
      ...problems.flatMap((text) => [" · ", problem(text)]));
    $("more").hidden = left === 0;
    $("more").disabled = this.wantsMore;
    fill($("more"), filter ? "Scan further" : "Load more");
  }
}

// The key or the value of a record or a header.
function content(owner, name, format = (text) => text) {
  const base64 = owner[`${name}_base64`];
  if (base64) return [tag("base64"), " ", format(base64)];
  if (owner[name] === null) return [faint("null")];
  return [owner[name] === "" ? faint("empty") : visible(format(owner[name]))];
}

function recordRow(record) {
  const beginning = (text) => text.slice(0, MAX_CELL_CHARACTERS);
  const toggle = make("button", { type: "button", "aria-expanded": "false" }, String(record.offset));
  const row = make("tr", { class: "record", "data-partition": record.partition, "data-offset": record.offset },
    make("td", null, toggle),
    make("td", { class: "partition number" }, String(record.partition)),
    make("td", { class: "time faint" }, time(record.timestamp)),
    make("td", null, ...content(record, "key", beginning)),
    make("td", { class: "value" }, ...(record.value === null ? [tag("tombstone")] : content(record, "value", beginning))));
  row.addEventListener("click", () => {
    const wasOpen = toggle.getAttribute("aria-expanded") === "true";
    toggle.setAttribute("aria-expanded", !wasOpen);
    if (wasOpen) row.nextSibling.remove();
    else row.after(detailRow(record));
  });
  return row;
}

const recordLink = (topic, { partition, offset }) =>
  link({ browse: topic, partition, start: "offset", at: offset }, `partition ${partition}, offset ${offset}`);

function detailRow(record) {
  const entry = (name, ...children) => [make("dt", null, name), make("dd", null, ...children)];
  const decoded = (name) => {
    const id = record[`${name}_schema`];
    return [make("pre", null, ...content(record, name, indented)), id && link({ view: "schema", id }, `decoded with schema ${id}`)];
  };
  const headers = record.headers.map((header) =>
    make("pre", null, ...content(header, "key"), faint(" = "), ...content(header, "value")));
  return make("tr", { class: "detail" }, make("td", { colspan: 5 }, make("dl", null,
    ...entry("Key", ...decoded("key")),
    ...entry("Value", ...decoded("value")),
    ...(headers.length > 0 ? entry("Headers", ...headers) : []),
    ...entry("Record", recordLink(currentTopic(), record),
      faint(` · ${time(record.timestamp)} UTC · ${counted(record.size, "byte")}`),
      record.cut ? make("p", { class: "warn" }, "Shortened; “chronik-dev consume” prints all of it.") : null))));
}

function parseOffset(text) {
  if (/^\d{1,15}$/.test(text)) return text;
  throw new Error("Enter an offset, such as 1200.");
}

function parseTime(text) {
  if (/^\d{1,15}$/.test(text)) return text;
  const [, day, clock = "00:00", zone = "Z"] = /^(\d{4}-\d\d-\d\d)(?:[ T]([\d:.]+))?(Z|[+-]\d\d:\d\d)?$/.exec(text) ?? [];
  const ms = Date.parse(`${day}T${clock}${zone}`);
  if (day && !Number.isNaN(ms)) return ms;
  throw new Error("Enter a time, such as 2026-03-01 14:30:00, or milliseconds since 1970.");
}

function recordsQuery() {
  const { browse, filter = "", partition, start, at = "" } = Object.fromEntries(address());
  return {
    topic: browse,
    filter,
    order: start ? "oldest" : "newest",
    ...(partition && { partition }),
    ...(start === "offset" && { offset: parseOffset(at.trim()) }),
    ...(start === "time" && { time: parseTime(at.trim()) }),
  };
}

function showRecords() {
  for (const id of RECORD_FIELDS) $(id).value = address().get(id) ?? "";
  $("at").hidden = !["offset", "time"].includes($("start").value);
  $("live-label").hidden = $("start").value !== "";
  $("more").hidden = true;
  fill($("records-summary"), "reading …");
  try {
    RecordList.show(recordsQuery());
  } catch (error) {
    fill($("records-summary"), problem(error.message));
  }
}

function applyRecordsForm() {
  const fields = RECORD_FIELDS.map((id) => [id, $(id).value]).filter(([, value]) => value !== "");
  history.pushState(null, "", addressOf([["browse", currentTopic()], ...fields]));
  followAddress();
}

$("records-form").addEventListener("submit", (event) => {
  event.preventDefault();
  applyRecordsForm();
});
$("filter").addEventListener("input", () => $("filter").value === "" && applyRecordsForm());
$("partition").addEventListener("change", applyRecordsForm);
$("start").addEventListener("change", () => {
  const anHourAgo = time(Date.now() - 3600000).slice(0, -".000".length);
  $("at").value = { offset: "0", time: anHourAgo }[$("start").value] ?? "";
  applyRecordsForm();
  $("at").select();
});
$("more").addEventListener("click", () => {
  $("more").disabled = true;
  RecordList.current.wantsMore = true;
  RecordList.current.poll();
});
