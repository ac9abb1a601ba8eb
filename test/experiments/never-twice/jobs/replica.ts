/** Controls one worker process. */
import assert from 'node:assert/strict';
import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { isStopped } from '#support/servers/daemon.ts';
import type { TcpProxy } from '#support/servers/proxy.ts';
import { bundled } from '../../../../scripts/bundled.ts';
import { trySetPriority } from '../../support/priority.ts';
import type { Message, Outcome, Request, Settings } from './messages.ts';
import { unlessStuck, until } from './waiting.ts';
import type { Calls } from './worker.ts';

export class Replica {
  /** The proxy between this process and the database, if it was started with one. */
  readonly proxy: TcpProxy | undefined;
  /** When this process reported each of its commits, by the ID of the job or effect. */
  readonly commits = new Map<string, number[]>();
  /** Resolves when the process exits, with its signal or exit code. */
  readonly exited: Promise<string | number>;
  /** The process's stderr, which has the library's warnings and any uncaught error. */
  output = '';
  readonly #child: ChildProcess;
  readonly #ready = Promise.withResolvers<void>();
  #stopped = Promise.withResolvers<{ atMs: number; isInTransaction: boolean }>();
  readonly #callers: ((outcome: Outcome) => void)[] = [];

  constructor(settings: Settings, proxy: TcpProxy | undefined) {
    this.proxy = proxy;
    this.#child = fork(
      bundled('test/experiments/never-twice/jobs/worker.ts'),
      [JSON.stringify(settings)],
      {
        execArgv: [],
        // Use an empty environment, so that no variable can select a lock backend. It also keeps
        // `NODE_EXTRA_CA_CERTS` from slowing down startup.
        env: {},
        stdio: ['ignore', 'inherit', 'pipe', 'ipc'],
      },
    );
    trySetPriority(this.pid, 0);
    this.exited = once(this.#child, 'close').then(([code, signal]) => signal ?? code);
    this.#child.stderr!.on('data', (chunk) => (this.output += chunk));
    this.#child.on('message', (message: Message) => this.#receive(message));
  }

  get pid(): number {
    return this.#child.pid!;
  }

  get isAlive(): boolean {
    return this.#child.exitCode === null && this.#child.signalCode === null;
  }

  async waitUntilReady(): Promise<void> {
    await unlessStuck(Promise.race([this.#ready.promise, this.exited]), 'a new process');
    assert(this.isAlive, 'a process has not started');
  }

  /**
   * Waits until the process has paused itself. `isInTransaction` is only reliable on SQLite, where
   * a process has one transaction at a time.
   */
  async waitForBreakpoint(): Promise<{ atMs: number; isInTransaction: boolean }> {
    const stop = await unlessStuck(this.#stopped.promise, 'the breakpoint');
    this.#stopped = Promise.withResolvers();
    await until(() => isStopped(this.pid), 'SIGSTOP');
    return stop;
  }

  /**
   * Calls a function in the worker. It never rejects: if the call throws or the process exits, the
   * outcome has an error.
   */
  try<C extends keyof Calls>(call: C, ...args: Parameters<Calls[C]>): Promise<Outcome> {
    const { promise, resolve } = Promise.withResolvers<Outcome>();
    const request: Request = { number: this.#callers.push(resolve) - 1, call, args };
    this.#child.send(request, () => {});
    void this.exited.then((end) => resolve({ error: `the process has ended with ${end}` }));
    return promise;
  }

  async call<C extends keyof Calls>(
    call: C,
    ...args: Parameters<Calls[C]>
  ): Promise<Awaited<ReturnType<Calls[C]>>> {
    const { value, error } = await unlessStuck(this.try(call, ...args), call);
    if (error) throw new Error(error);
    return value as never;
  }

  signal(name: NodeJS.Signals): void {
    this.#child.kill(name);
  }

  async kill(): Promise<void> {
    this.signal('SIGKILL');
    await this.exited;
  }

  async terminate(): Promise<void> {
    this.signal('SIGTERM');
    assert.equal(await unlessStuck(this.exited, 'a shutdown'), 0, 'a shutdown has failed');
  }

  #receive(message: Message): void {
    const atMs = performance.now();
    if (message.type === 'ready') this.#ready.resolve();
    else if (message.type === 'stopped') this.#stopped.resolve({ ...message, atMs });
    else if (message.type === 'outcome') this.#callers[message.number]!(message.outcome);
    else this.commits.set(message.id, [...(this.commits.get(message.id) ?? []), atMs]);
  }
}
