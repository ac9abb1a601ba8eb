/** Tests linking abort signals, and waiting on them without leaking listeners. */

import { describe, expect, test } from 'vitest';
import { abortable, linkAbort, onAbort } from './abort.ts';

/** A signal that counts its listeners. */
function counted() {
  const controller = new AbortController();
  const { signal } = controller;
  let listeners = 0;
  const add = signal.addEventListener.bind(signal);
  const remove = signal.removeEventListener.bind(signal);
  signal.addEventListener = ((...args: Parameters<typeof add>) => {
    listeners++;
    add(...args);
  }) as typeof add;
  signal.removeEventListener = ((...args: Parameters<typeof remove>) => {
    listeners--;
    remove(...args);
  }) as typeof remove;
  return { controller, signal, listeners: () => listeners };
}

describe('a linked abort', () => {
  test('aborts with the reason of whichever parent aborts first', () => {
    const [a, b] = [new AbortController(), new AbortController()];
    const link = linkAbort(a.signal, undefined, b.signal);
    b.abort('b');
    a.abort('a');
    expect(link.signal.reason).toBe('b');
  });

  test('starts out aborted if a parent is already aborted', () => {
    expect(linkAbort(AbortSignal.abort('gone')).signal.reason).toBe('gone');
  });

  test('can be aborted without affecting its parents', () => {
    const parent = new AbortController();
    linkAbort(parent.signal).controller.abort('mine');
    expect(parent.signal.aborted).toBe(false);
  });

  test("removes its listener from a long-lived parent when it's unlinked or aborted", () => {
    const parent = counted();
    for (let i = 0; i < 100; i++) linkAbort(parent.signal).unlink();
    expect(parent.listeners()).toBe(0);
    const link = linkAbort(parent.signal);
    link.unlink();
    link.unlink();
    expect(parent.listeners()).toBe(0);
    const early = linkAbort(parent.signal, AbortSignal.abort());
    expect([early.signal.aborted, parent.listeners()]).toEqual([true, 0]);
  });

  test("ignores its parents once it's unlinked", () => {
    const parent = new AbortController();
    const link = linkAbort(parent.signal);
    link.unlink();
    parent.abort();
    expect(link.signal.aborted).toBe(false);
  });
});

describe('an abortable wait', () => {
  test('settles with the promise that it wraps, and removes its listener', async () => {
    const { signal, listeners } = counted();
    expect(await abortable(Promise.resolve(7), signal)).toBe(7);
    await expect(abortable(Promise.reject(new Error('no')), signal)).rejects.toThrow('no');
    await Promise.resolve();
    expect(listeners()).toBe(0);
  });

  test('rejects immediately with the abort reason, and ignores how the promise settles', async () => {
    const controller = new AbortController();
    let fail: (error: Error) => void = () => {};
    const work = new Promise<never>((_, reject) => {
      fail = reject;
    });
    const wait = abortable(work, controller.signal);
    controller.abort(new Error('stop'));
    await expect(wait).rejects.toThrow('stop');
    fail(new Error('too late'));
    await expect(abortable(Promise.reject(new Error('x')), controller.signal)).rejects.toThrow(
      'stop',
    );
  });
});

test('shares one listener among calls with the same signal, and removes it after the last call', () => {
  const { controller, signal, listeners } = counted();
  const called: number[] = [];
  const forget = Array.from({ length: 20 }, (_, i) => onAbort(signal, () => called.push(i)));
  expect(listeners()).toBe(1);
  for (const one of forget.slice(2)) one();
  expect(listeners()).toBe(1);
  controller.abort();
  expect(called).toEqual([0, 1]);
  const other = counted();
  onAbort(other.signal, () => {})();
  expect(other.listeners()).toBe(0);
});
