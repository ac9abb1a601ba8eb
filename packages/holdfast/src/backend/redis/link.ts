/** The backend's view of a Redis connection, independent of the driver and the server topology. */

/** One socket to one server. It never reconnects, retries a command, or keeps the process alive. */
export interface Link {
  /**
   * If this returns a promise, await it before sending. That wait doesn't count toward the response
   * timeout.
   */
  whenReady?(): Promise<void> | undefined;
  /** Sends a pipelined command. A server error's message is the raw reply, such as `NOSCRIPT …`. */
  send(words: readonly string[]): Promise<unknown>;
  /** Subscribes to a channel. After that, the link can't be used for other requests. */
  subscribe(channel: string, onMessage: (text: string) => void): Promise<void>;
  /** Closes the link immediately. It's safe to call twice. */
  close(): void;
}

export interface LinkRequest {
  /** In a cluster, this key determines which node to connect to. */
  readonly key: string;
  readonly signal: AbortSignal;
  /** Called when the link breaks or its server is no longer the primary. */
  onEnd(error: unknown): void;
}

export interface Connector {
  /** Makes one attempt to connect to the current primary. */
  (request: LinkRequest): Promise<Link>;
  /** How long after a failover this connector's links may keep sending to the old primary. */
  readonly lagMs?: number;
}
