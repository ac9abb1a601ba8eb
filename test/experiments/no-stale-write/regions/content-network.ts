/** Sets up a three-region CDN, and injects the faults for `prove regions`. */
import { setTimeout as pause } from 'node:timers/promises';
import { type Etcd, startEtcdCluster } from '#support/servers/etcd.ts';
import { Members } from '../../../../packages/etcd/test/experiments/one-holder/etcd/members.ts';
import type { Context } from '../../../../scripts/experiment.ts';
import { type Replica, startReplicas } from './origin.ts';
import { BOTH, PAGE, UNCHECKED } from './pages.ts';
import { Readers, versionAt } from './readers.ts';
import { Region } from './region.ts';

export const CACHE_NEEDS = { etcd: 'etcd-server', nginx: 'nginx', varnishd: 'varnish' } as const;

const NAMES = ['east', 'west', 'south'];
/** How long a purge waits for a region that's cut off. */
const CUT_OFF_MS = 2_000;
const FAILOVER_MS_MAX = 30_000;

export interface Usage {
  /** The number of messages between the global backend and its clients. */
  readonly backendMessages: number;
  /**
   * The number of messages that purge leaders exchanged with the caches, the origin, and each
   * other.
   */
  readonly messages: number;
  /** The CPU time used by the purge leaders that only received purges. */
  readonly processorMs: number;
}

export class ContentNetwork {
  readonly regions: readonly Region[];
  /** How many times a cache confirmed a purge but then served older content. */
  falseConfirmations = 0;
  /**
   * How many purges misreported which caches hadn't confirmed, by either leaving out an unreachable
   * cache or listing a healthy one.
   */
  wrongNames = 0;
  /** How many purges were never retried after their sender was killed. */
  lostPurges = 0;
  readonly numberingMs: number[] = [];
  readonly takeoversMs: number[] = [];
  readonly #context: Context;
  /** The global etcd cluster's members. When a member restarts, its entry is replaced. */
  readonly #members: Etcd[];
  readonly #replicas: readonly Replica[];
  #readers: Readers | undefined;

  private constructor(
    context: Context,
    members: Etcd[],
    replicas: readonly Replica[],
    regions: readonly Region[],
  ) {
    this.#context = context;
    this.#members = members;
    this.#replicas = replicas;
    this.regions = regions;
  }

  static async start(context: Context): Promise<ContentNetwork> {
    const members = [...(await startEtcdCluster()).members];
    context.cleanup(() => Promise.all(members.map((member) => member.stop())));
    const replicas = await startReplicas(context, NAMES.length);
    const ports = members.map(({ port }) => port);
    const regions = await Promise.all(
      NAMES.map((name, i) =>
        Region.start(context, name, { members: ports, origin: replicas[i]!.url }),
      ),
    );
    const network = new ContentNetwork(context, members, replicas, regions);
    const addresses = regions.map(({ address }) => address);
    await Promise.all(regions.map((region) => region.join(addresses)));
    return network;
  }

  get caches(): readonly string[] {
    return this.regions.flatMap(({ address }) => address.caches);
  }

  /** How many times a cache reverted to older content, with and without the version check. */
  get returns(): { readonly checked: number; readonly unchecked: number } {
    const returns = (page: string): number => this.#readers?.returns(page) ?? 0;
    return { checked: returns(PAGE), unchecked: returns(UNCHECKED + PAGE) };
  }

  /** Changes and purges the page from the first region, without any faults. */
  async publish(): Promise<void> {
    const [region] = this.regions;
    const { grant } = await region!.change(PAGE);
    await region!.purge([PAGE], grant, FAILOVER_MS_MAX);
  }

  /** Returns the messages and CPU time that the CDN has used so far. */
  async usage(): Promise<Usage> {
    const reports = await Promise.all(this.regions.map((region) => region.report()));
    const counts = await Promise.all(this.#members.map(({ url }) => countMessages(url)));
    const sum = (values: readonly number[]): number => values.reduce((a, b) => a + b, 0);
    return {
      backendMessages: sum(counts),
      // Count each request twice, to include its response.
      messages: 2 * sum(reports.map(({ requests }) => requests)),
      processorMs: sum(reports.slice(1).map(({ processorMs }) => processorMs)),
    };
  }

  /** Starts the background readers that watch for caches reverting to older content. */
  read(): void {
    this.#readers = Readers.start(this.#context, this.caches, BOTH);
  }

  async round(number: number): Promise<void> {
    const at = (i: number): number => (number + i) % this.regions.length;
    const [one, other, remote] = [0, 1, 2].map((i) => this.regions[at(i)]!) as [
      Region,
      Region,
      Region,
    ];
    const grants = await this.#changeWithout(remote, one, other);
    await this.#purgeLate(remote, this.#replicas[at(2)]!, one, grants);
    await this.#failOver(remote, one);
    await this.#killSender(remote, other);
  }

  /**
   * Two regions change the page concurrently while the third is cut off. Returns their grants,
   * oldest first.
   */
  async #changeWithout(remote: Region, ...editors: Region[]): Promise<readonly string[]> {
    remote.cutOff();
    const changes = editors.map(async (editor) => {
      const change = await editor.change(PAGE);
      const unconfirmed = await editor.purge(BOTH, change.grant, CUT_OFF_MS);
      await this.#compare(change.token, unconfirmed);
      if (!remote.address.caches.every((cache) => unconfirmed.includes(cache))) this.wrongNames++;
      const names = this.#describe(unconfirmed);
      this.#context.log(
        `  ${editor.address.name} purges change ${change.token}; not confirmed by ${names}`,
      );
      return change;
    });
    const done = await Promise.all(changes);
    remote.reconnect();
    return done.sort((a, b) => a.token - b.token).map(({ grant }) => grant);
  }

  /**
   * Delivers two purges to a region out of order. After the newer purge, the region's origin falls
   * behind, and then the older purge arrives.
   */
  async #purgeLate(
    remote: Region,
    replica: Replica,
    sender: Region,
    [older, newer]: readonly string[],
  ): Promise<void> {
    const { name, caches } = remote.address;
    const left = await sender.purge(BOTH, newer!, FAILOVER_MS_MAX);
    if (left.length > 0) this.wrongNames++;
    // Read the page, so that the caches and the readers see the newer content.
    const read = (page: string) => Promise.all(caches.map((cache) => versionAt(cache, page)));
    await Promise.all(BOTH.map(read));
    replica.behind = 1;
    await sender.purge(BOTH, older!, CUT_OFF_MS);
    const [checked, unchecked] = [await read(PAGE), await read(UNCHECKED + PAGE)];
    this.#context.log(
      `  ${name} is back, and gets the older purge last: it shows ${checked.join(', ')}; without the check ${unchecked.join(', ')}`,
    );
    replica.behind = 0;
  }

  /** Kills the global backend's leader and one region's purge leader, and then changes the page. */
  async #failOver(region: Region, editor: Region): Promise<void> {
    const members = new Members(this.#members.map(({ url }) => url));
    const { member } = await members.leader();
    await this.#members[member]!.kill();
    const killedAtMs = performance.now();
    const replaced = region.replaceLeader();
    const { token, grant } = await editor.change(PAGE);
    const numberedMs = Math.round(performance.now() - killedAtMs);
    const unconfirmed = await editor.purge(BOTH, grant, FAILOVER_MS_MAX);
    await this.#compare(token, unconfirmed);
    if (unconfirmed.length > 0) this.wrongNames++;
    const takeoverMs = await replaced;
    this.numberingMs.push(numberedMs);
    this.takeoversMs.push(takeoverMs);
    this.#context.log(
      `  both leaders are killed: the next number after ${numberedMs} ms, the next purge leader after ${takeoverMs} ms`,
    );
    this.#members[member] = await this.#members[member]!.restart();
  }

  /**
   * Kills a purge leader while it's waiting for a region that's cut off. The next leader has to
   * retry the purge.
   */
  async #killSender(remote: Region, sender: Region): Promise<void> {
    const { name, caches } = remote.address;
    remote.cutOff();
    const { token, grant } = await sender.change(PAGE);
    void sender.purge(BOTH, grant, FAILOVER_MS_MAX).catch(() => {});
    await this.#waitFor(sender.address.caches, token);
    await sender.replaceLeader();
    remote.loseRequests();
    remote.reconnect();
    const isRepeated = await this.#waitFor(caches, token);
    if (!isRepeated) this.lostPurges++;
    this.#context.log(
      `  ${sender.address.name} is killed while it purges change ${token}: ${name} ${isRepeated ? 'gets the purge' : 'keeps the old content'}`,
    );
  }

  /** Waits until every cache has at least this version. Returns false if that takes too long. */
  async #waitFor(caches: readonly string[], token: number): Promise<boolean> {
    const untilMs = performance.now() + FAILOVER_MS_MAX;
    while (performance.now() < untilMs) {
      const versions = await Promise.all(caches.map((cache) => versionAt(cache, PAGE)));
      if (versions.every((version) => version !== undefined && version >= token)) return true;
      await pause(50);
    }
    return false;
  }

  /** Names each cache by its region and software, such as "east nginx". */
  #describe(urls: readonly string[]): string {
    const names = this.regions.flatMap(({ address: { name, caches } }) =>
      caches.flatMap((url, i) =>
        urls.includes(url) ? `${name} ${i === 0 ? 'nginx' : 'Varnish'}` : [],
      ),
    );
    return names.join(', ') || 'no cache';
  }

  /** Counts any cache that confirmed a purge but still serves an older version. */
  async #compare(token: number, unconfirmed: readonly string[]): Promise<void> {
    for (const cache of this.caches.filter((one) => !unconfirmed.includes(one))) {
      const version = await versionAt(cache, PAGE);
      if (version !== undefined && version < token) this.falseConfirmations++;
    }
  }
}

/** Counts the messages that an etcd member has exchanged with clients. */
async function countMessages(url: string): Promise<number> {
  const metrics = await (await fetch(`${url}/metrics`)).text();
  const counts = metrics.matchAll(/^grpc_server_msg_(?:received|sent)_total\{.*\} (\S+)$/gm);
  return [...counts].reduce((total, [, count]) => total + Number(count), 0);
}
