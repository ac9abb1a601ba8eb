/** Webhooks for one account run one at a time and in order, without holding up another account. */
import { isFinished, type Story, type StoryRun, until } from './story.ts';

const EVENTS = [1, 2, 3, 4, 5];

export const orderingKey: Story = {
  id: 'ordering-key',
  title: 'Jobs wait on an ordering key',
  summary:
    "Webhooks for the same account have to run one at a time, in order. They wait for each other even though workers are free, but another account's webhook runs right away.",
  buttons: { 'Send a burst of webhooks': sendWebhooks },
};

async function sendWebhooks({ number, holdfast, pool, signal, say }: StoryRun): Promise<void> {
  const webhooks = holdfast.defineJob<{ account: string; event: number }>('webhook');
  const [busy, other] = [`account-${2 * number - 1}`, `account-${2 * number}`];
  const events = [
    ...EVENTS.map((event) => ({ account: busy, event })),
    { account: other, event: 1 },
  ];
  const jobs = events.map((payload) => ({
    id: `${payload.account}/event-${payload.event}`,
    orderingKey: payload.account,
    payload,
  }));
  await webhooks.enqueueMany(jobs);
  say({
    text: `${EVENTS.length} events arrive for ${busy}, and then one for ${other}.`,
    link: { text: 'Watch the jobs wait', href: `#/jobs?name=webhook&orderingKey=${busy}` },
  });

  for (const { id } of jobs) await until(signal, async () => isFinished(await webhooks.get(id)));
  const { rows: log } = await pool.query(
    `select account, event from webhook_log where account in ('${busy}', '${other}') order by position`,
  );
  const order = log.filter(({ account }) => account === busy).map(({ event }) => event);
  const isInOrder = order.every((event, at) => at === 0 || event > order[at - 1]);
  const sequence =
    order.length > 0 ? `committed in the order ${order.join(', ')}` : "didn't commit";
  const overtook = log.slice(0, -1).some(({ account }) => account === other);
  const ending = overtook ? `, and ${other} didn't have to wait for them.` : '.';
  const cancelled = log.length < jobs.length ? ' The missing events were cancelled.' : '';
  say({
    text: `The events for ${busy} ${sequence}${ending}${cancelled}`,
    tone: isInOrder ? 'good' : 'bad',
  });
}
