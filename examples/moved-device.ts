/**
 * A virtual machine moves to another host while its old host is frozen. Both hosts write to the same
 * network disk: first a journal entry, then the sectors that the entry announces. The old host is frozen
 * between the two. The new host takes over and writes. Then the old host resumes, with an open
 * connection and sectors left to write.
 *
 * The disk is a plain byte device and cannot compare tokens. The stream guard holds the only connection
 * to it, and admits the newest token.
 */
import type { Context, Results, Story } from '../scripts/experiment.ts';
import { DeviceClient, guardDevice, startDevice } from './support/device.ts';
import {
  isWorker,
  openAuthority,
  outcomeOf,
  overtake,
  runWorker,
  Worker,
} from './support/worker.ts';

export const story: Story = {
  about: 'a disk that two hosts use while one of them is frozen: a valid journal, or a broken one',
  async run(context) {
    const authority = await openAuthority(context);
    const hosts = await Worker.startAll(
      context,
      import.meta.url,
      authority,
      'old-host',
      'new-host',
    );
    const results = await runOnce(context, hosts, true);
    const control = await runOnce(context, hosts, false);
    const ok = results['sectors that break the journal'] === 0;
    const broke = Number(control['sectors that break the journal']) > 0;
    return { ok: ok && broke && results['late writes refused'] === 1, results, control };
  },
};

type Hosts = Readonly<Record<'old-host' | 'new-host', Worker>>;

async function runOnce(context: Context, hosts: Hosts, guarded: boolean): Promise<Results> {
  context.log(guarded ? 'Through the guard:' : '\nStraight to the disk:');
  const disk = await startDevice(context);
  const port = guarded ? await guardDevice(context, disk, 'disk') : disk.port;
  const { 'old-host': old, 'new-host': next } = hosts;
  const details = { port, guarded, lock: guarded ? 'disk' : 'disk of the control' };
  const { refused } = await overtake(context, old, next, 'work', details);
  for (const line of disk.lines) context.log(`    on the disk: ${line}`);
  return {
    'sectors that break the journal': foreignSectors(disk.lines),
    'late writes refused': refused ? 1 : 0,
  };
}

/**
 * Counts the sectors that come from another host than the last journal entry. An entry without its
 * sectors is valid: recovery skips it.
 */
function foreignSectors(written: readonly string[]): number {
  let owner = '';
  let count = 0;
  for (const line of written) {
    const [word, host = ''] = line.split(' ');
    if (word === 'journal') owner = host;
    else if (host !== owner) count++;
  }
  return count;
}

if (isWorker) {
  await runWorker({
    work: async ({ hf, name, pause }, { port, guarded, lock, pause: pauses }) => {
      const grant = await hf.lock(String(lock)).acquire();
      const { token } = grant;
      const line = new DeviceClient(Number(port));
      const verdict = await outcomeOf(async () => {
        if (guarded) await line.showGrant(grant);
        await line.send(`journal ${name}: sectors 1 and 2 follow`);
        if (pauses) pause({ token });
        await line.send(`sector ${name}: 1`);
        await line.send(`sector ${name}: 2`);
      });
      line.close();
      await grant.release();
      return { token, verdict };
    },
  });
}
