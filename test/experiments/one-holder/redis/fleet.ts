/**
 * Manages the workers for `prove redis-faults`. Each library gets a holder, whose write is delayed,
 * and a rival.
 */
import type { ChildProcess } from 'node:child_process';
import { eventually } from '#support/waiting.ts';
import type { Context } from '../../../../scripts/experiment.ts';
import { startChild } from '../../support/child.ts';
import { type Command, type Event, type Settings, SIDES } from './messages.ts';

export const RECOVERY_MS_MAX = 30_000;
const ROLES = ['holder', 'rival'] as const;
type Role = (typeof ROLES)[number];
export type Setup = Pick<Settings, 'databaseUrl' | 'hasInfo'>;

interface Worker {
  readonly name: string;
  readonly role: Role;
  readonly child: ChildProcess;
  readonly events: Event[];
}

export class Fleet implements Disposable {
  readonly #workers: readonly Worker[];

  static async start(
    context: Context,
    setup: Setup,
    routes: Record<Role, Settings['redis']>,
  ): Promise<Fleet> {
    const program = new URL('./worker.ts', import.meta.url);
    const starting = SIDES.flatMap((side) =>
      ROLES.map(async (role): Promise<Worker> => {
        const settings: Settings = { side, ...setup, redis: routes[role] };
        const [child] = await startChild(context, program, [JSON.stringify(settings)]);
        const events: Event[] = [];
        child.on('message', (event: Event) => events.push(event));
        return { name: `the ${role} with ${side}`, role, child, events };
      }),
    );
    return new Fleet(await Promise.all(starting));
  }

  private constructor(workers: readonly Worker[]) {
    this.#workers = workers;
  }

  tellHolders(command: Command): void {
    for (const { role, child } of this.#workers) if (role === 'holder') child.send(command);
  }

  /**
   * Waits for `count` more events of this type from each worker, or from each worker with this
   * role.
   */
  async waitFor(type: Event['type'], count: number, role?: Role): Promise<void> {
    const waits = this.#workers
      .filter((worker) => !role || worker.role === role)
      .map(({ name, events }) => {
        const from = events.length;
        const isDone = () =>
          events.slice(from).filter((event) => event.type === type).length >= count;
        return eventually(isDone, `"${type}" from ${name}`, RECOVERY_MS_MAX);
      });
    await Promise.all(waits);
  }

  /** Returns the events since the last call. */
  takeEvents(): Event[] {
    return this.#workers.flatMap(({ events }) => events.splice(0));
  }

  [Symbol.dispose](): void {
    for (const { child } of this.#workers) child.removeAllListeners('exit').kill('SIGKILL');
  }
}
