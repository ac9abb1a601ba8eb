/** Starts one of the demo's child processes, and keeps track of whether it's alive. */
import { type ChildProcess, fork } from 'node:child_process';
import { EventEmitter, once } from 'node:events';
import type { Command, ProcessState, Report } from './protocol.ts';
import type { Addresses } from './settings.ts';

/** Emits each `Report` under its type, and `dead` if the process exits without being told to. */
export class Child extends EventEmitter {
  readonly name: string;
  readonly #fork: () => ChildProcess;
  #process: ChildProcess | undefined;
  #status: ProcessState['status'] = 'starting';

  constructor(name: string, options: { file: URL; addresses: Addresses; execArgv?: string[] }) {
    super();
    const { file, addresses, execArgv = [] } = options;
    const env = { ...process.env, DEMO_ADDRESSES: JSON.stringify(addresses) };
    this.name = name;
    this.#fork = () => fork(file, [name], { env, execArgv });
  }

  get state(): ProcessState {
    const { pid, signalCode, exitCode = null } = this.#process ?? {};
    const exit = signalCode ?? (exitCode === null ? undefined : `exit code ${exitCode}`);
    return { name: this.name, pid, status: this.#status, exit };
  }

  /** Resolves when the process is ready, and rejects if it exits before that. */
  start(): Promise<void> {
    this.#status = 'starting';
    const child = this.#fork();
    this.#process = child;
    return new Promise((resolve, reject) => {
      child.on('message', (report: Report) => {
        if (this.#status === 'killed') return;
        if (report.type === 'running' || report.type === 'frozen') this.#status = report.type;
        if (report.type === 'running') resolve();
        this.emit(report.type, report);
      });
      child.on('error', reject).on('close', () => {
        reject(new Error(`The ${this.name} process exited while it was starting.`));
        if (this.#status === 'killed') return;
        this.#status = 'dead';
        this.emit('dead');
      });
    });
  }

  send(command: Command): void {
    // Sending only fails if the process has died, which is reported separately.
    this.#process!.send(command, () => {});
  }

  async kill(): Promise<void> {
    if (!this.#process || this.state.exit) return;
    this.#status = 'killed';
    this.#process.kill('SIGKILL');
    await once(this.#process, 'close');
  }
}
