/**
 * Gives each of a server's client groups a separate watch stream. etcd sends an event once per
 * watch, in order within a stream. On a shared stream, one client with thousands of watches would
 * delay everyone else's lock handoffs.
 */
import type { WatchRequest } from '../../model/watch/watch.ts';
import type { EtcdWatch } from './watch.ts';
import { Watches, type WatchesOptions } from './watches.ts';

/** Further groups share one stream, because a server may allow only a limited number on a connection. */
const GROUPS_MAX = 128;
const OWN = Symbol('the watches of this process');
const OTHERS = Symbol('further groups');

export class WatchGroups {
  readonly #options: WatchesOptions;
  readonly #groups = new Map<string | symbol, Watches>();

  constructor(options: WatchesOptions) {
    this.#options = options;
    options.channel.onReplaced((connection) => {
      for (const watches of this.all) watches.connectionReplaced(connection);
    });
  }

  get all(): Watches[] {
    return [...this.#groups.values()];
  }

  open(request: WatchRequest, group: string | undefined): EtcdWatch {
    const key = group === undefined ? OWN : this.#hasRoomFor(group) ? group : OTHERS;
    const watches = this.#groups.get(key) ?? new Watches(this.#options);
    this.#groups.set(key, watches);
    return watches.open(request);
  }

  #hasRoomFor(group: string): boolean {
    if (this.#groups.has(group)) return true;
    for (const [key, watches] of this.#groups) {
      if (!watches.isEmpty) continue;
      watches.close();
      this.#groups.delete(key);
    }
    return this.#groups.size < GROUPS_MAX;
  }
}
