/**
 * Two users share a printer and a charging pad, each under a lock. The network is partitioned: Anna's
 * machine still reaches both devices, but not the authority. No process is paused.
 *
 * Anna's spooler prints a job of three pages, and her charger repeats the command "3000 watts". Neither
 * knows the locks. Her leases expire; Ben prints a job and puts his phone on the pad. Anna's program has
 * noticed that its grants are lost, but the spooler and the charger go on. The pad follows the last
 * command that it received.
 */
import type { Context, Results, Story } from '../scripts/experiment.ts';
import { connect, type Grant } from '../src/index.ts';
import { DeviceClient, guardDevice, startDevice } from './support/device.ts';
import { startCuttableProxy } from './support/partition.ts';
import { startServer } from './support/server.ts';
import { outcomeOf, TTL_MS } from './support/worker.ts';

const ROBOT_WATTS = 3_000;
const PHONE_WATTS = 15;

export const story: Story = {
  about:
    'a printer and a charging pad in a network partition: late commands refused, or carried out',
  async run(context) {
    const server = await startServer(context);
    const results = await runOnce(context, server.port, true);
    const control = await runOnce(context, server.port, false);
    const held =
      results["pages in Ben's job that are not his"] === 0 &&
      results['watts into the phone'] === PHONE_WATTS;
    const broke =
      Number(control["pages in Ben's job that are not his"]) > 0 &&
      control['watts into the phone'] === ROBOT_WATTS;
    return { ok: held && broke && results['late commands refused'] === 2, results, control };
  },
};

async function runOnce(context: Context, authority: number, guarded: boolean): Promise<Results> {
  context.log(guarded ? 'With a guard before each device:' : '\nWithout guards:');
  const [printer, pad] = [await startDevice(context), await startDevice(context)];
  const ports = {
    printer: guarded ? await guardDevice(context, printer, 'printer') : printer.port,
    pad: guarded ? await guardDevice(context, pad, 'pad') : pad.port,
  };
  const take = async (device: keyof typeof ports, grant: Grant): Promise<DeviceClient> => {
    const line = new DeviceClient(ports[device]);
    context.cleanup(() => line.close());
    if (guarded) await line.showGrant(grant);
    return line;
  };

  const partition = await startCuttableProxy(context, authority);
  const anna = await connect(`etcd://127.0.0.1:${partition.port}`, { ttl: TTL_MS, holder: 'anna' });
  const ben = await connect(`etcd://127.0.0.1:${authority}`, { ttl: TTL_MS, holder: 'ben' });
  try {
    const annaGrants = [
      await anna.lock('printer').acquire(),
      await anna.lock('pad').acquire(),
    ] as const;
    const spooler = await take('printer', annaGrants[0]);
    const charger = await take('pad', annaGrants[1]);
    await spooler.send('page anna 1');
    await charger.send(`power ${ROBOT_WATTS}`);
    partition.cut();
    context.log(
      `  anna has tokens ${annaGrants[0].token} and ${annaGrants[1].token}; the network is partitioned`,
    );

    const benGrants = [
      await ben.lock('printer').acquire(),
      await ben.lock('pad').acquire(),
    ] as const;
    context.log(
      `  anna's leases expire; ben has tokens ${benGrants[0].token} and ${benGrants[1].token}`,
    );
    const paper = await take('printer', benGrants[0]);
    await paper.send('page ben 1');
    await (await take('pad', benGrants[1])).send(`power ${PHONE_WATTS}`);

    context.log(
      `  anna's program ${annaGrants[0].held ? 'does not know' : 'knows'} that she lost the lock`,
    );
    const late = [
      await outcomeOf(() => spooler.send('page anna 2')),
      await outcomeOf(() => charger.send(`power ${ROBOT_WATTS}`)),
    ];
    context.log(`  anna's spooler prints the next page: ${late[0]}`);
    context.log(`  anna's charger asks for ${ROBOT_WATTS} watts: ${late[1]}`);
    await paper.send('page ben 2');
    await paper.send('page ben 3');
    context.log(`  the printer: ${printer.lines.join(', ')}; the pad: ${pad.lines.join(', ')}`);
    return {
      "pages in Ben's job that are not his": foreignPages(printer.lines),
      'watts into the phone': Number(pad.lines.at(-1)?.split(' ')[1]),
      'late commands refused': late.filter((verdict) => verdict !== 'done').length,
    };
  } finally {
    partition.heal();
    await anna.close();
    await ben.close();
  }
}

/** Counts the pages of other jobs between the first and the last page of Ben's. */
function foreignPages(lines: readonly string[]): number {
  const job = lines.slice(lines.indexOf('page ben 1'), lines.indexOf('page ben 3'));
  return job.filter((line) => !line.startsWith('page ben')).length;
}
