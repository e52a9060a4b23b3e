// Shows the view that the address names, such as #browse=orders&view=settings, and starts the page.

const VIEWS = new Map(Object.entries({
  topics: { title: "Topics", build: topicsView },
  groups: { title: "Consumer groups", build: groupsView },
  group: { title: "Consumer group", build: groupView },
  schemas: { title: "Schemas", build: schemasView },
  schema: { title: "Schema", build: schemaView },
  partitions: { title: "Partitions", build: partitionsView },
  settings: { title: "Settings", build: settingsView },
  records: { title: "Records" },
  search: { title: "Search" },
}));
const CLUSTER_VIEWS = ["topics", "groups", "schemas", "search"];
const TOPIC_VIEWS = ["records", "partitions", "groups", "settings", "schemas"];

const currentTopic = () => address().get("browse");
const findTopic = (name) => state.topics.find((topic) => topic.name === name);

function currentView() {
  const wanted = address();
  if (VIEWS.has(wanted.get("view"))) return wanted.get("view");
  if (wanted.has("q") || wanted.has("topic")) return "search";
  return currentTopic() ? "records" : "topics";
}

function showNavigation() {
  const browse = currentTopic();
  const viewLink = (target) => {
    const isCurrent = target.view === currentView() && (target.browse ?? null) === browse;
    return make("a", { href: addressOf(target), "aria-current": isCurrent && "page" }, VIEWS.get(target.view).title);
  };
  fill($("title"), visible(browse ?? VIEWS.get(currentView()).title));
  fill($("sections"), ...CLUSTER_VIEWS.map((view) => viewLink({ view })));
  fill($("tabs"), ...(browse ? TOPIC_VIEWS.map((view) => viewLink({ browse, view })) : []));
  const sought = $("topic-filter").value.toLowerCase();
  const listed = state.topics.filter((topic) => !topic.internal && topic.name.toLowerCase().includes(sought));
  fill($("topics"), ...listed.map(({ name }) =>
    make("a", { href: addressOf({ browse: name }), "aria-current": name === browse && "page" }, name)));
  const isTopicOfUser = findTopic(browse)?.internal === false;
  $("open-produce").hidden = !isTopicOfUser;
  offerChores(currentView(), isTopicOfUser);
  offerPartitions($("partition"), "All partitions");
  offerPartitions($("new-partition"), "By key");
  offerSearchTopics();
}

function offerPartitions(select, anyLabel) {
  const partitions = findTopic(currentTopic())?.partitions ?? [];
  fill(select, make("option", { value: "" }, anyLabel),
    ...partitions.map(({ partition }) => make("option", { value: partition }, `Partition ${partition}`)));
}

async function refreshTable() {
  const { build } = VIEWS.get(currentView());
  if (!build) return;
  const requested = location.hash;
  const elements = await Promise.resolve(Object.fromEntries(address())).then(build)
    .catch((error) => [problem(`Cannot read: ${error.message}. Retrying.`)]);
  if (location.hash === requested) fill($("table-view"), ...elements);
}

function followAddress() {
  const view = currentView();
  RecordList.current = null;
  $("produce").close();
  $("chore").close();
  for (const id of ["table-view", "records", "produced"]) $(id).replaceChildren();
  $("table-view").hidden = !VIEWS.get(view).build;
  $("records-view").hidden = view !== "records";
  $("search-view").hidden = view !== "search";
  showNavigation();
  if (view === "records") showRecords();
  else if (view === "search") {
    recall();
    search();
  } else refreshTable();
}

const nextRefresh = () => new Promise((resolve) => setTimeout(resolve, document.hidden ? 5 * REFRESH_MS : REFRESH_MS));

async function repeat(refresh) {
  for (;;) await nextRefresh().then(refresh);
}

function focusFilter(event) {
  if (event.key !== "/" || event.target.matches("input, select, textarea")) return;
  event.preventDefault();
  $({ records: "filter", search: "query" }[currentView()] ?? "topic-filter").focus();
}

async function startPage() {
  await refreshCluster();
  while (!state.topics) await nextRefresh().then(refreshCluster);
  window.addEventListener("hashchange", followAddress);
  document.addEventListener("keydown", focusFilter);
  $("topic-filter").addEventListener("input", showNavigation);
  followAddress();
  repeat(refreshCluster);
  repeat(refreshTable);
}

startPage();
