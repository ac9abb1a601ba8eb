/** Asks each member of a cluster for its leader, to detect elections and recovery. */
import { setTimeout as pause } from 'node:timers/promises';

const RESPONSE_MS_MAX = 500;
const POLL_MS = 25;

interface View {
  readonly self: string;
  readonly leader: string | undefined;
  readonly term: number;
}

export class Members {
  readonly #urls: readonly string[];

  constructor(urls: readonly string[]) {
    this.#urls = urls;
  }

  /**
   * Waits until a majority follows one leader in a term after `afterTerm`, and returns that leader.
   */
  async leader(
    afterTerm = 0,
    withinMs = 20_000,
  ): Promise<{ readonly member: number; readonly term: number }> {
    const until = performance.now() + withinMs;
    while (performance.now() < until) {
      const views = await this.#ask();
      for (const [member, view] of views.entries()) {
        const followers = views.filter(
          (other) => view && other?.leader === view.self && other.term === view.term,
        );
        if (view && view.term > afterTerm && followers.length > this.#urls.length / 2) {
          return { member, term: view.term };
        }
      }
      await pause(POLL_MS);
    }
    throw new Error(`no leader within ${withinMs / 1_000} s`);
  }

  /** Resolves when every member follows one leader. */
  async ready(withinMs = 30_000): Promise<void> {
    const until = performance.now() + withinMs;
    while (performance.now() < until) {
      const leaders = new Set((await this.#ask()).map((view) => view?.leader));
      if (leaders.size === 1 && !leaders.has(undefined)) return;
      await pause(POLL_MS);
    }
    throw new Error(`the members did not agree on a leader within ${withinMs / 1_000} s`);
  }

  #ask(): Promise<(View | undefined)[]> {
    return Promise.all(this.#urls.map((url) => readView(url).catch(() => undefined)));
  }
}

/** Uses etcd's HTTP API, so that the client under test isn't also the observer. */
async function readView(url: string): Promise<View> {
  const signal = AbortSignal.timeout(RESPONSE_MS_MAX);
  const response = await fetch(`${url}/v3/maintenance/status`, {
    method: 'POST',
    body: '{}',
    signal,
  });
  const { header, leader, raftTerm } = (await response.json()) as {
    header: { member_id: string };
    leader?: string;
    raftTerm: string;
  };
  return { self: header.member_id, leader, term: Number(raftTerm) };
}
