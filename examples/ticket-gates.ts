/**
 * Each ticket admits one person. Each ticket has a copy, which is shown at the other of two gates. A gate
 * asks the office whether a ticket is valid, and asks again when the answer is lost.
 *
 * Without tokens the office cannot tell a repeated request from a request of the other gate. A gate that
 * receives "used" after a lost answer has two choices. If it believes the answer, it may turn away a
 * valid ticket. If it takes the first request for its own, it may admit the copy. With the token of its
 * grant each request is identified, so the office answers a repeated one as it did the first time.
 */
import { createServer, type IncomingMessage } from 'node:http';
import { join } from 'node:path';
import type { Context, Results, Story } from '../scripts/experiment.ts';
import { type Random, seededRandom } from '../src/base/random.ts';
import { guardJobs } from '../src/guard/job.ts';
import { type Client, connect } from '../src/index.ts';
import { listen } from '../test/support/listening.ts';
import { openAuthority } from './support/worker.ts';

const TICKETS = 24;
/** The share of the office's answers that are lost. */
const LOSS_RATE = 0.4;
const GATES = ['north', 'south'] as const;

export const story: Story = {
  about:
    'gates that repeat requests after lost answers: a ticket admits one person, or two, or none',
  async run(context) {
    context.log(
      `${TICKETS} tickets, each shown at two gates; ${LOSS_RATE * 100} % of the answers are lost`,
    );
    const results = await admitAll(context, await guardedOffice(context), 'use the token');
    const strict = await admitAll(context, plainOffice(), 'believe it');
    const trusting = await admitAll(context, plainOffice(), 'assume it was mine');
    const control: Results = {
      'persons let in': `${strict.in} or ${trusting.in}`,
      'tickets that let two in': trusting.twice,
      'tickets that let no one in': strict.unused,
    };
    context.log(
      'without tokens a gate believes the answer "used", or takes the first request for its own',
    );
    const held = results.twice === 0 && results.unused === 0;
    return {
      ok: held && strict.unused > 0 && trusting.twice > 0,
      results: {
        'persons let in': String(results.in),
        'tickets that let two in': results.twice,
        'tickets that let no one in': results.unused,
      },
      control,
    };
  },
};

/** What a gate does when it receives "used" after a lost answer. */
type Policy = 'use the token' | 'believe it' | 'assume it was mine';
type Answer = 'in' | 'used';
/** Decides about one request of a gate. */
type Office = (ticket: string, token: string) => Promise<Answer>;

/** Keeps a job record for each ticket, finished by the first token that shows it. That token is always admitted. */
async function guardedOffice({ scratch, cleanup }: Context): Promise<Office> {
  const guard = await guardJobs(join(scratch, 'tickets'));
  cleanup(() => guard.close());
  return (ticket, token) =>
    guard.enter(token, async (jobs) => {
      const start = await jobs.start(ticket);
      if (start.state === 'done') return start.result === token ? 'in' : 'used';
      await jobs.finish(ticket, token);
      return 'in';
    });
}

/** Keeps a set of used tickets, without tokens. */
function plainOffice(): Office {
  const used = new Set<string>();
  return async (ticket) => {
    if (used.has(ticket)) return 'used';
    used.add(ticket);
    return 'in';
  };
}

async function admitAll(context: Context, office: Office, policy: Policy) {
  const random = seededRandom(context.seed);
  const url = await open(context, office, random);
  const authority = policy === 'use the token' ? await openAuthority(context) : undefined;
  const letIn = new Map<string, number>();
  await Promise.all(
    GATES.map(async (name) => {
      const hf = authority ? await connect(authority, { holder: name }) : undefined;
      for (let i = 0; i < TICKETS; i++) {
        const ticket = `ticket-${i}`;
        const opened = await scan(url, ticket, policy, hf);
        if (opened) letIn.set(ticket, (letIn.get(ticket) ?? 0) + 1);
      }
      await hf?.close();
    }),
  );
  const persons = [...letIn.values()];
  return {
    in: persons.reduce((sum, count) => sum + count, 0),
    twice: persons.filter((count) => count > 1).length,
    unused: TICKETS - persons.length,
  };
}

/** Returns whether the gate admits the person with this ticket. */
async function scan(url: string, ticket: string, policy: Policy, hf: Client | undefined) {
  const grant = await hf?.lock(ticket).acquire();
  const token = String(grant);
  try {
    for (let attempt = 1; ; attempt++) {
      const answer = await ask(url, ticket, token);
      if (answer === undefined) continue;
      if (answer === 'in') return true;
      return policy === 'assume it was mine' && attempt > 1;
    }
  } finally {
    await grant?.release();
  }
}

/** Returns undefined when the answer was lost. The office may have recorded the ticket all the same. */
async function ask(url: string, ticket: string, token: string): Promise<Answer | undefined> {
  const headers = { 'holdfast-token': token, connection: 'close' };
  const response = await fetch(`${url}/${ticket}`, { method: 'POST', headers }).catch(() => {});
  return (await response?.text()) as Answer | undefined;
}

/** Serves the office over a network that loses answers, but no requests. */
async function open(context: Context, office: Office, random: Random): Promise<string> {
  const server = createServer(async (request: IncomingMessage, response) => {
    const token = String(request.headers['holdfast-token']);
    const answer = await office(request.url!.slice(1), token);
    if (random.next() < LOSS_RATE) response.destroy();
    else response.end(answer);
  });
  return await listen(context, server);
}
