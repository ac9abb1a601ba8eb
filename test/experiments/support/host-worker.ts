/** Lets a proof exchange messages with a program that runs on an emulated host. */
import type { ChildProcess } from 'node:child_process';
import { bundled } from '../../../scripts/bundled.ts';
import type { Context } from '../../../scripts/experiment.ts';
import { type Hosts, runOn } from './hosts.ts';

interface AnyMessage {
  readonly type: string;
}

export class HostWorker<Order, Message extends AnyMessage> {
  readonly process: ChildProcess;
  readonly #responses = new Map<string, PromiseWithResolvers<Message>>();

  private constructor(child: ChildProcess, receive: (message: Message) => void) {
    this.process = child;
    child.on('message', (message: Message) => {
      this.#responses.get(message.type)?.resolve(message);
      receive(message);
    });
    child.once('exit', () => {
      for (const { reject } of this.#responses.values()) reject(new Error('a worker has ended'));
    });
  }

  /**
   * Starts a program, passing it the options as JSON. Resolves once it has sent a `ready` message.
   */
  static async start<Order, Message extends AnyMessage>(
    context: Context,
    { hosts, host, program }: Start,
    options: object,
    receive: (message: Message) => void = () => {},
  ): Promise<HostWorker<Order, Message>> {
    const command = [process.execPath, bundled(program), JSON.stringify(options)];
    const stdio = ['ignore', 'inherit', 'inherit', 'ipc'] as const;
    const child = runOn(context, hosts, host, command, [...stdio]);
    const worker = new HostWorker<Order, Message>(child, receive);
    await worker.#next('ready');
    return worker;
  }

  /** Sends a command, and waits for the next message of the given type. */
  ask<T extends Message['type']>(order: Order, type: T): Promise<Message & { readonly type: T }> {
    const response = this.#next(type);
    this.process.send(order as object);
    return response as Promise<Message & { readonly type: T }>;
  }

  #next(type: string): Promise<Message> {
    const response = Promise.withResolvers<Message>();
    this.#responses.set(type, response);
    return response.promise;
  }
}

interface Start {
  readonly hosts: Hosts;
  readonly host: number;
  /** The path of the program's source file, relative to the repository's root. */
  readonly program: string;
}
