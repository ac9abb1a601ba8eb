/**
 * The controller of one traffic light, a process on its own host. It has the light with a guard, and is a candidate for the
 * coordinator of all lights.
 */
import { Duplex } from 'node:stream';
import { setTimeout as pause } from 'node:timers/promises';
import { DeviceClient } from '../../../examples/support/device.ts';
import { guardStream } from '../../../src/guard/stream/index.ts';
import { connect, HoldfastError, type Leadership } from '../../../src/index.ts';

const LIGHT_PORT = 4_000;
/** Cars that had green leave the crossing in this time. */
const CLEARANCE_MS = 60;
const GREEN_MS = 120;
const STEPS = [
  { command: 'red side', forMs: CLEARANCE_MS },
  { command: 'green main', forMs: GREEN_MS },
  { command: 'red main', forMs: CLEARANCE_MS },
  { command: 'green side', forMs: GREEN_MS },
] as const;
/** A light that gets no commands turns red. */
const SILENCE_MS_MAX = 3_000;
const ANSWER_MS_MAX = 500;
const LINE_FEED = 10;

/** The arguments of the program, as JSON. */
export interface ControllerOptions {
  readonly name: string;
  readonly url: string;
  readonly ttlMs: number;
  /** The addresses of all lights, in the order of the route. */
  readonly lights: readonly string[];
  /** The directory for the marks of the guard. It survives a power cut. */
  readonly marks: string;
}

/** From the experiment: `report` asks whether this controller believes that it is the coordinator. */
export type Order = 'campaign' | 'resign' | 'report';
export type Message =
  | { readonly type: 'ready' | 'resigned' }
  | { readonly type: 'report'; readonly isCoordinator: boolean }
  | { readonly type: 'elected'; readonly token: number }
  /** A crossing has green in both directions. */
  | { readonly type: 'conflict' }
  | { readonly type: 'green' };

const tell = (message: Message): void => void process.send?.(message);

/** A light with two directions. It obeys: `green main`, `red side`, `red`. */
class TrafficLight extends Duplex {
  readonly #green = new Set<string>();
  #silence: NodeJS.Timeout | undefined;

  override _read(): void {}

  override _write(chunk: Buffer, _: string, done: () => void): void {
    clearTimeout(this.#silence);
    this.#silence = setTimeout(() => this.#green.clear(), SILENCE_MS_MAX);
    for (const line of chunk.toString().trim().split('\n')) this.#obey(line);
    done();
  }

  #obey(line: string): void {
    const [color, direction] = line.split(' ');
    if (!direction) this.#green.clear();
    else if (color === 'red') this.#green.delete(direction);
    else {
      this.#green.add(direction);
      tell({ type: this.#green.size > 1 ? 'conflict' : 'green' });
    }
    this.push('ok\n');
  }
}

async function control({ name, url, ttlMs, lights, marks }: ControllerOptions): Promise<void> {
  const guard = await guardStream(new TrafficLight(), {
    marks,
    resource: 'light',
    lock: 'coordinator',
    delimiter: LINE_FEED,
    preamble: Buffer.from('red\n'),
  });
  guard.server.listen(LIGHT_PORT);
  const hf = await connect(url, { ttl: ttlMs, holder: name, wait: '1m', log: () => {} });
  let campaign = new AbortController();
  let current: Leadership | undefined;
  process.on('message', (order: Order) => {
    if (order === 'report') {
      tell({ type: 'report', isCoordinator: current?.held ?? false });
      return;
    }
    campaign.abort();
    if (order === 'resign') return;
    campaign = new AbortController();
    const { signal } = campaign;
    const lead = (leadership: Leadership): Promise<void> => {
      current = leadership;
      return coordinate(leadership, lights, signal);
    };
    void hf
      .election('coordinator')
      .lead(lead, { signal })
      .then(() => tell({ type: 'resigned' }));
  });
  process.once('disconnect', () => process.exit());
  tell({ type: 'ready' });
}

/** Sends green along the route: each light a little later than the one before. */
async function coordinate(
  leadership: Leadership,
  lights: readonly string[],
  stop: AbortSignal,
): Promise<void> {
  tell({ type: 'elected', token: leadership.token });
  const conductOne = async (light: string, i: number): Promise<void> => {
    await pause(i * CLEARANCE_MS);
    await conduct(light, leadership, stop);
  };
  await Promise.all(lights.map(conductOne));
}

/** Gives green to one direction after the other. Repeats each command until the light has confirmed it. */
async function conduct(light: string, leadership: Leadership, stop: AbortSignal): Promise<void> {
  let line: DeviceClient | undefined;
  for (let step = 0; leadership.held && !stop.aborted; ) {
    try {
      line ??= await connectLight(light, leadership);
      const { command, forMs } = STEPS[step % STEPS.length]!;
      await sendInTime(line, command);
      step++;
      await pause(forMs);
    } catch (error) {
      // The light is cut off, or another coordinator uses it.
      if (!HoldfastError.is(error, 'stale')) throw error;
      line?.close();
      line = undefined;
      await pause(CLEARANCE_MS);
    }
  }
  line?.close();
}

async function connectLight(light: string, leadership: Leadership): Promise<DeviceClient> {
  const line = new DeviceClient(LIGHT_PORT, light);
  await sendInTime(line, `holdfast ${leadership}`);
  return line;
}

async function sendInTime(line: DeviceClient, command: string): Promise<void> {
  const timer = setTimeout(() => line.close(), ANSWER_MS_MAX);
  await line.send(command).finally(() => clearTimeout(timer));
}

await control(JSON.parse(process.argv[2]!) as ControllerOptions);
