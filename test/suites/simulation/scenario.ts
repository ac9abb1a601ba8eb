/**
 * The workload of the simulation, and its invariants. Processes acquire a lock, campaign in an
 * election, observe it, and increment a counter, all under faults. Then the faults stop, and every
 * waiting call must complete.
 */

import type { Kv } from '../../../packages/etcd/src/kv/contract.ts';
import { prefixRange } from '../../../packages/etcd/src/kv/range.ts';
import { readKeys } from '../../../packages/etcd/test/kv/helpers.ts';
import { utf8 } from '../../../packages/holdfast/src/base/bytes.ts';
import { sleep } from '../../../packages/holdfast/src/base/clock.ts';
import type { Random } from '../../../packages/holdfast/src/base/random.ts';
import { seededRandom } from '../../../packages/holdfast/src/base/random.ts';
import type { Grant } from '../../../packages/holdfast/src/client/grant.ts';
import type { Leader } from '../../../packages/holdfast/src/client/primitives/election.ts';
import { HoldfastError } from '../../../packages/holdfast/src/model/errors.ts';
import { type Setup, type SimulatedProcess, SimulatedWorld } from './world.ts';

export interface ScenarioResult {
  readonly seed: number;
  readonly violations: readonly string[];
  readonly simulatedMs: number;
  readonly steps: number;
  readonly grants: number;
  readonly losses: number;
  /**
   * How often two processes were both between acquire and release. Each of these overlaps would
   * have been a violation if holders didn't check their deadlines.
   */
  readonly overlapsWithoutChecks: number;
  readonly kinds: Readonly<Record<string, number>>;
}

/** Observes the leader of the election. */
type Observe = (
  process: SimulatedProcess,
  signal: AbortSignal,
) => AsyncIterable<Leader | undefined>;

export interface ScenarioOptions extends Setup {
  readonly seed: number;
  readonly observe?: Observe | undefined;
  /** The duration of the faults, in TTLs. */
  readonly ttls?: number;
  readonly faultFactor?: number;
}

interface Tenure {
  readonly process: SimulatedProcess;
  readonly grant: Grant;
  readonly lock: string;
}

const TTLS_MS = [1_000, 10_000, 60_000, 300_000];
const RECOVERY_TTLS = 60;

export async function runScenario(options: ScenarioOptions): Promise<ScenarioResult> {
  const { seed, ttls = 40, faultFactor = 1 } = options;
  const chance = seededRandom(seed ^ 0x5eed);
  const ttlMs = chance.pick(TTLS_MS);
  const world = await SimulatedWorld.open({
    ...options,
    ttlMs,
    processes: chance.integer(2, 6),
    drift: 0.05,
    conditions: {
      delayMsMax: chance.pick([1, 20, ttlMs / 8]),
      lossRate: chance.pick([0, 0.02, 0.15]) * faultFactor,
      lateRate: chance.pick([0, 0.01, 0.05]) * faultFactor,
      breakRate: chance.pick([0, 0.05]) * faultFactor,
    },
  });
  const scenario = new Scenario(world, ttlMs, options.observe);
  const faultsEndMs = ttlMs * ttls;
  world.startFaults(faultsEndMs);
  scenario.start(faultsEndMs);
  await world.run(faultsEndMs);
  world.stopFaults();
  const recoveryEndMs = faultsEndMs + ttlMs * RECOVERY_TTLS + 120_000;
  await world.run(recoveryEndMs, () => scenario.idle);
  scenario.checkEnd();
  await scenario.checkCount();
  const simulatedMs = world.clock.now();
  scenario.stop();
  await world.dispose();
  return {
    seed,
    violations: world.violations,
    simulatedMs,
    steps: world.steps,
    grants: scenario.grants,
    losses: scenario.losses,
    overlapsWithoutChecks: scenario.overlapsWithoutChecks,
    kinds: scenario.kinds,
  };
}

class Scenario {
  readonly #world: SimulatedWorld;
  readonly #observeBy: Observe;
  /** When an operator revoked each session. Its holder notices within a TTL. */
  readonly #revokedAtMs = new Map<string, number>();
  readonly #ttlMs: number;
  readonly #tenures = new Set<Tenure>();
  readonly #newest = new Map<string, number>();
  readonly #observing = new AbortController();
  readonly kinds: Record<string, number> = {};
  #running = 0;
  #counted = 0;
  #possiblyCounted = 0;
  #lockRequestChecks = 0;
  grants = 0;
  losses = 0;
  overlapsWithoutChecks = 0;

  constructor(world: SimulatedWorld, ttlMs: number, observe?: Observe) {
    this.#observeBy =
      observe ?? (({ client }, signal) => client.election('election').observe({ signal }));
    this.#world = world;
    this.#ttlMs = ttlMs;
    world.check(() => this.#checkHolders());
  }

  get idle(): boolean {
    return this.#running === 0;
  }

  start(untilMs: number): void {
    for (const process of this.#world.processes) {
      for (const task of [0, 1]) {
        void this.#runTask(process, process.random.fork(), untilMs, task);
      }
    }
    void this.#observe(this.#world.processes[0]!);
    if (this.#world.random.chance(0.5)) void this.#evict(untilMs);
  }

  /** Acts as an operator who revokes a holder's or waiter's session at random times. */
  async #evict(untilMs: number): Promise<void> {
    const { backend, kv, clock, random } = this.#world;
    for (;;) {
      await sleep(clock, this.#ttlMs * (1 + random.next() * 4));
      if (clock.now() >= untilMs) return;
      if (kv) await this.#deleteWaiter(kv);
      const [queue] = (await backend.queues({ exactly: ['lock'] })).items;
      if (!queue || random.chance(0.4)) continue;
      const { session } = random.pick([...queue.holders, ...queue.waiters.slice(0, 1)]);
      this.#revokedAtMs.set(session, clock.now());
      await backend.end(session);
    }
  }

  /** Deletes a random waiter's key, as an operator could with `etcdctl del`. */
  async #deleteWaiter(kv: Kv): Promise<void> {
    const keys = await readKeys(kv, { ...prefixRange(utf8('lock/')), newestFirst: true });
    const [first, ...waiting] = keys.toReversed();
    if (!first || waiting.length === 0) return;
    await kv.txn({
      compare: [{ key: first.key, target: 'mod', result: '=', value: first.modRevision }],
      success: [{ type: 'delete', key: this.#world.random.pick(waiting).key }],
    });
  }

  /** An operator has revoked the lease, and the holder may not have noticed yet. */
  #isRecentlyRevoked(grant: Grant): boolean {
    const atMs = this.#revokedAtMs.get(grant.sessionId);
    return atMs !== undefined && this.#world.clock.now() - atMs < this.#ttlMs;
  }

  stop(): void {
    this.#observing.abort();
  }

  /** Checks that every waiting call has completed by the end of the fault-free period. */
  checkEnd(): void {
    if (this.#running > 0) {
      this.#world.violate(`${this.#running} tasks still wait long after the faults ended`);
    }
  }

  async checkCount(): Promise<void> {
    const [process] = this.#world.processes;
    let value: bigint | undefined;
    void process!.client
      .counter('count')
      .get()
      .then((read) => {
        value = read;
      });
    await this.#world.run(this.#world.clock.now() + 60_000, () => value !== undefined);
    const count = Number(value ?? -1n);
    if (count < this.#counted || count > this.#counted + this.#possiblyCounted) {
      this.#world.violate(
        `the counter is ${count} after ${this.#counted} additions and ${this.#possiblyCounted} without a response`,
      );
    }
  }

  /** At most one running process may pass its own `ensureHeld` for a lock or election. */
  #checkHolders(): boolean {
    let asked = false;
    const believers = new Map<string, Tenure>();
    const openTenures = new Map<string, number>();
    for (const tenure of this.#tenures) {
      const { lock, process, grant } = tenure;
      openTenures.set(lock, (openTenures.get(lock) ?? 0) + 1);
      // Skip paused processes, because they can't act on the lock. They're checked again after they
      // resume.
      if (process.clock.paused || !grant.held || this.#isRecentlyRevoked(tenure.grant)) continue;
      const other = believers.get(lock);
      if (other) {
        this.#world.violate(
          `two holders of "${lock}": ${other.process.name} with ${other.grant.token} and ${process.name} with ${grant.token}`,
        );
      }
      believers.set(lock, tenure);
      asked = this.#checkLockRequest(tenure) || asked;
    }
    for (const open of openTenures.values()) if (open > 1) this.overlapsWithoutChecks++;
    return asked;
  }

  /**
   * A holder that passes `ensureHeld` must have a lock request in the store, and a lease that outlives its
   * deadline.
   */
  #checkLockRequest({ grant, process, lock }: Tenure): boolean {
    // Runs only every seventh check, because checking at every step would be too slow.
    if (this.#lockRequestChecks++ % 7 !== 0) return false;
    const believedMs = process.clock.toWorldMs(grant.session.remainingMs);
    void this.#world.backend.queues({ exactly: [lock] }).then(({ items }) => {
      const lockRequest = items[0]?.holders.find(({ token }) => token === grant.token);
      if (!lockRequest)
        this.#world.violate(`${process.name} believes in "${lock}" without a lock request`);
      else if (Math.floor(believedMs) > lockRequest.ttlLeftMs!)
        this.#world.violate(
          `${process.name}'s deadline in ${believedMs} ms is after the expiry in ${lockRequest.ttlLeftMs} ms`,
        );
    });
    return true;
  }

  async #runTask(
    process: SimulatedProcess,
    random: Random,
    untilMs: number,
    task: number,
  ): Promise<void> {
    this.#running++;
    try {
      await sleep(process.clock, random.next() * this.#ttlMs);
      while (this.#world.clock.now() < untilMs) {
        const kind = random.pick(task === 0 ? ['lock', 'lock', 'try'] : ['elect', 'lock', 'count']);
        this.kinds[kind] = (this.kinds[kind] ?? 0) + 1;
        await this.#act(kind, process, random);
        await sleep(process.clock, random.next() * this.#ttlMs * random.pick([0.1, 1, 4]));
      }
    } finally {
      this.#running--;
    }
  }

  async #act(kind: string, process: SimulatedProcess, random: Random): Promise<void> {
    const { client } = process;
    try {
      if (kind === 'count') await this.#count(process);
      else if (kind === 'try') {
        const grant = await client.tryAcquire('lock');
        if (grant) await this.#hold('lock', process, grant, random);
      } else {
        const wait = random.chance(0.3) ? { waitTimeout: this.#ttlMs * random.next() * 4 } : {};
        const grant =
          kind === 'lock'
            ? await client.acquire('lock', wait)
            : await client.election('election').campaign({
                ...wait,
                value: process.name,
              });
        await this.#hold(kind === 'lock' ? 'lock' : 'election', process, grant, random);
      }
    } catch (error) {
      if (!HoldfastError.is(error) || error.code === 'internal') {
        this.#world.violate(`${process.name}, ${kind}: ${String(error)}`);
      }
    }
  }

  async #hold(
    lock: string,
    process: SimulatedProcess,
    grant: Grant,
    random: Random,
  ): Promise<void> {
    this.grants++;
    const newest = this.#newest.get(lock) ?? 0;
    // The response that carries the grant may still be in flight when an operator revokes its
    // lease.
    if (grant.token <= newest && !this.#isRecentlyRevoked(grant)) {
      this.#world.violate(`"${lock}" was granted with ${grant.token} after ${newest}`);
    }
    this.#newest.set(lock, Math.max(grant.token, newest));
    const tenure: Tenure = { process, grant, lock };
    this.#tenures.add(tenure);
    try {
      await sleep(process.clock, random.next() * this.#ttlMs * random.pick([0.1, 0.5, 2]));
      if (!grant.held) this.losses++;
    } finally {
      // The process does nothing under the grant after this point, even if the release fails.
      this.#tenures.delete(tenure);
    }
    await grant.release();
  }

  async #count({ client }: SimulatedProcess): Promise<void> {
    await client
      .counter('count')
      .add(1)
      .catch((error: HoldfastError) => {
        if (error.outcome === 'unknown') this.#possiblyCounted++;
        throw error;
      });
    this.#counted++;
  }

  async #observe(process: SimulatedProcess): Promise<void> {
    const { name } = process;
    let newest = 0;
    try {
      const { signal } = this.#observing;
      for await (const leader of this.#observeBy(process, signal)) {
        if (!leader) continue;
        if (leader.token < newest) {
          this.#world.violate(`${name} observed the term ${leader.token} after ${newest}`);
        }
        newest = leader.token;
      }
    } catch (error) {
      if (!HoldfastError.is(error)) this.#world.violate(`observer: ${String(error)}`);
    }
  }
}
