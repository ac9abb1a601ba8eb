/** Controls one worker process. */
import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { deferred } from '../../../packages/holdfast/src/base/deferred.ts';
import { bundled } from '../../../scripts/bundled.ts';
import { isStopped } from '../../support/servers/daemon.ts';
import type { TcpProxy } from '../../support/servers/proxy.ts';
import { eventually } from '../../support/waiting.ts';
import type { Message, Outcome, Settings, Task } from './messages.ts';

export class Replica {
  /** The way to the database, if that has a server. */
  readonly proxy: TcpProxy | undefined;
  /** When the process last committed a checkpoint, found no page left, or reached a breakpoint. */
  progressAtMs = 0;
  readonly #child: ChildProcess;
  readonly #ready = deferred<void>();
  readonly #exited: Promise<Outcome>;
  #done = deferred<Outcome>();

  constructor(settings: Settings, proxy: TcpProxy | undefined, onStop: () => void) {
    this.proxy = proxy;
    this.#child = fork(bundled('test/experiments/jobs/worker.ts'), [JSON.stringify(settings)], {
      execArgv: [],
    });
    this.#exited = once(this.#child, 'exit').then(([code, signal]) => ({
      error: `the process has ended with ${signal ?? code}`,
      steps: [],
    }));
    this.#child.on('message', (message: Message) => {
      if (message.type === 'done') this.#done.resolve(message.outcome);
      else if (message.type === 'ready') this.#ready.resolve();
      else this.progressAtMs = performance.now();
      if (message.type === 'stopped') onStop();
    });
  }

  async waitUntilReady(): Promise<void> {
    const exit = await Promise.race([this.#ready.promise, this.#exited]);
    if (exit) throw new Error(exit.error);
  }

  waitUntilStopped(): Promise<void> {
    return eventually(() => isStopped(this.#child.pid!), 'SIGSTOP');
  }

  /** Runs one task at a time. It never rejects: the end of the process is an outcome too. */
  run(task: Task): Promise<Outcome> {
    this.#done = deferred();
    this.#child.send(task, () => {});
    return Promise.race([this.#done.promise, this.#exited]);
  }

  resume(): void {
    this.#child.kill('SIGCONT');
  }

  async kill(): Promise<void> {
    this.#child.kill('SIGKILL');
    await this.#exited;
  }
}
