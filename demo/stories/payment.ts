/**
 * A payment provider charges a card and then drops the connection. The visitor tells Holdfast what
 * happened.
 */
import { isFinished, linkToJob, type Story, type StoryRun, until } from './story.ts';

export const payment: Story = {
  id: 'payment',
  title: 'You resolve an in-doubt payment',
  summary:
    'The payment provider drops the connection before it responds. Retrying could charge the card twice, so Holdfast stops and asks you what happened.',
  buttons: { "Lose a payment's response": loseResponse },
};

async function loseResponse(run: StoryRun): Promise<void> {
  const { holdfast, pool, provider, signal, say } = run;
  const payments = holdfast.defineJob<{ order: string; cents: number }>('payment');
  const order = `order-${run.number}`;
  const waitForJob = (state?: string) =>
    until(signal, async () => {
      const job = await payments.get(order);
      return job && (isFinished(job) || job.state === state) && job.state;
    });
  await payments.enqueue({ order, cents: 4_900 }, { id: order });
  say({
    text: `A payment of $49 is enqueued for ${order}.`,
    link: { text: 'Watch the job', href: linkToJob('payment', order) },
  });

  const first = await waitForJob('in-doubt');
  if (first !== 'in-doubt')
    return say({ text: `The job was ${first} before it could be in doubt.` });
  const [charge] = provider.chargesFor(order);
  say({ text: 'The connection drops. The payment is now in doubt.' });
  say({
    text: `Your turn. The provider's dashboard shows that the charge went through, so choose “It went through” and enter "${charge}" (with the quotes) as the response.`,
    link: { text: 'Resolve the payment', href: `#/effects/charge%2F${order}` },
  });
  run.waitForVisitor();

  const state = await waitForJob();
  const { rows } = await pool.query(`select charge from receipts where order_id = '${order}'`);
  const charges = provider.chargesFor(order);
  const receipt = rows[0] && JSON.stringify(rows[0].charge);
  if (charges.length > 1) {
    const text = `You told Holdfast to call again, so the card was charged ${charges.length} times. That's why it asks instead of guessing.`;
    say({ text, tone: 'bad' });
  } else if (state !== 'completed') {
    say({ text: `The card was charged, but the job is ${state} without a receipt.`, tone: 'bad' });
  } else if (rows[0].charge !== charge) {
    const text = `The card was charged once, but the receipt says ${receipt} instead of "${charge}". Holdfast stores whatever you tell it.`;
    say({ text, tone: 'bad' });
  } else {
    const text = `The job finished and saved the receipt ${receipt}. The card was charged once.`;
    say({ text, tone: 'good' });
  }
}
