/** What the backend needs of a driver, whichever it is and however the primary is found. */

/** One socket to one server. It never reconnects or repeats a command, and does not keep the process running. */
export interface Link {
  /** Returns what a caller must await before it sends, if anything. That wait is no silence of the server. */
  whenReady?(): Promise<void> | undefined;
  /** Commands are pipelined. An error of the server has its reply as the message, such as `NOSCRIPT …`. */
  send(words: readonly string[]): Promise<unknown>;
  /** The link then serves nothing else. */
  subscribe(channel: string, onMessage: (text: string) => void): Promise<void>;
  /** Closes it at once. Idempotent. */
  close(): void;
}

export interface LinkRequest {
  /** In a cluster, it chooses the node. */
  readonly key: string;
  /** Aborts the attempt. */
  readonly signal: AbortSignal;
  /** The link has broken, or leads to a server that is no longer the primary. */
  onEnd(error: unknown): void;
}

export interface Connector {
  /** Makes one attempt to connect to the present primary. */
  (request: LinkRequest): Promise<Link>;
  /** How long after a failover its links may still send to the previous primary. */
  readonly lagMs?: number;
}
