/**
 * People sign up at three servers, and each user name may have one owner. The network is partitioned: the server in Berlin reaches
 * neither the other servers nor the authority.
 *
 * With `hf.once` Berlin cannot confirm a name during the partition. It asks its visitors to wait, and tries again until it gets an
 * answer. In the control, each server looks into its own copy of the user table, which receives the rows of the others later.
 */
import type { Context, Results, Story } from '../scripts/experiment.ts';
import { type Client, connect, HoldfastError } from '../src/index.ts';
import { startCuttableProxy } from './support/partition.ts';
import { startServer } from './support/server.ts';

const CITIES = ['berlin', 'paris', 'rome'] as const;
type City = (typeof CITIES)[number];
/** The names that people want in each city. Only Berlin has a Dora. */
const WANTED: Readonly<Record<City, readonly string[]>> = {
  berlin: ['ada', 'ben', 'dora'],
  paris: ['ada', 'ben', 'cleo'],
  rome: ['ada', 'cleo'],
};
const NAMES = [...new Set(Object.values(WANTED).flat())];
const PATIENCE_MS = 300;

/** The names that each city has confirmed to a visitor. */
type Confirmed = Readonly<Record<City, Set<string>>>;

export const story: Story = {
  about: 'sign-up at three servers in a network partition: each name has one owner, or several',
  async run(context) {
    const results = await signUpOnce(context);
    const control = signUpLocally(context);
    const right =
      results['names with several owners'] === 0 && results['names with one owner'] === 4;
    return { ok: right && Number(control['names with several owners']) > 0, results, control };
  },
};

async function signUpOnce(context: Context): Promise<Results> {
  context.log('With hf.once:');
  const server = await startServer(context);
  const partition = await startCuttableProxy(context, server.port);
  const join = (city: City): Promise<Client> => {
    const port = city === 'berlin' ? partition.port : server.port;
    return connect(`etcd://127.0.0.1:${port}`, { holder: city, log: () => {} });
  };
  const clients = {
    berlin: await join('berlin'),
    paris: await join('paris'),
    rome: await join('rome'),
  };
  const confirmed = noNames();
  // The visitor in Berlin has sent the form before the partition, so the first request may arrive late.
  partition.cut();
  context.log('  berlin is cut off');
  const waiting: string[] = [];
  await Promise.all(
    CITIES.flatMap((city) =>
      WANTED[city].map(async (name) => {
        const patience = city === 'berlin' ? PATIENCE_MS : undefined;
        const answer = await claim(clients[city], name, city, patience);
        context.log(`  ${city}: "${name}" ${answer}`);
        if (answer === 'is yours') confirmed[city].add(name);
        if (answer === 'has to wait') waiting.push(name);
      }),
    ),
  );
  partition.heal();
  context.log('  berlin is connected again');
  for (const name of waiting) {
    const answer = await claim(clients.berlin, name, 'berlin');
    context.log(`  berlin: "${name}" ${answer}`);
    if (answer === 'is yours') confirmed.berlin.add(name);
  }
  for (const client of Object.values(clients)) await client.close();
  return countOwners(confirmed);
}

type Answer = 'is yours' | 'is taken' | 'has to wait';

/** An account is the name and the city, so the same visitor may ask again. */
async function claim(hf: Client, name: string, city: City, wait?: number): Promise<Answer> {
  try {
    await hf.unique(`user/${name}`).claim(`${name} of ${city}`, { wait });
    return 'is yours';
  } catch (error) {
    if (HoldfastError.is(error, 'taken')) return 'is taken';
    if (HoldfastError.is(error, 'unavailable')) return 'has to wait';
    throw error;
  }
}

function signUpLocally(context: Context): Results {
  context.log('\nWith a copy of the user table in each city:');
  const confirmed = noNames();
  // Paris and Rome exchange their rows at once, and Berlin's table gets them after the partition.
  for (const city of CITIES) {
    const visible = city === 'berlin' ? ['berlin' as const] : (['paris', 'rome'] as const);
    for (const name of WANTED[city]) {
      const isTaken = visible.some((other) => confirmed[other].has(name));
      if (!isTaken) confirmed[city].add(name);
      context.log(`  ${city}: "${name}" ${isTaken ? 'is taken' : 'is yours'}`);
    }
  }
  return countOwners(confirmed);
}

function noNames(): Confirmed {
  return { berlin: new Set(), paris: new Set(), rome: new Set() };
}

function countOwners(confirmed: Confirmed): Results {
  const owners = NAMES.map((name) => CITIES.filter((city) => confirmed[city].has(name)).length);
  return {
    'names with one owner': owners.filter((count) => count === 1).length,
    'names with several owners': owners.filter((count) => count > 1).length,
    'names without an owner': owners.filter((count) => count === 0).length,
  };
}
