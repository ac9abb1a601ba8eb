/**
 * Two machines work for a week without a connection, and are merged afterwards. Do they need a lock? The kernel modules and the
 * SSH keys do not: replicated sets merge them. The seats of a theatre need none while each machine sells from its own share. Only
 * one machine may make the nightly backup: that needs a leader, and so a connection.
 *
 * In the control, the newer file replaces the older one, each machine sells all seats that it knows of, and each one that hears
 * nothing of the other makes the backup.
 */
import { generateKeyPairSync } from 'node:crypto';
import { chmodSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Context, Results, Story } from '../scripts/experiment.ts';
import { GrowOnlySet, ObservedRemoveSet } from '../src/client/offline/index.ts';
import { type Client, connect } from '../src/index.ts';
import { eventually } from '../test/support/waiting.ts';
import { startCuttableProxy } from './support/partition.ts';
import { startServer } from './support/server.ts';
import { TTL_MS } from './support/worker.ts';

const SEATS = 10;
/** How many people want a seat at each machine. */
const CUSTOMERS = 8;
const MODULES = 'etc/modules-load.d/office.conf';
const KEYS = 'home/admin/.ssh/authorized_keys';

export const story: Story = {
  about: 'kernel modules, SSH keys, seats and a leader on two machines that are offline for a week',
  async run(context) {
    const results = await workOffline(context);
    const control = workCarelessly(context);
    const right = {
      modules: 3,
      'SSH keys of people who left': 0,
      'seats sold twice': 0,
      leaders: 1,
    };
    const ok = Object.entries(right).every(([name, value]) => results[name] === value);
    const broke = Object.entries(right).every(([name, value]) => control[name] !== value);
    return { ok: ok && broke, results, control };
  },
};

async function workOffline(context: Context): Promise<Results> {
  context.log('With two sets, a stock and an election:');
  const anna = newKey('anna');
  const [berlin, rome] = ['berlin', 'rome'].map((name) => join(context.scratch, name)) as [
    string,
    string,
  ];
  const modules = [new GrowOnlySet(['overlay']), new GrowOnlySet(['overlay'])] as const;
  const keys = [new ObservedRemoveSet(), new ObservedRemoveSet()] as const;
  keys[0].add(anna);
  keys[1].merge(keys[0]);

  const server = await startServer(context);
  const network = await startCuttableProxy(context, server.port);
  const open = (holder: string, port: number): Promise<Client> =>
    connect(`etcd://127.0.0.1:${port}`, { holder, ttl: TTL_MS, log: () => {} });
  await using here = await open('berlin', network.port);
  await using there = await open('rome', server.port);
  await here.stock('seats').add(SEATS);
  const shares = [
    await here.stock('seats').share(SEATS / 2),
    await there.stock('seats').share(SEATS / 2),
  ];
  const leadership = await here.election('backup').campaign();
  context.log(`  berlin makes the backups; each machine has a share of ${shares[0]!.size} seats`);

  network.cut();
  context.log('  berlin loses its connection');
  modules[0].add('br_netfilter');
  modules[1].add('wireguard');
  keys[0].remove(anna);
  keys[1].add(newKey('ben'));
  const sold = shares.map((share) => {
    let seats = 0;
    while (seats < CUSTOMERS && share.take()) seats++;
    return seats;
  });
  context.log(
    `  anna leaves the company, ben joins it; berlin sells ${sold[0]} seats, rome ${sold[1]}`,
  );
  const next = await there.election('backup').campaign();
  await eventually(() => !leadership.held, 'berlin to notice');
  context.log(`  rome makes the backups, token ${next.token}; berlin knows that it no longer does`);
  const leaders = [leadership, next].filter(({ held }) => held).length;

  network.heal();
  for (const set of [modules, keys] as const) {
    set[0].merge(set[1] as never);
    set[1].merge(set[0] as never);
  }
  for (const [i, root] of [berlin, rome].entries()) {
    writeLines(root, MODULES, modules[i]!);
    writeLines(root, KEYS, keys[i]!);
  }
  return report(context, berlin, { sold: sold[0]! + sold[1]!, leaders, anna });
}

function workCarelessly(context: Context): Results {
  context.log('\nWith files that replace each other, and no connection:');
  const root = join(context.scratch, 'careless');
  const [anna, ben] = [newKey('anna'), newKey('ben')];
  // Berlin has removed Anna's key. Rome's files are newer, and replace those of Berlin.
  writeLines(root, MODULES, ['br_netfilter', 'overlay']);
  writeLines(root, KEYS, []);
  writeLines(root, MODULES, ['overlay', 'wireguard']);
  writeLines(root, KEYS, [anna, ben]);
  const sold = 2 * Math.min(CUSTOMERS, SEATS);
  // Neither machine hears the other one, so both make the backup.
  return report(context, root, { sold, leaders: 2, anna });
}

interface Outcome {
  readonly sold: number;
  readonly leaders: number;
  readonly anna: string;
}

/** Reads what the machine would read at its next start. */
function report(context: Context, root: string, { sold, leaders, anna }: Outcome): Results {
  const [modules, keys] = [MODULES, KEYS].map((path) => readLines(root, path)) as [
    string[],
    string[],
  ];
  context.log(`  ${MODULES}: ${modules.join(', ')}`);
  context.log(`  ${KEYS}: ${keys.map((key) => key.split(' ').at(-1)).join(', ')}`);
  context.log(`  ${sold} of ${SEATS} seats are sold; machines that make backups: ${leaders}`);
  return {
    modules: modules.length,
    'SSH keys of people who left': keys.includes(anna) ? 1 : 0,
    'seats sold twice': Math.max(0, sold - SEATS),
    leaders,
  };
}

/** Makes a real key in the format of OpenSSH. */
function newKey(owner: string): string {
  const { publicKey } = generateKeyPairSync('ed25519');
  const field = (bytes: Buffer): Buffer => {
    const length = Buffer.alloc(4);
    length.writeUInt32BE(bytes.length);
    return Buffer.concat([length, bytes]);
  };
  const raw = publicKey.export({ type: 'spki', format: 'der' }).subarray(-32);
  const blob = Buffer.concat([field(Buffer.from('ssh-ed25519')), field(raw)]);
  return `ssh-ed25519 ${blob.toString('base64')} ${owner}`;
}

function writeLines(root: string, path: string, lines: Iterable<string>): void {
  const file = join(root, path);
  mkdirSync(join(file, '..'), { recursive: true });
  writeFileSync(file, [...lines].map((line) => `${line}\n`).join(''));
  // sshd ignores keys that others can write.
  chmodSync(file, 0o600);
}

function readLines(root: string, path: string): string[] {
  return readFileSync(join(root, path), 'utf8').split('\n').slice(0, -1);
}
