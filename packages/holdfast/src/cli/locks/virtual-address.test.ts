/**
 * Tests virtual IP addresses with fake tools. `test/experiments/one-holder/gateway.ts` runs two
 * gateways with real addresses.
 */
import { execFile, spawnSync } from 'node:child_process';
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir, uptime } from 'node:os';
import { delimiter, join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { isStopped } from '#support/servers/daemon.ts';
import { eventually } from '#support/waiting.ts';
import { openMemoryBackend } from '../../backend/memory.ts';
import { ManualClock } from '../../base/clock.ts';
import { LockClient } from '../../client/client.ts';
import { command as lead } from './lead.ts';
import { parseVirtualAddress, runBefore, runWithAddresses } from './virtual-address.ts';

test('a virtual address uses the same syntax as `ip address add`', () => {
  expect(parseVirtualAddress('fd00::1/64 dev eth0')).toEqual({
    address: 'fd00::1/64',
    device: 'eth0',
  });
});

test.each([
  '10.0.0.1',
  '10.0.0.1/24',
  '10.0.0/24 dev eth0',
  '10.0.0.1/33 dev eth0',
  '::1/129 dev lo',
])('the address %s is rejected with an example', (text) => {
  expect(() => parseVirtualAddress(text)).toThrow('"10.0.0.1/24 dev eth0"');
});

test("the command is only optional if there's a virtual address", async () => {
  await expect(lead.run(['gateway'])).rejects.toThrow('Missing the command');
});

describe.skipIf(spawnSync('perl', ['-e1']).status !== 0 || !existsSync('/proc/uptime'))(
  'a command with a deadline',
  () => {
    let directory = '';
    const path = (name: string): string => join(directory, name);
    beforeEach(() => {
      directory = mkdtempSync(join(tmpdir(), 'holdfast-address-'));
    });
    afterEach(() => {
      vi.unstubAllEnvs();
      vi.restoreAllMocks();
      rmSync(directory, { recursive: true, force: true });
    });

    test('is told how many seconds are left, minus a safety margin', async () => {
      const write = ['sh', '-c', `echo $0 > ${path('left')}`, 'LIFETIME'];
      expect(await runBefore(uptime() + 9.9, write)).toBeUndefined();
      expect(['6', '7']).toContain(readFileSync(path('left'), 'utf8').trim());
    });

    test('does not start when less than a second is left', async () => {
      expect(await runBefore(uptime() + 2.5, ['touch', path('late')])).toBeUndefined();
      expect(readdirSync(directory)).toEqual([]);
    });

    test('returns the error message if it fails', async () => {
      // A search in PATH would report "Permission denied" if the user may not enter one of its folders.
      expect(await runBefore(uptime() + 60, [path('missing')])).toContain('missing: No such file');
    });

    test("has no effect if it's paused and resumes too late", async () => {
      const script = `echo $$ > ${path('new')}; mv ${path('new')} ${path('pid')}; kill -STOP $$; touch ${path('late')}`;
      const stopped = async (): Promise<number> => {
        await eventually(() => existsSync(path('pid')), 'the process');
        const pid = Number(readFileSync(path('pid'), 'utf8'));
        await eventually(() => isStopped(pid), 'the stop');
        return pid;
      };
      const ran = runBefore(uptime() + 60, ['sh', '-c', script]);
      const pid = await stopped();
      await pause(1_100);
      process.kill(pid, 'SIGCONT');
      await ran;
      expect(existsSync(path('late'))).toBe(false);

      // Control: without the alarm, the paused command still takes effect when it resumes.
      rmSync(path('pid'));
      const ended = new Promise((resolve) => execFile('sh', ['-c', script], resolve));
      process.kill(await stopped(), 'SIGCONT');
      await ended;
      expect(existsSync(path('late'))).toBe(true);
    });

    test("a virtual address that can't be renewed is removed before the lock is released", async () => {
      const ip = `#!/bin/sh
        echo $2 >> ${path('log')}
        [ $2 = delete ] || ! [ -e ${path('broken')} ] || { echo "no such device" >&2; exit 1; }`;
      writeFileSync(path('ip'), ip, { mode: 0o755 });
      writeFileSync(path('arping'), '#!/bin/sh', { mode: 0o755 });
      vi.stubEnv('PATH', `${directory}${delimiter}${process.env.PATH}`);
      const reported = vi.spyOn(console, 'error').mockImplementation(() => {});
      const clock = new ManualClock();
      const options = { clock, ttl: 60_000 };
      await using locks = new LockClient(openMemoryBackend(), options, { ownsBackend: true });
      const grant = await locks.election('gateway').campaign();
      let atEnd = '';
      const untilEnd = (): Promise<void> => {
        writeFileSync(path('broken'), '');
        // Trigger the next renewal.
        clock.advance(20_000);
        return new Promise((resolve) =>
          grant.onEnd(() => {
            atEnd = readFileSync(path('log'), 'utf8');
            resolve();
          }),
        );
      };
      await runWithAddresses(grant, [parseVirtualAddress('10.0.0.1/24 dev eth0')], untilEnd);
      expect(atEnd).toBe('replace\nreplace\ndelete\n');
      expect(reported.mock.calls.join()).toContain('no such device');
    });

    test("reports an address's ARP announcement only if it fails", async () => {
      writeFileSync(path('ip'), '#!/bin/sh', { mode: 0o755 });
      const arping = '#!/bin/sh\n[ $7 = 10.0.0.1 ] || { sleep 0.1; echo "no link" >&2; exit 1; }';
      writeFileSync(path('arping'), arping, { mode: 0o755 });
      vi.stubEnv('PATH', `${directory}${delimiter}${process.env.PATH}`);
      const reported = vi.spyOn(console, 'error').mockImplementation(() => {});
      const options = { clock: new ManualClock(), ttl: 60_000 };
      await using locks = new LockClient(openMemoryBackend(), options, { ownsBackend: true });
      const grant = await locks.election('gateway').campaign();
      const addresses = [1, 2].map((host) => parseVirtualAddress(`10.0.0.${host}/24 dev eth0`));
      const untilReport = () => eventually(() => reported.mock.calls.length > 0, 'the report');
      await runWithAddresses(grant, addresses, untilReport);
      expect(reported.mock.calls).toEqual([
        [expect.stringContaining("Couldn't announce 10.0.0.2/24")],
      ]);
    });
  },
);
