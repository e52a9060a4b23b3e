/** Returns a ready cluster. With `like: "kafka"`, failovers take as long as in Apache Kafka. */
export function start(options?: { nodes?: number; like?: "kafka" }): Promise<Cluster>;

/** Runs until `close`, or the end of this process. */
export interface Cluster {
  readonly name: string;
  /** Addresses, separated by commas. */
  readonly bootstrapServers: string;
  /** Sends SIGKILL to nodes, such as "2" or "leader:orders/0". */
  kill(selector: string): Promise<void>;
  /** Removes network faults, resumes paused nodes and starts those that are down. */
  heal(): Promise<void>;
  /** Checks the traffic so far, and rules such as "orders -> invoices". Returns a failed verdict, too. */
  verdict(options?: { expect?: string[]; strict?: boolean; allowUnacked?: boolean; settle?: string }): Promise<Verdict>;
  /** Runs any command on this cluster and returns the `data` of its JSON output. */
  command(...words: (string | number)[]): Promise<any>;
  /** Stops the cluster and removes its data. */
  close(): Promise<void>;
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
    severity: "error" | "warning" | "unknown";
    kind: string;
    subject: string;
    message: string;
    details: string[];
  }[];
  faults: { fault: string; began_ms: number; ended_ms: number | null; election_ms: number | null }[];
  not_visible: string[];
}

export class ChronikError extends Error {
  /** An error code of the command line, such as "NO_TOPIC". */
  code: string;
  hints: string[];
}
