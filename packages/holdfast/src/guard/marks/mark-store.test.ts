/** Tests storing high-water marks in memory and on disk. */

import {
  appendFileSync,
  existsSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  statSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import * as fc from 'fast-check';
import { afterEach, describe, expect, it, vi } from 'vitest';
import { MemoryMarks } from '#support/memory-marks.ts';
import { ManualClock } from '../../base/clock.ts';
import { ProcessLock } from '../../base/node/process-lock.ts';
import type { TokenRule } from '../fence.ts';
import type { VerifiedGrant } from '../grants/verified-grant.ts';
import { FileMarks } from './mark-store.ts';
import { MarkTable } from './mark-table.ts';

const roots: string[] = [];
const fresh = (): string => {
  roots.push(mkdtempSync(join(tmpdir(), 'holdfast-marks-')));
  return roots.at(-1)!;
};
afterEach(() => {
  for (const root of roots.splice(0)) rmSync(root, { recursive: true, force: true });
});

const grant = (token: number, resource = 'r'): VerifiedGrant => ({
  resource,
  token,
  holder: 'h',
});

describe('stored high-water marks', () => {
  it.skipIf(!existsSync('/dev/shm'))(
    "trigger one warning if they're on a file system that's wiped at restart",
    async () => {
      // The warning is only emitted once per process, so load a fresh copy of the module.
      const { href } = new URL('./mark-table.ts?copy', import.meta.url);
      const copy = (await import(href)) as typeof import('./mark-table.ts');
      const warn = vi.spyOn(process, 'emitWarning').mockReturnValue();
      const path = mkdtempSync('/dev/shm/holdfast-marks-');
      roots.push(path);
      for (let i = 0; i < 2; i++) await copy.MarkTable.openStandalone(path).close();
      const text = expect.stringContaining(
        `${path} are on tmpfs, which is wiped when the machine restarts`,
      );
      expect(warn.mock.calls).toEqual([[text, 'HoldfastWarning']]);
      warn.mockRestore();
    },
  );

  it('reject new resource names from serialized grants when the store is full', async () => {
    const table = MarkTable.openStandalone(fresh());
    const marks = new FileMarks(table);
    const raise = (given: VerifiedGrant) => marks.raise(given, 'reusable', 1);
    await raise(grant(1));
    vi.spyOn(table, 'sizeBytes', 'get').mockReturnValue(2 ** 28);
    await expect(raise(grant(2, 'new'))).rejects.toMatchObject({ code: 'resource-exhausted' });
    expect((await raise(grant(2))).accepted).toBe(true);
    expect((await raise({ ...grant(2, 'new'), ensureHeld() {} })).accepted).toBe(true);
    await marks.close();
  });

  it('are reported as unavailable while another process keeps them locked', async () => {
    const [root, clock] = [fresh(), new ManualClock()];
    const marks = new FileMarks(MarkTable.openStandalone(root, clock));
    const writer = FileMarks.open(root);
    await writer.raise(grant(1), 'reusable', 1);
    await writer.close();
    const [locked, paused] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    const holding = new ProcessLock(root).run(() => {
      locked.resolve();
      return paused.promise;
    });
    await locked.promise;
    const [one, two] = [marks.raise(grant(1), 'reusable', 1), marks.mark('r')].map((each) =>
      each.catch((error) => error),
    );
    await expect.poll(() => clock.pending).toBe(1);
    clock.advance(10_000);
    for (const each of [one, two]) expect(await each).toMatchObject({ code: 'unavailable' });
    paused.resolve();
    await holding;
    expect(await marks.raise(grant(1), 'reusable', 1)).toMatchObject({ accepted: true });
    expect(clock.pending).toBe(0);
    await marks.close();
  });

  it("are advanced in batches by concurrent calls, and one failed call doesn't affect the others", async () => {
    const root = fresh();
    const table = MarkTable.open(root);
    const marks = new FileMarks(table);
    const names = Array.from({ length: 1_000 }, (_, i) => `r${i}`);
    const raised = names.map((name) => marks.raise(grant(5, name), 'single-use', 1));
    const repeated = marks.raise(grant(5, 'r999'), 'single-use', 1);
    const failed = table.update((at) => {
      at.put('dropped', 1);
      throw new Error('no');
    });
    await expect(failed).rejects.toThrow('no');
    expect((await Promise.all(raised)).every(({ accepted }) => accepted)).toBe(true);
    expect(await repeated).toMatchObject({ accepted: false });
    await marks.close();
    expect(readFileSync(join(root, 'marks'), 'utf8').split('\n').length).toBeLessThan(10);
    const again = MarkTable.open(root);
    expect(await again.read((at) => at.get('dropped'))).toBeUndefined();
    expect(await new FileMarks(again).mark('r999')).toMatchObject({ token: 5 });
    await again.close();
  });

  it('apply to every resource that shares the same lock', async () => {
    for (const store of [new MemoryMarks(), FileMarks.open(fresh())]) {
      const raise = async (token: number, resource: string, rule: TokenRule = 'reusable') =>
        (await store.raise({ ...grant(token, resource), lockMark: 'all' }, rule, 1)).accepted;
      expect(await raise(9, 'a')).toBe(true);
      expect(await raise(5, 'b')).toBe(false);
      // The single-use rule applies to each resource separately, not to the lock as a whole.
      expect([await raise(9, 'b', 'single-use'), await raise(9, 'c', 'single-use')]).toEqual([
        true,
        true,
      ]);
      expect(await raise(9, 'b', 'single-use')).toBe(false);
      await store.close();
    }
  });

  it("reject a second backend's grant, even for a new resource", async () => {
    for (const store of [new MemoryMarks(), FileMarks.open(fresh())]) {
      const onReject = vi.fn();
      const raise = (backendId: string, name: string) =>
        store.raise({ ...grant(5, name), backendId, onReject }, 'reusable', 1);
      await raise('real', 'old');
      await expect(raise('other', 'new')).rejects.toMatchObject({ code: 'backend-mismatch' });
      expect(onReject).toHaveBeenCalledOnce();
      expect(await raise('real', 'new')).toMatchObject({ accepted: true });
      await store.close();
    }
  });

  it('are pruned when unused, and their old tokens are still rejected', async () => {
    const root = fresh();
    const marks = FileMarks.open(root, { markRetention: '4d' });
    const raise = (token: number, name: string, day: number) =>
      marks.raise(grant(token, name), 'reusable', Date.UTC(2026, 0, day));
    for (const [name, token] of Object.entries({ busy: 3, idle: 9, lower: 7, invented: 2 ** 52 }))
      await raise(token, name, 1);
    await raise(3, 'busy', 4);
    expect(await marks.mark('lower')).toMatchObject({ token: 7 });
    await raise(20, 'other', 7);
    expect(await raise(8, 'idle', 7)).toMatchObject({ accepted: false, mark: { isFloor: true } });
    expect(await raise(3, 'busy', 7)).toMatchObject({ accepted: true });
    expect(await raise(10, 'idle', 7)).toMatchObject({ accepted: true });
    await marks.close();
    // A guard without `markRetention` also enforces the lower bound.
    const again = FileMarks.open(root);
    expect(await again.mark('lower')).toEqual({ token: 9, isFloor: true });
    await again.close();
  });

  it("are pruned even if they're ahead of the clock, as long as witnesses have certified them", async () => {
    const marks = FileMarks.open(fresh(), { markRetention: '4d' });
    const raise = (token: number, name: string, day: number) =>
      marks.raise(
        { ...grant(token, name), certifiedBy: 'all' },
        'reusable',
        Date.UTC(2026, 0, day),
      );
    await raise(2 ** 52, 'idle', 1);
    await raise(2 ** 52 + 1, 'other', 7);
    expect(await marks.mark('idle')).toEqual({ token: 2 ** 52, isFloor: true });
    await marks.close();
  });

  it('are reported as corrupt if their file is empty', async () => {
    const root = fresh();
    const marks = FileMarks.open(root);
    await marks.raise(grant(9), 'reusable', 1);
    await marks.close();
    truncateSync(join(root, 'marks'), 0);
    const again = FileMarks.open(root);
    await expect(again.raise(grant(5), 'reusable', 1)).rejects.toMatchObject({ code: 'corrupt' });
    await again.close();
  });

  it('follow the fencing rule, both in memory and on disk', async () => {
    const attempts = fc.array(
      fc.record({
        token: fc.integer({ min: 1, max: 6 }),
        rule: fc.constantFrom<TokenRule>('reusable', 'single-use'),
        resource: fc.constantFrom('a', 'b'),
      }),
      { maxLength: 12 },
    );
    await fc.assert(
      fc.property(attempts, async (list) => {
        for (const store of [new MemoryMarks(), FileMarks.open(fresh())]) {
          const marks = { a: 0, b: 0 };
          for (const { token, rule, resource } of list) {
            const before = marks[resource as 'a'];
            const accepted = rule === 'reusable' ? token >= before : token > before;
            const expected = { accepted, mark: Math.max(before, token) };
            const verdict = await store.raise(grant(token, resource), rule, 1);
            expect(verdict.accepted).toBe(expected.accepted);
            expect(verdict.mark.token).toBe(expected.mark);
            marks[resource as 'a'] = expected.mark;
          }
          expect((await store.mark('a')).token).toBe(marks.a);
          await store.close();
        }
      }),
      { numRuns: 20 },
    );
  });

  it('survive being closed and reopened', async () => {
    const root = fresh();
    const first = FileMarks.open(root);
    await first.raise(grant(34), 'reusable', 7);
    await first.close();
    const second = FileMarks.open(root);
    expect(await second.mark('r')).toEqual({ token: 34, holder: 'h', atMs: 7 });
    expect((await second.raise(grant(33), 'reusable', 8)).accepted).toBe(false);
    await second.close();
  });

  it("are shared by all stores on a directory, and closing one store twice doesn't close the others", async () => {
    const root = join(fresh(), 'my dir');
    const [one, two] = [FileMarks.open(root), FileMarks.open(pathToFileURL(root).href)];
    await one.raise(grant(34), 'reusable', 7);
    expect((await two.raise(grant(33), 'reusable', 8)).accepted).toBe(false);
    await two.raise(grant(35), 'reusable', 8);
    expect((await one.raise(grant(34), 'reusable', 9)).accepted).toBe(false);
    await one.close();
    await one.close();
    await expect(one.mark('r')).rejects.toMatchObject({ code: 'closed' });
    expect((await two.mark('r')).token).toBe(35);
    await two.close();
  });

  it('can be closed while another process holds their lock', async () => {
    const root = fresh();
    const marks = FileMarks.open(root);
    const lock = new ProcessLock(root);
    let release = (): void => {};
    const held = new Promise<void>((resolve) => {
      release = resolve;
    });
    const holding = lock.run(() => held);
    const raise = marks.raise(grant(1), 'reusable', 7);
    const refused = expect(raise).rejects.toMatchObject({ code: 'closed', outcome: 'rejected' });
    await marks.close();
    await refused;
    release();
    await holding;
    await lock.close();
  });

  it('keep their file small', async () => {
    const root = fresh();
    const marks = FileMarks.open(root);
    for (let token = 1; token <= 1_200; token++) await marks.raise(grant(token), 'reusable', 7);
    await marks.close();
    expect(statSync(join(root, 'marks')).size).toBeLessThan(50_000);
    expect(await markIn(root)).toBe(1_200);
  }, 60_000);
});

async function markIn(root: string): Promise<number> {
  const marks = FileMarks.open(root);
  try {
    return (await marks.mark('r')).token;
  } finally {
    await marks.close();
  }
}

/** Creates a file with a high-water mark that was advanced to 33 and then to 34. */
async function raised(): Promise<{ root: string; file: string; text: string }> {
  const root = fresh();
  const marks = FileMarks.open(root);
  for (const token of [33, 34]) await marks.raise(grant(token), 'reusable', 7);
  await marks.close();
  const file = join(root, 'marks');
  return { root, file, text: readFileSync(file, 'utf8') };
}

describe('a mark file', () => {
  it('loses at most its last line when a crash interrupts a write', async () => {
    const { root, file, text } = await raised();
    const last = text.lastIndexOf('\n', text.length - 2) + 1;
    for (let at = last; at < text.length; at++) {
      const [before, behind] = [text.slice(0, at), text.slice(at + 1)];
      const zeros = (length: number): string => '\0'.repeat(length);
      // A power failure can also leave blocks of zeros.
      const start = text.slice(0, last) + zeros(at + 1 - last);
      const ends = [before, before + zeros(text.length - at), before + zeros(500), start + behind];
      for (const left of ends) {
        writeFileSync(file, left);
        expect(await markIn(root)).toBe(33);
      }
    }
    const marks = FileMarks.open(root);
    await marks.raise(grant(35), 'reusable', 8);
    await marks.close();
    expect(await markIn(root)).toBe(35);
  });

  it('is reported as corrupt when any bit has changed, even in the last line', async () => {
    const { root, file, text } = await raised();
    for (let i = text.length - 1; i >= 0; i -= 3) {
      const bytes = Buffer.from(text);
      bytes[i]! ^= 1 << (i % 7);
      writeFileSync(file, bytes);
      await expect(markIn(root)).rejects.toThrow(/corrupt|Upgrade/);
    }
  });

  it('is rejected when a newer version wrote it', async () => {
    const { root, file, text } = await raised();
    writeFileSync(file, text.replace('format 1', 'format 2'));
    await expect(markIn(root)).rejects.toMatchObject({ code: 'unsupported' });
  });

  it.each([
    ['deleted', (file: string) => rmSync(file)],
    ['cut off', (file: string) => truncateSync(file, 40)],
  ])('is reported as damaged by every later call when it is %s during use', async (_, damage) => {
    const { root, file } = await raised();
    for (const use of ['mark', 'raise']) {
      const marks = FileMarks.open(root);
      // After it advances a mark, the guard keeps the file's lock for a while and doesn't reread
      // the file.
      if (use === 'mark') await marks.mark('r');
      else await marks.raise(grant(35), 'reusable', 8);
      const intact = readFileSync(file);
      damage(file);
      for (const token of [36, 5]) {
        const raise = marks.raise(grant(token), 'reusable', 8);
        await expect(raise).rejects.toMatchObject({ code: 'corrupt' });
      }
      await expect(marks.mark('r')).rejects.toMatchObject({ code: 'corrupt' });
      await marks.close();
      writeFileSync(file, intact);
    }
  });

  it("is reported as corrupt if it's deleted and another process recreates it", async () => {
    const { root, file } = await raised();
    const [one, two] = [FileMarks.open(root), FileMarks.open(root)];
    await one.mark('r');
    rmSync(file);
    for (const resource of ['s', 'r']) await two.raise(grant(5, resource), 'reusable', 8);
    await expect(one.raise(grant(5), 'reusable', 8)).rejects.toMatchObject({ code: 'corrupt' });
    for (const each of [one, two]) await each.close();
  });

  it('is read correctly while another process is writing a line', async () => {
    const { root, file, text } = await raised();
    const marks = FileMarks.open(root);
    expect((await marks.mark('r')).token).toBe(34);
    appendFileSync(file, text.slice(-40, -20));
    expect((await marks.mark('r')).token).toBe(34);
    await marks.raise(grant(35), 'reusable', 8);
    await marks.close();
    expect(await markIn(root)).toBe(35);
  });
});
