/**
 * A robot that charges its battery, or the computer of a department that prints: a process on its own host. It takes the lock of a
 * device and then sends commands until it is told to stop. The charger and the spooler know nothing of the lock, so they go on
 * when it is lost.
 */
import { setTimeout as pause } from 'node:timers/promises';
import { DeviceClient } from '../../../examples/support/device.ts';
import { connect, type Grant, HoldfastError } from '../../../src/index.ts';

const COMMAND_EVERY_MS = 50;

/** The arguments of the program, as JSON. */
export interface UserOptions {
  readonly name: string;
  readonly url: string;
  readonly ttlMs: number;
  /** The address of the device, and the ports with its guard and without. */
  readonly device: { readonly host: string; readonly guarded: number; readonly open: number };
  /** The name of the lock. */
  readonly lock: string;
}

export type Order = 'use' | 'stop';
export type Message =
  | { readonly type: 'ready' | 'stopped' }
  | { readonly type: 'granted'; readonly token: number }
  /** The guard has refused a command. */
  | { readonly type: 'refused' };

const tell = (message: Message): void => void process.send?.(message);

async function run({ name, url, ttlMs, device, lock }: UserOptions): Promise<void> {
  const hf = await connect(url, { ttl: ttlMs, holder: name, wait: '1m', log: () => {} });
  let stop = new AbortController();

  const use = async (signal: AbortSignal): Promise<void> => {
    const grant = await hf.lock(lock).acquire({ signal });
    tell({ type: 'granted', token: grant.token });
    const guarded = sendAll(() => openGuarded(grant), name, signal);
    const open = sendAll(async () => new DeviceClient(device.open, device.host), name, signal);
    await Promise.all([guarded, open]);
    await grant.release();
  };
  const openGuarded = async (grant: Grant): Promise<DeviceClient> => {
    const line = new DeviceClient(device.guarded, device.host);
    // As text: a grant object that is no longer held would be refused here already.
    await line.send(`holdfast ${grant}`).catch((error: unknown) => {
      tell({ type: 'refused' });
      throw error;
    });
    return line;
  };

  let using = Promise.resolve();
  process.on('message', (order: Order) => {
    stop.abort();
    if (order === 'stop') {
      void using.then(() => tell({ type: 'stopped' }));
      return;
    }
    stop = new AbortController();
    const { signal } = stop;
    using = use(signal).catch((error: unknown) => {
      if (!signal.aborted && !HoldfastError.is(error)) throw error;
    });
  });
  process.once('disconnect', () => process.exit());
  tell({ type: 'ready' });
}

/** Sends commands to a device. Connects again when the connection is closed. */
async function sendAll(
  open: () => Promise<DeviceClient>,
  name: string,
  signal: AbortSignal,
): Promise<void> {
  let line: DeviceClient | undefined;
  while (!signal.aborted) {
    try {
      line ??= await open();
      await line.send(name);
    } catch (error) {
      if (!HoldfastError.is(error, 'stale')) throw error;
      line?.close();
      line = undefined;
    }
    await pause(COMMAND_EVERY_MS);
  }
  line?.close();
}

await run(JSON.parse(process.argv[2]!) as UserOptions);
