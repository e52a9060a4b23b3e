// The view for searches with a query string. It calls `_search`.

// The node puts these characters around matches. Records are unlikely to contain them.
const OPEN = "\ue000", CLOSE = "\ue001";
const searching = { from: 0, asked: 0 };

// Keeps a number as it was produced, such as 1.0 or one with more digits than a double has.
class Exact {
  constructor(source) { this.source = source; }
  toJSON() { return JSON.rawJSON ? JSON.rawJSON(this.source) : Number(this.source); }
}

// Parses a response and keeps the numbers of its documents as written, if the browser supports it.
function parsed(text) {
  const answer = JSON.parse(text);
  if (!answer || !answer.hits || !Array.isArray(answer.hits.hits)) return answer;
  const exact = JSON.parse(text, (name, value, context) =>
    (typeof value === "number" && context && context.source !== undefined ? new Exact(context.source) : value));
  answer.hits.hits.forEach((hit, index) => { hit._source = exact.hits.hits[index]._source; });
  return answer;
}

function body() {
  const query = $("query").value.trim();
  return {
    query: query ? { query_string: { query } } : { match_all: {} },
    from: searching.from, size: Number($("size").value),
    sort: { _timestamp: $("sort").value },
    highlight: query ? { pre_tags: [OPEN], post_tags: [CLOSE], number_of_fragments: 0, fields: { "*": {} } } : undefined,
  };
}

async function ask(what, topic) {
  return request(`/${encodeURIComponent(topic)}/_search`, { body: what, parse: parsed });
}

function offerSearchTopics() {
  const names = state.topics.filter((topic) => !topic.internal).map((topic) => topic.name);
  const chosen = $("topic").value;
  fill($("topic"), make("option", { value: "*" }, "all topics"), ...names.map((value) => make("option", { value }, value)));
  $("topic").value = names.includes(chosen) ? chosen : "*";
}

async function search() {
  const turn = ++searching.asked;
  const what = body(), topic = $("topic").value;
  remember(topic);
  $("summary").textContent = "searching …";
  try {
    const answer = await ask(what, topic);
    if (turn !== searching.asked) return;
    showHits(answer, what);
  } catch (error) {
    if (turn !== searching.asked) return;
    showWrong(error);
  }
}

function showWrong(error) {
  $("summary").replaceChildren(problem(error.message));
  $("hits").replaceChildren();
  $("pages").hidden = true;
}

function showHits(answer, what) {
  const total = answer.hits.total.value, failed = answer._shards.failed;
  const parts = [make("b", null, counted(total, "record")), ` in ${answer.took} ms`];
  if (answer.timed_out) parts.push(" · ", problem("the search did not reach the end, so there may be more"));
  if (failed > 0) {
    const why = answer._shards.failures[0];
    parts.push(make("span", { class: "bad" },
      ` · ✕ ${counted(failed, "partition")} of ${answer._shards.total} did not answer (${why.index}/${why.shard}: ${why.reason.reason})`));
  }
  $("summary").replaceChildren(...parts);
  $("hits").replaceChildren(...(answer.hits.hits.length ? answer.hits.hits.map(hitCard) : [nothing(total)]));
  const last = what.from + answer.hits.hits.length;
  $("pages").hidden = total <= what.size;
  $("page").textContent = answer.hits.hits.length ? `${what.from + 1}–${last} of ${total.toLocaleString("en")}` : "";
  $("previous").disabled = what.from === 0;
  $("next").disabled = last >= total || last + what.size > 10000;
}

function nothing(total) {
  const query = $("query").value.trim();
  return make("li", { class: "empty" }, make("strong", null, total > 0 ? "No more records" : "Nothing found"),
    query ? "No committed record matches this query." : "There are no committed records yet.");
}

function hitCard(hit) {
  const about = make("div", { class: "about" },
    make("span", { class: "where" }, `${hit._index}/${hit._partition}-${hit._offset}`),
    make("time", null, time(hit._timestamp)));
  if (hit._key !== undefined) about.append(make("span", null, "key ", make("span", { class: "mono" }, hit._key)));
  const marks = hit.highlight || {};
  const fields = flatten(hit._source);
  const only = fields.length === 1 && fields[0][0] === "message";
  const card = make("li", { class: "hit" }, about);
  if (only) {
    card.append(make("p", { class: "text" }, ...marked(marks.message ? marks.message[0] : fields[0][1])));
    return card;
  }
  const shown = fields.slice(0, 40);
  card.append(make("dl", null, ...shown.flatMap(([name, value]) =>
    [make("dt", { title: name }, name), make("dd", null, ...marked(marks[name] ? marks[name][0] : value))])));
  if (fields.length > shown.length) card.append(make("p", { class: "more" }, `and ${fields.length - shown.length} more fields`));
  return card;
}

function flatten(value, path = "", depth = 0) {
  if (value instanceof Exact) return [[path, value.source]];
  const isObject = value !== null && typeof value === "object" && !Array.isArray(value);
  if (isObject && Object.keys(value).length > 0 && depth < 20) {
    return Object.entries(value).flatMap(([name, inner]) => flatten(inner, path ? `${path}.${name}` : name, depth + 1));
  }
  return [[path, typeof value === "string" && value !== "" ? value : JSON.stringify(value)]];
}

// Converts marked text to text nodes and <mark> elements, and truncates long texts.
function marked(text) {
  const most = 4000, parts = [];
  let left = most;
  text.split(OPEN).forEach((piece, index) => {
    const at = index === 0 ? -1 : piece.indexOf(CLOSE);
    const inside = at < 0 ? "" : piece.slice(0, at), outside = at < 0 ? piece : piece.slice(at + 1);
    if (inside && left > 0) parts.push(make("mark", null, visible(inside.slice(0, left))));
    left -= inside.length;
    if (outside && left > 0) parts.push(visible(outside.slice(0, left)));
    left -= outside.length;
  });
  if (left < 0) parts.push(" …");
  return parts;
}

// ---- the form and the URL ----

function remember(topic) {
  const parameters = new URLSearchParams({ q: $("query").value, topic, sort: $("sort").value, size: $("size").value });
  if (searching.from > 0) parameters.set("from", searching.from);
  history.replaceState(null, "", addressOf(parameters));
}

function recall() {
  const wanted = address();
  $("query").value = wanted.get("q") || "";
  for (const id of ["sort", "size"]) if (wanted.get(id)) $(id).value = wanted.get(id);
  const topic = wanted.get("topic");
  if (topic && topic !== "*") {
    $("topic").append(make("option", { value: topic }, topic));
    $("topic").value = topic;
  }
  searching.from = Math.max(0, Math.min(9900, Number(wanted.get("from")) || 0));
}

function again(from) {
  searching.from = from;
  search();
}
$("form").addEventListener("submit", (event) => { event.preventDefault(); again(0); });
for (const id of ["topic", "sort", "size"]) $(id).addEventListener("change", () => again(0));
$("previous").addEventListener("click", () => again(Math.max(0, searching.from - Number($("size").value))));
$("next").addEventListener("click", () => again(searching.from + Number($("size").value)));
