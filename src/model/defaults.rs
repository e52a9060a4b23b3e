//! Defaults and limits that users see or that several modules share, each with its reason.

use std::time::Duration;

/// The smallest cluster that survives the loss of a node.
pub const NODES: u16 = 3;
/// More nodes do not run well on a laptop.
pub const MAX_NODES: u16 = 100;
/// The bootstrap port of a cluster. Kafka clients use this port by default.
pub const PORT_BASE: u16 = 9092;
/// Distance between the ports of two consecutive nodes. The Kafka ports then show the node's id: 9192, 9292, 9392.
pub const PORT_STRIDE: u16 = 100;
/// If a port of a new cluster is taken, all its ports move up by this much.
pub const PORT_MOVE: u16 = 10;
/// All ports of a cluster are below this, because Linux assigns ephemeral ports from 32768 on.
pub const PORT_CEILING: u16 = 32_000;
/// The first port for a node in a compose network. No image of a broker uses it, and it is below the ephemeral ports.
pub const FIRST_FORWARDED_PORT: u16 = 31_001;
/// The image of the forwarder in a compose network. It has socat and a shell, and Debian 12 has the same socat.
pub const FORWARDER_IMAGE: &str = "alpine/socat:1.7.4.4";
/// The command in a forwarder that succeeds if it reaches the cluster.
pub const FORWARDER_CHECK: [&str; 3] = ["sh", "/chronik/forward.sh", "check"];
/// The label by which `crash-test` recognizes a forwarder among the services of a compose file.
pub const FORWARDER_LABEL: &str = "dev.chronik.forwarder";
/// Unless the user has chosen its port, a listener on all addresses is this far above the Kafka port of its node: 19092
/// is a common port of the external listener in compose files.
pub const WILDCARD_PORT_OFFSET: u16 = 10_000;
/// A project may choose Kafka ports up to this one, so that the listener on all addresses has a port too.
pub const MAX_KAFKA_PORT: u16 = u16::MAX - WILDCARD_PORT_OFFSET;
/// With more nodes than this, `up` starts none of the N(N-1) relays that inject network faults, and
/// prints a notice.
pub const MAX_RELAYED_NODES: usize = 16;

/// The most threads that a node's runtime gets by default. More would only wake each other more often.
pub(crate) const MAX_NODE_THREADS: usize = 4;

/// As in Kafka, so that the records of an auto-created topic keep their order.
pub const NUM_PARTITIONS: u32 = 1;
/// Three replicas survive the loss of one node. Smaller clusters use one replica for each node.
pub const REPLICATION_FACTOR: usize = 3;
/// With three replicas, an acked record is on at least two.
pub(crate) const MIN_INSYNC_REPLICAS: usize = 2;
/// Kafka's default is 50; a development cluster starts faster with 3.
pub(crate) const OFFSETS_PARTITIONS: u32 = 3;
/// Seven days, as in Kafka.
pub(crate) const OFFSETS_RETENTION_MINUTES: u64 = 7 * 24 * 60;
/// Ten minutes, as in Kafka.
pub(crate) const OFFSETS_CHECK_MS: u64 = 600_000;
/// Seven days, as in Kafka.
pub(crate) const RETENTION_HOURS: i64 = 7 * 24;
/// Seven days, as in Kafka.
pub(crate) const ROLL_HOURS: i64 = 7 * 24;
/// As in Kafka: shorter sessions expire at every pause of a client.
pub(crate) const MIN_SESSION_TIMEOUT: Duration = Duration::from_secs(6);
/// As in Kafka.
pub(crate) const MAX_SESSION_TIMEOUT: Duration = Duration::from_mins(30);
/// Bounds the memory of a consumer group. Members that have an id but have not joined yet count too.
pub const MAX_GROUP_MEMBERS: usize = 1_000;
/// As in Kafka. Consumers with `read_committed` wait this long for a producer that has crashed.
pub const MAX_TRANSACTION_TIMEOUT: Duration = Duration::from_mins(15);
/// Five minutes, as in Kafka, so that records with old timestamps outlast a test.
pub(crate) const RETENTION_CHECK_MS: u64 = 300_000;
/// Small enough for precise retention by size on a laptop, large enough to need few files.
pub const SEGMENT_BYTES: u64 = 64 << 20;
/// Size of a write-ahead log file. The storage fills new files with zeros, which doubles the bytes
/// written to the disk until a checkpoint lets it recycle the first file of this size. With 64 MiB,
/// this took four times as long, and syncs waited for up to 0.7 s.
pub const WAL_BYTES: u64 = 16 << 20;
/// The first write-ahead log file is smaller, because zero-filling a large one would delay the
/// start of a cluster.
pub const FIRST_WAL_BYTES: u64 = 4 << 20;
/// Below this many free bytes a leader rejects new records. Followers accept them from leaders.
pub const LOW_DISK_SPACE: u64 = 64 << 20;
/// Kafka's `message.max.bytes`: 1 MiB plus the batch's overhead.
pub(crate) const MESSAGE_MAX_BYTES: usize = 1_048_588;
/// The limit of `message.max.bytes`, because a message between two nodes may have 64 MiB.
pub const MAX_BATCH_BYTES: usize = 60 << 20;
/// Kafka's `producer.id.expiration.ms`. Without it, the state of each producer that ever wrote to a
/// partition would stay in the memory and the snapshots of all its replicas.
pub const PRODUCER_ID_EXPIRATION: Duration = Duration::from_hours(24);
/// Kafka's `transactional.id.expiration.ms`.
pub const TRANSACTIONAL_ID_EXPIRATION: Duration = Duration::from_hours(7 * 24);
/// The coordinator aborts a transaction this long after its timeout. Kafka looks for such transactions every 10 s, so a
/// producer usually notices the timeout first, and aborts by itself. librdkafka needs up to a second for that. Without the
/// delay, the coordinator would always fence the producer first, and the service's code for an abort would never run.
pub const TRANSACTION_ABORT_DELAY: Duration = Duration::from_secs(2);
/// Maximum size of a frame on the Kafka port.
pub const MAX_FRAME_BYTES: usize = 100 << 20;
/// A larger first frame of a connection must begin like a Kafka request, so that a program that does
/// not speak the protocol cannot make a node reserve much memory.
pub const FIRST_FRAME_BYTES: usize = 64 << 10;
/// Maximum number of Kafka connections per node.
pub const MAX_CONNECTIONS: usize = 1024;
/// Maximum number of partitions in a cluster, unless `max.partitions` is set. A partition costs memory, but no open file.
pub const MAX_PARTITIONS: usize = 10_000;
/// The timeouts for new partitions grow by this time for each one. A partition takes about 2 ms on two idle cores.
pub const TIME_PER_PARTITION: Duration = Duration::from_millis(10);
/// The segment files that a node keeps open, however many partitions it has.
pub const MAX_OPEN_SEGMENT_FILES: usize = 384;
/// The other files of a node that are not connections of Kafka clients: its write-ahead log, peers and HTTP clients.
pub const OTHER_OPEN_FILES: usize = 128;
/// A node accepts this many clients under any limit of open files. With few partitions, its storage needs few files.
pub const MIN_CONNECTIONS: usize = 64;
/// The metadata lists this many ids of deleted topics. A node that has missed more deletions removes the logs of all
/// topics that it does not know, after a majority has confirmed its metadata.
pub const MAX_DELETED_TOPIC_IDS: usize = 1000;
/// A segment of the metadata log is this many times smaller than `log.segment.bytes`. Each ends with a snapshot, and a start
/// replays the entries after the last snapshot. So a scenario with small segments gets a snapshot every few entries.
pub const METADATA_SEGMENT_DIVISOR: u64 = 1024;
/// The bounds of that size. The upper one is about 400 entries.
pub const METADATA_SEGMENT_BYTES: std::ops::RangeInclusive<u64> = 1 << 10..=64 << 10;
/// How long a group request waits for a coordinator that leads, but accepts no writes. After a stall of the machine, the
/// coordinator needs one round trip to its peers. A longer wait would delay the clients of an isolated coordinator.
pub const GROUP_RESUME_WAIT: Duration = Duration::from_secs(1);
/// `status` and `doctor` show a limit for this long after it has refused something.
pub const LIMIT_SHOWN_FOR: Duration = Duration::from_mins(10);
/// The most refused requests that a status or a verdict lists. A client may ask for thousands of denied topics.
pub const MAX_SHOWN_REFUSALS: usize = 100;
/// In a stored cluster, a node's log of this size becomes `node.log.1`. That is about 15,000 lines.
pub const MAX_LOG_BYTES: u64 = 2 << 20;
/// The broker closes a connection if its first frame is not complete this long after its first byte.
pub const FIRST_FRAME_DEADLINE: Duration = Duration::from_secs(10);
/// An idle connection is closed after this time, as in Kafka.
pub const CONNECTION_IDLE: Duration = Duration::from_mins(10);

/// Interval of pings on every connection between nodes.
pub const PING_EVERY: Duration = Duration::from_millis(50);
/// A peer counts as down after this time without a ping, or later on a busy machine. This is twenty
/// times the p99.9 latency of a ping on a loaded machine.
pub const DEAD_AFTER: Duration = Duration::from_millis(250);
/// A node becomes idle after this time without an append, a request between nodes or a failure in its cluster.
pub const IDLE_AFTER: Duration = Duration::from_secs(10);
/// Interval of an idle node's pings. Their timeout is that of the busiest machine: three times [`DEAD_AFTER`].
pub const IDLE_PING_EVERY: Duration = Duration::from_millis(500);
/// An idle node looks at its partitions once in this many ticks. Kafka's log cleaner pauses for 15 s.
pub const IDLE_PARTITION_TICKS: u64 = 5;
/// A Metadata request waits this long for a response from the leaders that it would name. A killed process
/// resets its connections within a few milliseconds.
pub const LEADER_PROBE_TIMEOUT: Duration = Duration::from_millis(20);
/// A Metadata request then waits this long for a running election. That is enough for a second candidate.
pub const FAILOVER_WAIT_TIMEOUT: Duration = Duration::from_millis(200);
/// Metadata responses list a failed broker for this long, as with Kafka's `broker.session.timeout.ms`. If a group
/// coordinator vanishes from them before librdkafka has found the next one, its transactions hang (librdkafka #5511).
pub const FAILED_BROKER_LISTED_FOR: Duration = Duration::from_secs(9);
/// Interval of a node's periodic work, such as announcing its leaderships again. A follower leaves
/// the ISR if it still lacks a committed entry after one to two intervals.
pub const TICK_EVERY: Duration = Duration::from_secs(1);
/// A node is fenced this long after the last tick at which it has reached the controller. An election, a transfer and
/// most stalls of a machine end earlier.
pub const FENCE_AFTER: Duration = Duration::from_secs(4);
/// A node is fenced within this time after it has lost the controller. It needs up to a tick to notice the loss.
pub const FENCING_TIMEOUT: Duration = FENCE_AFTER.saturating_add(TICK_EVERY);
/// After the failure of a leader, each further candidate campaigns this much later than the one
/// before.
pub const NEXT_CANDIDATE: Duration = Duration::from_millis(100);
/// If a leadership transfer takes longer than this, the next candidate is tried.
pub const NEXT_HANDOVER: Duration = Duration::from_millis(150);
/// Time limit for the leadership transfers of a node that shuts down or whose disk is nearly full.
pub const HANDOVER_BUDGET: Duration = Duration::from_secs(2);
/// Auto-creation of a topic waits this long for leaders, then returns error 5
/// (LEADER_NOT_AVAILABLE).
pub const AUTO_CREATE_WAIT: Duration = Duration::from_secs(1);

/// The longest outage that scenarios accept after a leader was killed. The other nodes notice at
/// once, because its sockets close. But the first candidate may lose, and the next one campaigns
/// [`NEXT_CANDIDATE`] later. A client whose request was in flight waits for its timeout of 300 ms.
pub const FAILOVER_OUTAGE: Duration = Duration::from_millis(600);
/// The longest outage that scenarios accept after a leader was asked to stop. The leader serves
/// requests until another one is elected, so normally there is no outage. But a follower may fail
/// to take over, and the next one is asked [`NEXT_HANDOVER`] later. A client whose request gets no
/// response waits for its timeout of 300 ms.
pub const HANDOVER_OUTAGE: Duration = Duration::from_millis(500);
/// The longest outage that scenarios accept after a follower was killed. No leader changes, so it is
/// no longer than the detection of a failure.
pub const FOLLOWER_OUTAGE: Duration = Duration::from_millis(250);
/// The longest outage that scenarios accept after a leader was isolated: [`DEAD_AFTER`], an election,
/// and the rest of a client's timeout of 300 ms.
pub const ISOLATION_OUTAGE: Duration = Duration::from_millis(600);
/// The longest outage that scenarios accept after a leader was paused. It rejects nothing, so a client
/// may wait for two timeouts of 300 ms.
pub const PAUSE_OUTAGE: Duration = Duration::from_secs(1);
/// The longest outage that scenarios accept for consumers and groups, and for producers where none of
/// the limits above applies. A group has to find its coordinator and to rebalance.
pub const CLIENT_OUTAGE: Duration = Duration::from_secs(2);
/// A gap passes if late timers and syncs account for its excess, and that is at most the limit again, or this much.
/// More would hide a real outage.
pub const TOLERATED_DELAY: Duration = Duration::from_millis(500);
/// A record passes through at least this many processes in turn. On a busy machine, each of them
/// can be delayed as long as a timer.
pub const DELAYED_PROCESSES: u32 = 5;
/// Number of synced writes that a record may wait for: one that is under way, and then its own.
pub const DELAYED_SYNCS: u32 = 2;
/// A delay of the machine also counts for a wait that begins this much later, because the nodes and
/// the clients first work off what has queued up.
pub const DELAY_COUNTS_FOR: Duration = Duration::from_secs(1);

/// How long to wait for the ports and data directories of nodes whose supervisor was killed. These
/// nodes exit within a second, but on a busy machine their files stay open longer, because the
/// kernel frees a process's memory first.
pub const ORPHAN_EXIT_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause between attempts to get the ports or data directory of a node that lost its supervisor.
pub const ORPHAN_RETRY_PAUSE: Duration = Duration::from_millis(5);

/// A cluster of our own nodes must make progress within this time whenever a quorum can communicate.
pub const PROGRESS_TIMEOUT: Duration = Duration::from_secs(10);
/// Each time limit that an engine file does not set: the default request timeout of Kafka's clients.
pub(crate) const ENGINE_LIMIT: Duration = Duration::from_secs(30);
/// Default of `[limits] request`. On two busy cores, Apache Kafka answered one in fourteen requests within
/// the 300 ms that suit our own nodes.
pub(crate) const ENGINE_REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// A scenario adapts its timeouts and limits to the round trip time of an existing cluster, within this
/// range. Below it the plain limits are enough. Above it the cluster counts as too slow.
pub const ADAPTED_ROUND_TRIPS: std::ops::RangeInclusive<Duration> =
    Duration::from_millis(20)..=Duration::from_secs(1);
/// Time limit of a command of `--fault-commands`. Kubernetes gives a pod 30 s to stop.
pub const FAULT_COMMAND_TIMEOUT: Duration = Duration::from_mins(1);
/// Acked records in each phase of a scenario: twice what a verdict needs.
pub const SCENARIO_MESSAGES: u64 = 1_000;
/// Bytes of each value in a scenario, about the size of a small JSON event.
pub const SCENARIO_SIZE: u32 = 512;
/// The setting of `--like kafka`: Apache Kafka's default `broker.session.timeout.ms`.
pub const LIKE_KAFKA: &str = "election.delay.ms=9000";
/// Time between two faults of `run --faults`. Clients wait up to a second before they reconnect.
pub const BETWEEN_FAULTS: Duration = Duration::from_secs(2);
/// Duration of `--faults long-outage`: longer than the default request timeout of Kafka's clients.
pub const LONG_OUTAGE: Duration = Duration::from_secs(35);
/// Default of `--settle`: time for a service to reconnect and to finish its last records.
pub const SETTLE: Duration = Duration::from_secs(10);
/// A group with lag that has not fetched for this long after a fault counts as stuck.
pub const STUCK_AFTER: Duration = Duration::from_secs(30);
/// Duration of `scenario chaos` without `--for`: about eight rounds of faults.
pub const CHAOS_LASTS: Duration = Duration::from_secs(30);

/// Interval at which a supervisor checks that its directory and its control socket still exist. A
/// command waits two seconds for the socket.
pub const CHECK_FILES_EVERY: Duration = Duration::from_millis(500);
/// Default of `up --timeout`.
pub const READY_TIMEOUT: Duration = Duration::from_mins(1);

/// How long a command retries its admin requests: longer than a failover of Apache Kafka.
pub const ADMIN_TIMEOUT: Duration = Duration::from_secs(15);
/// Time from a node's SIGTERM to its SIGKILL. A killed node may leave a torn log tail, which
/// recovery repairs. That is better than an `up` that hangs on Ctrl-C.
pub const STOP_GRACE: Duration = Duration::from_secs(5);
