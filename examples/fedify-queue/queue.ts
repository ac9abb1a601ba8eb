// Fedify's MessageQueue on Holdfast. Each message is a job. This is the only file you need to copy.
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import type {
  MessageQueue,
  MessageQueueEnqueueOptions,
  MessageQueueListenOptions,
} from '@fedify/fedify';
import type { Holdfast, JobHandle } from 'holdfast';

const KEY_LENGTH_MAX = 512;

export interface HoldfastQueueOptions {
  /** The job type. Give each queue its own. @default 'fedify' */
  readonly name?: string;
  /** How many messages this process handles at once. @default 5 */
  readonly concurrency?: number;
}

export class HoldfastQueue<Tx> implements MessageQueue {
  /** A large list is stored in several batches, so an error can leave part of it enqueued. */
  readonly atomicEnqueueMany = false;
  readonly #holdfast: Holdfast<Tx>;
  readonly #concurrency: number | undefined;
  readonly #jobs: JobHandle<Tx, unknown>;

  constructor(holdfast: Holdfast<Tx>, { name = 'fedify', concurrency }: HoldfastQueueOptions = {}) {
    this.#holdfast = holdfast;
    this.#concurrency = concurrency;
    // There's no handler yet, so a process that never calls `listen` only enqueues.
    // Outgoing messages contain private keys, so don't keep them after they're delivered.
    this.#jobs = holdfast.defineJob<unknown>(name, { keepPayload: false });
  }

  enqueue(message: unknown, options?: MessageQueueEnqueueOptions): Promise<void> {
    return this.enqueueMany([message], options);
  }

  async enqueueMany(
    messages: readonly unknown[],
    { delay, orderingKey }: MessageQueueEnqueueOptions = {},
  ): Promise<void> {
    const options = {
      delay: delay?.total('milliseconds'),
      orderingKey: orderingKey ? shorten(orderingKey) : undefined,
    };
    // Fedify reuses a message's ID when it retries, and Holdfast would drop that as a duplicate.
    await this.#jobs.enqueueMany(messages.map((message) => ({ payload: message, ...options })));
  }

  async listen(
    handler: (message: unknown) => Promise<void> | void,
    { signal = new AbortController().signal }: MessageQueueListenOptions = {},
  ): Promise<void> {
    if (signal.aborted) return;
    const worker = this.#holdfast.defineJob(
      this.#jobs.name,
      async (message: unknown) => {
        await handler(message);
      },
      { concurrency: this.#concurrency, keepPayload: false },
    );
    await once(signal, 'abort');
    await worker.stop({ drain: '20s' });
  }
}

/** Fedify builds its keys from URLs, which can be longer than Holdfast allows. Short keys stay readable for operators. */
function shorten(key: string): string {
  return key.length <= KEY_LENGTH_MAX ? key : createHash('sha256').update(key).digest('hex');
}
