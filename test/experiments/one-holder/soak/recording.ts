/** Records measurements over time, and compares each third of a run. */
import { setTimeout as pause } from 'node:timers/promises';
import { measureBackend, measureSchema } from './sizes.ts';

const SAMPLE_EVERY_MS = 1_000;

export type Figure =
  | 'heap, kB'
  | 'backend, kB'
  | 'backend, entries'
  | 'guard, kB'
  | 'guard, rows'
  | 'connections to the backend'
  | 'transfers/s';

export interface Period {
  readonly fromMs: number;
  readonly toMs: number;
}

export class Recording {
  readonly #samples = new Map<Figure, { atMs: number; value: number }[]>();

  get figures(): Figure[] {
    return [...this.#samples.keys()].sort();
  }

  add(figure: Figure, value: number): void {
    const samples = this.#samples.get(figure) ?? [];
    this.#samples.set(figure, samples);
    samples.push({ atMs: performance.now(), value });
  }

  /** Returns the last sample divided by the first. */
  factor(figure: Figure): number {
    const samples = this.#samples.get(figure);
    return samples ? samples.at(-1)!.value / samples[0]!.value : 1;
  }

  /**
   * Averages the samples in a period. Returns `NaN` if there are none, so that any threshold check
   * fails.
   */
  mean(figure: Figure, { fromMs, toMs }: Period): number {
    const samples = (this.#samples.get(figure) ?? []).filter(
      ({ atMs }) => atMs >= fromMs && atMs < toMs,
    );
    return samples.reduce((sum, { value }) => sum + value, 0) / samples.length;
  }

  /** Samples the servers' sizes and the transfer rate until `signal` aborts. */
  async follow(
    source: { readonly backendUrl: string; readonly bankUrl: string; countTransfers(): number },
    signal: AbortSignal,
  ): Promise<void> {
    while (!signal.aborted) {
      const [sinceMs, before] = [performance.now(), source.countTransfers()];
      await pause(SAMPLE_EVERY_MS);
      // Skip the sample if the server is restarting.
      const backend = await measureBackend(source.backendUrl).catch(() => undefined);
      if (backend) {
        this.add('backend, kB', backend.bytes / 1_000);
        this.add('backend, entries', backend.entries);
        this.add('connections to the backend', backend.connections);
      }
      const guard = await measureSchema(source.bankUrl, 'holdfast_guard').catch(() => undefined);
      if (guard) {
        this.add('guard, kB', guard.bytes / 1_000);
        this.add('guard, rows', guard.entries);
      }
      const seconds = (performance.now() - sinceMs) / 1_000;
      this.add('transfers/s', (source.countTransfers() - before) / seconds);
    }
  }
}

export function splitInThirds({ fromMs, toMs }: Period): [Period, Period, Period] {
  const third = (index: number): Period => ({
    fromMs: fromMs + (index * (toMs - fromMs)) / 3,
    toMs: fromMs + ((index + 1) * (toMs - fromMs)) / 3,
  });
  return [third(0), third(1), third(2)];
}
