// The views without a form. Each gets the parameters of the address, and returns its elements.

const SETTING_SOURCES = ["topic", "broker", "default"];
const schemaFormat = (version) => ({ PROTOBUF: "Protobuf", JSON: "JSON Schema" })[version.schemaType] ?? "Avro";
const isUnderReplicated = (partition) => partition.isr.length < partition.replicas.length;
const topicLink = (name) => link({ browse: name }, name);

function formatBytes(bytes) {
  if (typeof bytes !== "number") return "–";
  const [size, unit] = [[1e9, "GB"], [1e6, "MB"], [1e3, "kB"]].find(([least]) => bytes >= least) ?? [];
  return unit ? `${(bytes / size).toFixed(1)} ${unit}` : `${bytes} B`;
}

// Counting takes a while for thousands of partitions, so it may use only a tenth of the time.
async function refreshSizes() {
  const began = Date.now();
  if (began < state.sizesDueAt) return;
  state.sizesDueAt = Infinity;
  state.sizes = new Map(Object.entries(await request("/_ui/sizes").catch(() => ({}))));
  if (state.sizesDueAt === Infinity) state.sizesDueAt = began + 10 * (Date.now() - began);
}

async function topicsView() {
  // The list does not wait long for a paused leader.
  await Promise.race([refreshSizes(), nextRefresh()]);
  if (state.topics.length === 0) return [emptyNote("No topics yet", `Create one here, or with “chronik-dev topic create NAME${named()}”.`)];
  const rows = state.topics.toSorted((one, other) => one.internal - other.internal).map((topic) => [
    make("span", null, topicLink(topic.name), " ", topic.internal ? tag("internal") : null),
    topicHealth(topic),
    number(topic.partitions.length),
    number(topic.partitions[0].replicas.length),
    number(state.sizes.get(topic.name)?.records),
    formatBytes(state.sizes.get(topic.name)?.bytes),
  ]);
  return [table({ Topic: "", State: "", Partitions: "number", Replicas: "number", Records: "number", Size: "number" }, rows)];
}

function topicHealth({ partitions }) {
  const offline = partitions.filter((one) => one.leader === null).length;
  if (offline > 0) return problem(`${counted(offline, "partition")} without a leader`);
  return partitions.some(isUnderReplicated) ? make("span", { class: "warn" }, "◐ under-replicated") : faint("in sync");
}

async function partitionsView({ browse }) {
  const topic = findTopic(browse);
  if (!topic) throw new Error("there is no such topic");
  // The leaders and replicas matter most while no offsets can be read.
  const ranges = await request(`/_ui/offsets?${new URLSearchParams({ topic: browse })}`).catch(() => ({}));
  const columns = { Partition: "", Leader: "", Replicas: "", "In sync": "", "Start offset": "number", "End offset": "number" };
  const rows = topic.partitions.map((one) => [
    link({ browse, partition: one.partition }, String(one.partition)),
    one.leader === null ? problem("none") : `node-${one.leader}`,
    one.replicas.join(", "),
    isUnderReplicated(one) ? make("span", { class: "warn" }, `◐ ${one.isr.join(", ")}`) : one.isr.join(", "),
    number(ranges[one.partition]?.start),
    number(ranges[one.partition]?.end),
  ]);
  return [table(columns, rows)];
}

async function settingsView({ browse }) {
  const settings = await request(`/_ui/settings?${new URLSearchParams({ topic: browse })}`);
  settings.sort((one, other) => SETTING_SOURCES.indexOf(one.source) - SETTING_SOURCES.indexOf(other.source));
  const rows = settings.map(({ name, value, source }) => [name, value, source === "default" ? faint(source) : tag(source)]);
  return [table({ Setting: "code", Value: "code", Source: "" }, rows)];
}

async function groupsView({ browse }) {
  const rows = (await request("/_ui/groups")).flatMap((group) => {
    const partitions = group.partitions.filter((one) => !browse || one.topic === browse);
    if (browse && partitions.length === 0) return [];
    const lag = partitions.some((one) => one.lag === null) ? null : partitions.reduce((sum, one) => sum + one.lag, 0);
    const topics = [...new Set(partitions.map((one) => one.topic))].join(", ");
    return [[link({ view: "group", name: group.name }, group.name), group.state, topics, number(group.members.length), number(lag)]];
  });
  if (rows.length === 0) return [emptyNote("No consumer groups", "A group appears when it has a member or an offset.")];
  return [table({ Group: "", State: "", Topics: "", Members: "number", Lag: "number" }, rows)];
}

async function groupView({ name }) {
  const group = (await request("/_ui/groups")).find((one) => one.name === name);
  if (!group) throw new Error("there is no such group");
  const rows = group.partitions.map(({ topic, partition, member, committed, log_end, lag }) => [
    topicLink(topic),
    String(partition),
    member ? visible(member) : faint("none"),
    committed === null ? "–" : link({ browse: topic, partition, start: "offset", at: committed }, number(committed)),
    number(log_end),
    number(lag),
  ]);
  return [
    make("h3", null, visible(name)),
    make("p", { class: "summary" }, `${group.state} · ${counted(group.members.length, "member")} · lag ${number(group.lag)}`),
    table({ Topic: "", Partition: "", Member: "", Committed: "number", "End offset": "number", Lag: "number" }, rows),
  ];
}

async function schemasView({ browse }) {
  const { versions } = await request("/_ui/schemas").catch((error) => (error.status === 404 ? {} : Promise.reject(error)));
  if (!versions) return [emptyNote("No Schema Registry", "Start the cluster with --schema-registry.")];
  const subjects = [`${browse}-key`, `${browse}-value`];
  const latest = new Map(versions.filter((one) => !browse || subjects.includes(one.subject)).map((one) => [one.subject, one]));
  if (latest.size === 0) return [emptyNote("No schemas", `The registry has no subject ${browse ? subjects.join(" or ") : "yet"}.`)];
  const rows = [...latest].map(([subject, one]) =>
    [link({ view: "schema", subject }, subject), schemaFormat(one), String(one.version), String(one.id)]);
  return [table({ Subject: "", Format: "", "Latest version": "number", "Schema id": "number" }, rows)];
}

// A record names its schema by `id`; other links have `subject`, and may have `version`.
async function schemaView({ id, subject, version }) {
  subject ??= (await request("/_ui/schemas")).versions.find((one) => one.id === Number(id))?.subject;
  if (!subject) throw new Error(`no subject has the schema ${id}`);
  const { versions, config } = await request(`/_ui/schemas?${new URLSearchParams({ subject })}`);
  const own = versions.filter((one) => one.subject === subject);
  const shown = own.findLast((one) => (!id || one.id === Number(id)) && (!version || one.version === Number(version)));
  if (!shown) throw new Error("there is no such subject or version");
  const target = (one) => ({ view: "schema", subject: one.subject, version: one.version });
  const tabs = own.map((one) =>
    make("a", { href: addressOf(target(one)), "aria-current": one === shown && "page" }, `Version ${one.version}`));
  return [
    make("h3", null, visible(subject)),
    make("p", { class: "summary" }, `${schemaFormat(shown)} · schema id ${shown.id} · compatibility ${config.compatibilityLevel}`,
      ...(shown.references ?? []).flatMap((one) => [" · refers to ", link(target(one), one.name)])),
    make("nav", { class: "tabs", "aria-label": "Versions" }, ...tabs),
    make("pre", { class: "card" }, visible(indented(shown.schema))),
  ];
}
