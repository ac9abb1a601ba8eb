/**
 * The three replicas that a sequence runs on, and the bookkeeping that turns what they do into a
 * history.
 */
import {
  type DatabaseSchedule,
  type Holdfast,
  HoldfastError,
  type JobHandle,
} from '../../../packages/holdfast/src/index.ts';
import type { Database } from './databases.ts';
import { History, type Job, type RecordedCall, type Settings, type Write } from './history.ts';
import { Network } from './network.ts';
import { type Process, Simulation } from './simulation.ts';

export interface Replica {
  readonly name: ReplicaName;
  readonly process: Process;
  readonly settings: Settings;
  /** Whether it runs jobs in the background. */
  readonly isWorker: boolean;
  readonly holdfast: Holdfast<unknown>;
  readonly types: Record<Job['name'], JobHandle<unknown, string, unknown, number>>;
  readonly schedule: DatabaseSchedule | undefined;
}

/** A replica that hasn't defined its jobs yet. */
export type Host = Omit<Replica, 'types' | 'schedule'>;

/** The `api` replica has no handlers, so it only enqueues jobs and serves operators. */
export const REPLICA_NAMES = ['api', 'worker 1', 'worker 2'] as const;
export type ReplicaName = (typeof REPLICA_NAMES)[number];

export class World {
  readonly database: Database;
  readonly simulation: Simulation = new Simulation();
  readonly history: History = new History(this.simulation);
  readonly network: Network = new Network(this.simulation, () => this.readRows());
  readonly replicas: Map<ReplicaName, Replica> = new Map();
  /** Includes the replicas that have crashed or were replaced. */
  readonly everStarted: Replica[] = [];
  /** The calls that haven't settled yet. */
  readonly pending: Map<RecordedCall & { readonly label: string }, Process> = new Map();
  /**
   * Actions that are waiting for a job to give up or for `onFailure` to throw. Each event runs the
   * first action in its list.
   */
  readonly listeners: Record<'gives up' | 'onFailure throws', ((job: Job, host: Host) => void)[]> =
    { 'gives up': [], 'onFailure throws': [] };
  /** How often each kind of action or event took effect. */
  readonly counts: Record<string, number> = {};
  readonly hasSchedule: boolean;
  readonly #seen = new Set<string>();
  #rowsRead = 0;

  constructor(database: Database, { hasSchedule }: { readonly hasSchedule: boolean }) {
    this.database = database;
    this.hasSchedule = hasSchedule;
  }

  isFirstTime(event: string): boolean {
    return this.#seen.size < this.#seen.add(event).size;
  }

  /** Adds a job to the history. Its ID and payload default to its label, which is unique. */
  addJob(given: Pick<Job, 'name' | 'script'> & Partial<Job>): Job {
    const label = `job${this.history.jobs.length + 1}`;
    const lists = { enqueues: [], waits: [], attempts: [], failureCalls: [], reports: [] };
    const job = { label, id: label, payload: label, duplicates: new Map(), ...lists, ...given };
    this.history.jobs.push(job);
    return job;
  }

  count(kind: string, times = 1): void {
    this.counts[kind] = (this.counts[kind] ?? 0) + times;
  }

  /** Records a fault that starts now and lasts for `ms`. */
  noteTrouble(text: string, ms = 0, { isPause = false } = {}): void {
    const from = this.history.note(text);
    this.history.troubles.push({ from, until: from + ms, isPause });
  }

  /** Makes a call and records its outcome. `done` never rejects. */
  call<T>(
    { name, process, settings }: Pick<Replica, 'name' | 'process' | 'settings'>,
    label: string,
    make: (call: RecordedCall<T>) => Promise<T>,
  ): RecordedCall<T> & { readonly done: Promise<T | undefined> } {
    const { history } = this;
    const began = history.note(`${name}: ${label}`);
    const call: RecordedCall<T> & { label: string } = {
      label,
      began,
      settings,
      process,
      ended: Infinity,
      status: 'pending',
    };
    history.calls.push(call);
    this.pending.set(call, process);
    const run = async () => {
      try {
        call.value = await make(call);
        call.status = 'resolved';
      } catch (error) {
        const isTyped = HoldfastError.is(error);
        call.code = isTyped ? error.code : (error as Error).message;
        call.status = isTyped && error.outcome === 'unknown' ? 'unknown' : 'rejected';
      }
      const outcome = call.code ? `${call.code} (${call.status})` : JSON.stringify(call.value);
      call.returned = history.note(`  ${label} → ${outcome ?? 'done'}`);
      if (call.status !== 'unknown') call.ended = call.returned;
      this.pending.delete(call);
      return call.value;
    };
    return Object.assign(call, { done: run() });
  }

  /**
   * Inserts a row through `tx` and returns `result`, synchronously on SQLite and as a promise
   * elsewhere.
   */
  write<T>(tx: unknown, write: Write, result: T): T | Promise<T> {
    const customer = String(this.history.writes.push(write) - 1);
    const written = this.database.client.sell(tx, { seat: 'model', customer });
    return written instanceof Promise ? written.then(() => result) : result;
  }

  /** Finds out which rows have committed, by reading them on another connection. */
  async readRows({ isForced = false } = {}): Promise<void> {
    const { history } = this;
    if (!isForced && this.#rowsRead === history.writes.length) return;
    this.#rowsRead = history.writes.length;
    for (const row of await this.database.server.readCustomers('model')) {
      const write = history.writes[Number(row)]!;
      if (write.committed) continue;
      write.committed = history.note(`    committed: ${write.label}`);
      if (write.kind === 'failure') this.count('onFailure: commits');
    }
  }
}
