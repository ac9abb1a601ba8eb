/** Tests the turnstile, which makes a newer token wait until older operations have finished. */

import { mkdtempSync, renameSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import * as fc from 'fast-check';
import { describe, expect, it, vi } from 'vitest';
import { MemoryMarks } from '#support/memory-marks.ts';
import { ManualClock } from '../../base/clock.ts';
import { FileMarks } from '../marks/mark-store.ts';
import type { Operation } from './operations.ts';
import { type Acceptance, Turnstile, type TurnstileOptions } from './turnstile.ts';

const held = (token: number) => ({ lock: 'r', token });

const settle = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

const [DRAIN_MS, ABORT_MS] = [100, 50];

function setUp(options?: TurnstileOptions): { clock: ManualClock; turnstile: Turnstile } {
  const clock = new ManualClock();
  const all = { clock, drain: DRAIN_MS, abortTimeout: ABORT_MS, ...options };
  return { clock, turnstile: new Turnstile(new MemoryMarks(), all) };
}

/** Advances the clock until a newer operation gives up on an older one that never finishes. */
async function giveUp(newer: Promise<Acceptance>, clock: ManualClock): Promise<void> {
  newer.catch(() => {});
  for (const ms of [DRAIN_MS, ABORT_MS]) {
    await settle();
    clock.advance(ms);
  }
  await expect(newer).rejects.toMatchObject({ code: 'conflict' });
}

describe('the turnstile', () => {
  it('only accepts a newer token after older operations have finished', async () => {
    const { turnstile } = setUp();
    const older = [await turnstile.enter(held(33), 'r'), await turnstile.enter(held(33), 'r')];
    const order: string[] = [];
    const newer = turnstile.enter(held(34), 'r').then(() => order.push('newer in'));
    for (const each of older) {
      await settle();
      order.push('older out');
      each.leave();
    }
    await newer;
    expect(order).toEqual(['older out', 'older out', 'newer in']);
    await expect(turnstile.enter(held(33), 'r')).rejects.toMatchObject({ code: 'stale-token' });
    await turnstile.enter({ lock: 'another', token: 1 }, 'another');
  });

  it("doesn't leak a listener each time a request gives up waiting for a hung operation", async () => {
    const { clock, turnstile } = setUp();
    const older = await turnstile.enter(held(33), 'r');
    const operations = (globalThis as Record<symbol, unknown>)[Symbol.for('holdfast.operations-1')];
    const { ended } = [...(operations as Set<Operation>)].find(
      ({ signal }) => signal === older.signal,
    )!;
    const { promise } = ended;
    const waits = vi.fn(() => promise);
    Object.defineProperty(ended, 'promise', { get: waits });
    for (let i = 0; i < 5; i++) await giveUp(turnstile.enter(held(34), 'r'), clock);
    expect(waits).toHaveBeenCalledOnce();
    older.leave();
  });

  it('waits for the operations of other guards that share its high-water marks', async () => {
    const root = mkdtempSync(join(tmpdir(), 'holdfast-turnstile-'));
    const memory = new MemoryMarks();
    for (const stores of [
      [memory, memory] as const,
      [FileMarks.open(root), FileMarks.open(root)] as const,
    ]) {
      const clock = new ManualClock();
      const [one, two] = stores.map((marks) => new Turnstile(marks, { clock }));
      const older = await one!.enter(held(33), 'r');
      const newer = two!.enter(held(34), 'r');
      await expect.poll(() => clock.pending).toBe(1);
      older.leave();
      (await newer).leave();
      for (const marks of stores) await marks.close();
    }
    rmSync(root, { recursive: true });
  });

  it('waits for the operations of guards that open the same mark store through another path', async () => {
    const root = mkdtempSync(join(tmpdir(), 'holdfast-turnstile-'));
    const [old, moved] = [join(root, 'old'), join(root, 'moved')];
    const clock = new ManualClock();
    const first = FileMarks.open(old);
    renameSync(old, moved);
    symlinkSync(moved, old);
    const second = FileMarks.open(moved);
    expect(first.directory).not.toBe(second.directory);
    const older = await new Turnstile(first, { clock }).enter(held(33), 'r');
    const newer = new Turnstile(second, { clock }).enter(held(34), 'r');
    await expect.poll(() => clock.pending, { timeout: 10_000 }).toBe(1);
    older.leave();
    (await newer).leave();
    await Promise.all([first.close(), second.close()]);
    rmSync(root, { recursive: true });
  });

  it('waits for the operations of another copy of this module', async () => {
    const { href } = new URL('./turnstile.ts?copy', import.meta.url);
    const copy = (await import(href)) as typeof import('./turnstile.ts');
    expect(copy.Turnstile).not.toBe(Turnstile);
    const [marks, clock] = [new MemoryMarks(), new ManualClock()];
    const older = await new Turnstile(marks, { clock }).enter(held(33), 'r');
    const newer = new copy.Turnstile(marks, { clock }).enter(held(34), 'r');
    await expect.poll(() => clock.pending).toBe(1);
    older.leave();
    (await newer).leave();
  });

  it("waits for another guard's operations under the same lock, even if one guard omits the `lock` option", async () => {
    const [marks, clock] = [new MemoryMarks(), new ManualClock()];
    const byName = new Turnstile(marks, { clock });
    const named = new Turnstile(marks, { clock, lock: 'r' });
    for (const [one, two, token] of [
      [byName, named, 33],
      [named, byName, 43],
    ] as const) {
      const nameOf = (turnstile: Turnstile): string => (turnstile === named ? 'pages' : 'r');
      const older = await one.enter(held(token), nameOf(one));
      const newer = two.enter(held(token + 1), nameOf(two));
      await settle();
      expect(clock.pending).toBe(1);
      older.leave();
      (await newer).leave();
      const late = one.enter(held(token), nameOf(one));
      await expect(late).rejects.toMatchObject({ code: 'stale-token' });
    }
  });

  it('also waits at close for operations that are still waiting to start', async () => {
    const [marks, clock] = [new MemoryMarks(), new ManualClock()];
    const turnstile = new Turnstile(marks, { clock });
    const older = await turnstile.enter(held(33), 'r');
    const newer = new Turnstile(marks, { clock }).enter(held(34), 'r');
    const refused = turnstile.enter(held(32), 'r');
    refused.catch(() => {});
    let isDrained = false;
    const drained = turnstile.close().then(() => {
      isDrained = true;
    });
    older.leave();
    const { leave } = await newer;
    await settle();
    expect(isDrained).toBe(false);
    leave();
    await drained;
    await expect(refused).rejects.toMatchObject({ code: 'stale-token' });
  });

  it('aborts older operations that are still running after `drain`', async () => {
    const { clock, turnstile } = setUp();
    const older = await turnstile.enter(held(33), 'r');
    const newer = turnstile.enter(held(34), 'r');
    newer.catch(() => {});
    await settle();
    clock.advance(DRAIN_MS - 1);
    older.ensure();
    expect(older.signal.aborted).toBe(false);
    clock.advance(1);
    await settle();
    expect(() => older.ensure()).toThrow(
      'Stale fencing token 33: this resource has already seen token 34',
    );
    clock.advance(ABORT_MS);
    await expect(newer).rejects.toMatchObject({
      code: 'conflict',
      outcome: 'rejected',
      message: expect.stringMatching(
        /token 33 on "r" is still running \(since 2025-.*\)\. Try again/,
      ),
    });
    older.leave();
    await turnstile.enter(held(34), 'r');
  });

  it('still rejects older tokens after a newer operation has given up waiting', async () => {
    const [old, young] = [held(33), held(34)];
    const { clock, turnstile } = setUp();
    const older = await turnstile.enter(old, 'r');
    const newer = turnstile.enter(young, 'r', 'single-use');
    await giveUp(newer, clock);
    older.leave();
    await expect(turnstile.enter(old, 'r')).rejects.toMatchObject({
      code: 'stale-token',
      message: expect.stringMatching(
        /Stale fencing token 33: this resource has already seen token 34 from a newer lock holder \(at/,
      ),
    });
    (await turnstile.enter(young, 'r', 'single-use')).leave();
  });

  it('makes `ensure()` throw after the operation has finished', async () => {
    const { turnstile } = setUp();
    const { ensure, leave } = await turnstile.enter(held(33), 'r');
    ensure();
    leave();
    expect(ensure).toThrow('The callback for "r" has already finished. Await all of its steps');
  });

  it('does not use up a single-use token that was rejected because of older operations', async () => {
    const { clock, turnstile } = setUp();
    const older = await turnstile.enter(held(33), 'r');
    const newer = turnstile.enter(held(34), 'r', 'single-use');
    await giveUp(newer, clock);
    older.leave();
    (await turnstile.enter(held(34), 'r', 'single-use')).leave();
    await expect(turnstile.enter(held(34), 'r', 'single-use')).rejects.toMatchObject({
      code: 'stale-token',
    });
  });

  it('rejects an operation if a newer one arrived while it was waiting', async () => {
    const { turnstile } = setUp();
    const first = await turnstile.enter(held(1), 'r');
    const second = turnstile.enter(held(2), 'r');
    second.catch(() => {});
    const third = turnstile.enter(held(3), 'r');
    await settle();
    first.leave();
    await expect(second).rejects.toMatchObject({ code: 'stale-token' });
    (await third).leave();
  });

  it('does not abort operations because of a grant of another backend', async () => {
    const { turnstile } = setUp({ lock: 'all' });
    const grant = { lock: 'all', token: 5, backendId: 'A' };
    const inside = await turnstile.enter(grant, 'a');
    const other = { lock: 'all', token: 9, backendId: 'B' };
    await expect(turnstile.enter(other, 'b')).rejects.toMatchObject({ code: 'backend-mismatch' });
    await turnstile.enter(grant, 'c');
    inside.ensure();
  });

  it('never runs two tokens at the same time, nor an older one after a newer one', async () => {
    await fc.assert(
      fc.property(
        fc.array(fc.record({ token: fc.integer({ min: 1, max: 5 }), turns: fc.nat(4) }), {
          maxLength: 25,
        }),
        async (list) => {
          const { turnstile } = setUp();
          const inside: Acceptance[] = [];
          let newest = 0;
          await Promise.allSettled(
            list.map(async ({ token, turns }) => {
              for (let i = 0; i < turns; i++) await Promise.resolve();
              const admission = await turnstile.enter(held(token), 'r');
              expect(admission.token >= newest).toBe(true);
              newest = admission.token;
              inside.push(admission);
              expect(new Set(inside.map((each) => each.token)).size).toBe(1);
              for (let i = 0; i < turns; i++) await Promise.resolve();
              inside.splice(inside.indexOf(admission), 1);
              admission.leave();
            }),
          ).then((all) => {
            for (const each of all) {
              if (each.status === 'rejected')
                expect(each.reason).toMatchObject({ code: 'stale-token' });
            }
          });
          expect(inside).toEqual([]);
        },
      ),
    );
  });
});
