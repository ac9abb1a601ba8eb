/**
 * Runs one random history of seat sales in simulated time. Kiosks sell from their shares while
 * being paused, disconnected, restarted, or lost. An operator reclaims shares at random, even from
 * live kiosks. The box office records each sale and checks its share's token.
 */
import { sleep } from '../../../../packages/holdfast/src/base/clock.ts';
import type { Random } from '../../../../packages/holdfast/src/base/random.ts';
import { Share } from '../../../../packages/holdfast/src/client/offline/share.ts';
import type { Stock } from '../../../../packages/holdfast/src/client/primitives/stock.ts';
import { NO_MARK } from '../../../../packages/holdfast/src/guard/fence.ts';
import { type ErrorCode, HoldfastError } from '../../../../packages/holdfast/src/model/errors.ts';
import type { Token } from '../../../../packages/holdfast/src/model/token.ts';
import {
  type Setup,
  type SimulatedProcess,
  SimulatedWorld,
} from '../../../suites/simulation/world.ts';

const TTL_MS = 10_000;
const FAULTS_MS = 6 * TTL_MS;
const RECOVERY_MS = 3_600_000;

export interface HistoryOptions extends Pick<Setup, 'faults'> {
  readonly seed: number;
  /** False for the control, in which the box office doesn't check fencing tokens. */
  readonly fenced: boolean;
}

export interface HistoryResult {
  /** The largest number of seats that were ever sold beyond the venue's capacity. */
  readonly oversold: number;
  /**
   * How many seats are neither sold nor available at the end. It's negative if seats were created.
   */
  readonly missing: number;
  /** False if a call was still hanging after the faults stopped. */
  readonly finished: boolean;
  readonly sales: number;
  /** How many sales were rejected because their share had been reclaimed. */
  readonly refused: number;
  readonly reclaimed: number;
}

export async function runHistory({ seed, fenced, faults }: HistoryOptions): Promise<HistoryResult> {
  const conditions = { delayMsMax: 50, lossRate: 0.03, lateRate: 0.02, breakRate: 0 };
  const options = { seed, faults, ttlMs: TTL_MS, processes: 4, drift: 0.05, conditions };
  const world = await SimulatedWorld.open(options);
  const total = world.random.integer(5, 40);
  const office = new BoxOffice(total, fenced);
  const [first, ...others] = world.processes;
  const operator = new Operator(first!, office);
  const kiosks = others.map((process) => new Kiosk(process, world, office));
  let free: number | undefined;
  const history = async (): Promise<void> => {
    await operator.stock.add(total);
    world.startFaults(FAULTS_MS);
    await Promise.all([operator, ...kiosks].map((one) => one.run(FAULTS_MS)));
    free = await operator.reclaimAll();
  };
  const done = history();
  await world.run(FAULTS_MS);
  world.stopFaults();
  await world.run(FAULTS_MS + RECOVERY_MS, () => free !== undefined);
  if (free !== undefined) await done;
  await world.dispose();
  return {
    oversold: office.oversold,
    missing: total - office.sold - (free ?? 0),
    finished: free !== undefined,
    sales: office.sales,
    refused: office.refused,
    reclaimed: operator.reclaimed,
  };
}

interface RecordedShare {
  mark: Token;
  readonly sales: Map<string, number>;
}

/** Records each sale once. It checks a share's token and records the sale in one atomic step. */
class BoxOffice {
  readonly #seats: number;
  readonly #fenced: boolean;
  readonly #shares = new Map<string, RecordedShare>();
  sold = 0;
  oversold = 0;
  sales = 0;
  refused = 0;

  constructor(seats: number, fenced: boolean) {
    this.#seats = seats;
    this.#fenced = fenced;
  }

  /**
   * Records a sale, or a refund if `amount` is negative. Returns false if the share's token is
   * stale.
   */
  record(share: Share, sale: string, amount: number): boolean {
    const recorded = this.#checkToken(share);
    if (!recorded) {
      this.refused++;
      return false;
    }
    if (recorded.sales.has(sale)) return true;
    recorded.sales.set(sale, amount);
    this.sales++;
    this.sold += amount;
    this.oversold = Math.max(this.oversold, this.sold - this.#seats);
    return true;
  }

  count(fence: Share): number {
    const recorded = this.#checkToken(fence);
    if (!recorded) throw new HoldfastError('stale-token', 'another operator was faster');
    return [...recorded.sales.values()].reduce((sum, amount) => sum + amount, 0);
  }

  #checkToken({ lock, token }: Share): RecordedShare | undefined {
    const recorded = this.#shares.get(lock) ?? { mark: NO_MARK, sales: new Map() };
    this.#shares.set(lock, recorded);
    if (!this.#fenced) return recorded;
    if (token < recorded.mark) return undefined;
    recorded.mark = token;
    return recorded;
  }
}

/** Reclaims shares at random, without knowing whether their kiosks are still alive. */
class Operator {
  readonly stock: Stock;
  readonly #process: SimulatedProcess;
  readonly #office: BoxOffice;
  reclaimed = 0;

  constructor(process: SimulatedProcess, office: BoxOffice) {
    this.#process = process;
    this.#office = office;
    this.stock = process.client.stock('seats');
  }

  async run(untilMs: number): Promise<void> {
    const { clock, random } = this.#process;
    while (clock.now() < untilMs) {
      await sleep(clock, TTL_MS * random.next());
      await attempt(async () => {
        const { shares } = await this.stock.inspect({ waitTimeout: TTL_MS });
        if (shares.length > 0) await this.#reclaim(random.pick(shares).id, TTL_MS);
      });
    }
  }

  /** Reclaims every share, and returns the number of available seats. */
  async reclaimAll(): Promise<number> {
    for (;;) {
      const { free, shares } = await this.stock.inspect();
      if (shares.length === 0) return free;
      for (const { id } of shares) await attempt(() => this.#reclaim(id));
    }
  }

  async #reclaim(id: string, waitTimeout?: number): Promise<void> {
    const { clock, random } = this.#process;
    const count = async (fence: Share): Promise<number> => {
      await sleep(clock, random.next() * TTL_MS);
      return this.#office.count(fence);
    };
    this.reclaimed += await this.stock.reclaim(id, count, { waitTimeout });
  }
}

class Kiosk {
  readonly #process: SimulatedProcess;
  readonly #world: SimulatedWorld;
  readonly #office: BoxOffice;
  readonly #stock: Stock;
  readonly #random: Random;
  #share: Share | undefined;
  /** How many seats the kiosk has sold from its share. It's "on disk," so it survives a restart. */
  #journal = 0;
  #open: Promise<boolean>[] = [];
  #lastSale = 0;

  constructor(process: SimulatedProcess, world: SimulatedWorld, office: BoxOffice) {
    this.#process = process;
    this.#world = world;
    this.#office = office;
    this.#stock = process.client.stock('seats');
    this.#random = process.random.fork();
  }

  async run(untilMs: number): Promise<void> {
    const { clock } = this.#process;
    while (clock.now() < untilMs) {
      await sleep(clock, (this.#random.next() * TTL_MS) / 4);
      await attempt(() => this.#act());
      if (this.#share?.held === false) this.#share = undefined;
    }
    if (this.#random.chance(0.5)) await this.#release();
  }

  async #act(): Promise<void> {
    const random = this.#random;
    const waitTimeout = TTL_MS;
    if (!this.#share) {
      const share = await this.#stock.share(random.integer(1, 12), { waitTimeout });
      this.#journal = 0;
      this.#share = share;
    }
    const share = this.#share;
    const dice = random.next();
    if (dice < 0.65) this.#sell(share, random.integer(1, 4));
    else if (dice < 0.75) await this.#stock.refill(share, random.integer(1, 8), { waitTimeout });
    else if (dice < 0.8) await this.#takeTicketBack(share);
    else if (dice < 0.87) await this.#release();
    else if (dice < 0.94) this.#share = Share.resume(String(share), { used: this.#journal });
    // The kiosk loses its disk, and with it the share.
    else this.#share = undefined;
  }

  #sell(share: Share, amount: number): void {
    if (!share.take(amount)) return;
    this.#journal += amount;
    this.#open.push(this.#send(share, amount));
  }

  async #takeTicketBack(share: Share): Promise<void> {
    // Wait for pending sales, because the box office has to know about a sale before it's refunded.
    await Promise.all(this.#open);
    if (this.#journal === 0 || !(await this.#send(share, -1))) return;
    this.#journal--;
    share.add(1);
  }

  async #release(): Promise<void> {
    const share = this.#share;
    await Promise.all(this.#open.splice(0));
    // Do nothing if the share was lost while we waited, or if a restart replaced it.
    if (!share || share !== this.#share) return;
    while (true) {
      const isOver = await attempt(() => this.#stock.release(share));
      if (isOver) return;
    }
  }

  /**
   * Sends a sale to the box office. It arrives once or twice, possibly long after the kiosk is
   * gone.
   */
  #send(share: Share, amount: number): Promise<boolean> {
    const sale = `${this.#process.name}-${++this.#lastSale}`;
    const { clock } = this.#world;
    return new Promise((resolve) => {
      for (let copy = this.#random.chance(0.2) ? 2 : 1; copy > 0; copy--) {
        const delayMs = this.#random.next() * this.#random.pick([50, TTL_MS, 3 * TTL_MS]);
        clock.wakeAt(clock.now() + delayMs, () => {
          const recorded = this.#office.record(share, sale, amount);
          this.#process.clock.deliver(() => resolve(recorded));
        });
      }
    });
  }
}

const EXPECTED: readonly ErrorCode[] = [
  ...(['unavailable', 'deadline-exceeded', 'session-lost'] as const),
  ...(['lock-lost', 'stale-token', 'not-acquired'] as const),
  // A call fails with `conflict` if it times out during the backoff after a conflict.
  'conflict',
];

/**
 * Runs the callback, and returns false if it throws an error that's expected on a faulty network.
 */
async function attempt(callback: () => Promise<unknown>): Promise<boolean> {
  try {
    await callback();
    return true;
  } catch (error) {
    if (HoldfastError.is(error) && EXPECTED.includes(error.code)) return false;
    throw error;
  }
}
