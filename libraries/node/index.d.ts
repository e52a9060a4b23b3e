/** Returns a ready cluster, or attaches to that of an enclosing `chronik-dev run`. */
export function start(options?: Options): Promise<Cluster>;

/** Values that are not set come from chronik.toml. */
export interface Options {
  nodes?: number;
  /** With "kafka", failovers take as long as in Apache Kafka. */
  like?: "kafka";
  /** What the nodes run, such as "kafka". */
  engine?: string;
  /** Broker settings, with Kafka's names. */
  settings?: Config;
  topics?: (string | Topic)[];
  schemaRegistry?: boolean;
  sasl?: boolean;
  tls?: boolean;
  /** Lets the test's containers connect, at `containerBootstrapServers`. */
  containers?: boolean;
}

/** Values that are not set come from the cluster's settings. */
export interface Topic {
  name: string;
  partitions?: number;
  replicationFactor?: number;
  config?: Config;
}

export type Config = Record<string, string | number | boolean>;

/** Runs until `close`, or the end of this process. */
export interface Cluster {
  readonly name: string;
  /** The address for a Kafka client. It works while any node runs. */
  readonly bootstrapServers: string;
  /** The address for a client in a container. It needs the option `containers`. */
  readonly containerBootstrapServers: string | undefined;
  readonly schemaRegistryUrl: string | undefined;
  /** The addresses and security settings for a client, with the names of librdkafka. */
  readonly clientConfig: Record<string, string>;
  /** The variables of `chronik-dev env`. */
  readonly env: Readonly<Record<string, string>>;
  /** Whether the cluster belongs to an enclosing `run`, and is shared with other tests. */
  readonly attached: boolean;
  /** Sends SIGKILL to nodes, such as "2" or "leader:orders/0". */
  kill(selector: string): Promise<FaultId[]>;
  /** Stops nodes gracefully. */
  stop(selector: string): Promise<FaultId[]>;
  /** Sends SIGSTOP to nodes. */
  pause(selector: string): Promise<FaultId[]>;
  /** Cuts off each group of nodes, such as "leader:orders/0" or "1,2". The other nodes stay together. */
  partition(...groups: string[]): Promise<FaultId>;
  /** Drops all traffic in one direction. An end selects nodes, or is "client" or "client:NAME". */
  cut(sender: string, receiver: string): Promise<FaultId>;
  /** Delays the traffic between two ends, in each direction. */
  slow(one: string, other: string, delayMs: number): Promise<FaultId>;
  /** Resets existing and new connections between two ends. */
  resetConnections(one: string, other: string): Promise<FaultId>;
  /** Executes requests such as "produce", and loses their responses; one by default. */
  loseResponse(api: string, requests?: Requests): Promise<FaultId>;
  /** Delivers requests such as "end-txn" after their retries; one by default. */
  deliverLate(api: string, requests?: Requests): Promise<FaultId>;
  /** Makes each sync of running nodes take longer. */
  slowDisk(selector: string, delayMs: number): Promise<FaultId[]>;
  /** Answers requests with an error such as "NOT_ENOUGH_REPLICAS". */
  fail(api: string, error: string, requests?: Requests): Promise<FaultId>;
  /** Leaves running nodes no space for records. */
  fillDisk(selector: string): Promise<FaultId[]>;
  /** Deletes all data of nodes that are down. */
  loseDisk(selector: string): Promise<void>;
  /** Damages the write-ahead logs of nodes that are down. */
  damageDisk(selector: string): Promise<void>;
  /**
   * Ends one fault, or those in a list. Without an id, ends all, and starts the nodes that are down.
   * If attached, it leaves the faults of `run` and of other tests.
   */
  heal(fault?: FaultId | FaultId[]): Promise<void>;
  /** Ends all faults, deletes all topics and groups, and sets up the declared topics again. Fails if attached. */
  reset(): Promise<void>;
  /** Checks the traffic so far, and rules such as "orders -> invoices". Returns a failed verdict, too. */
  verdict(options?: { expect?: string[]; strict?: boolean; allowUnacked?: boolean; settle?: string }): Promise<Verdict>;
  /**
   * Returns a text for a failed test: the faults, the nodes' warnings, and the path of a new HTML report. If the
   * evidence cannot be collected, the text says why.
   *
   * `since` is the `Date.now()` at which the test began; by default, that of `start`. The report gets its own folder in
   * `directory`, or in the system's temporary directory. It has the rules of the test's last `verdict`.
   */
  evidence(options?: { since?: number; directory?: string }): Promise<string>;
  /** Runs any command on this cluster and returns the `data` of its JSON output. */
  command(...words: (string | number)[]): Promise<any>;
  /** Stops the cluster and removes its data. If attached, only ends the faults that this object has injected. */
  close(): Promise<void>;
}

export type FaultId = number;

/** Limits a fault to a topic, to a client id or group, or to a number of requests. */
export interface Requests {
  topic?: string;
  client?: string;
  count?: number;
}

export interface Verdict {
  verdict: "pass" | "fail" | "unknown";
  /** The verdict as the command line prints it. */
  text: string;
  clients: {
    client_id: string;
    software: string | null;
    groups: string[];
    produced: number;
    acked: number;
    consumed: number;
    consumed_again: number;
    outage_ms: number | null;
  }[];
  findings: {
    severity: "error" | "warning" | "unknown" | "note";
    kind: string;
    subject: string;
    message: string;
    details: string[];
  }[];
  faults: { id: FaultId; fault: string; began_ms: number; ended_ms: number | null; election_ms: number | null }[];
  not_visible: string[];
}

export class ChronikError extends Error {
  /** An error code of the command line, such as "NO_TOPIC". */
  code: string;
  hints: string[];
}
