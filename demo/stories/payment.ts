/** A payment provider charges a card and then drops the connection. The visitor tells Holdfast what happened. */
import { linkToJob, type Story, type StoryRun, until } from './story.ts';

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
  const readState = async () => (await payments.get(order))?.state;
  await payments.enqueue({ order, cents: 4_900 }, { id: order });
  say({
    text: `A payment of $49 is enqueued for ${order}.`,
    link: { text: 'Watch the job', href: linkToJob('payment', order) },
  });

  await until(signal, async () => (await readState()) === 'in-doubt');
  const [charge] = provider.chargesFor(order);
  say({ text: 'The connection drops. The payment is now in doubt.' });
  say({
    text: `Your turn. The provider's dashboard shows that the charge went through, so choose “It went through” and enter "${charge}" (with the quotes) as the response.`,
    link: { text: 'Resolve the payment', href: `#/effects/charge%2F${order}` },
  });
  run.waitForVisitor();

  const state = await until(signal, async () => {
    const state = await readState();
    return (state === 'completed' || state === 'failed' || state === 'cancelled') && state;
  });
  const { rows } = await pool.query(`select charge from receipts where order_id = '${order}'`);
  const charges = provider.chargesFor(order);
  const receipt = rows[0] && JSON.stringify(rows[0].charge);
  if (charges.length > 1) {
    const text = `You told Holdfast to call again, so the card was charged ${charges.length} times. That's why it asks instead of guessing.`;
    say({ text, tone: 'bad' });
  } else if (state !== 'completed') {
    say({ text: `The card was charged, but the job is ${state} without a receipt.`, tone: 'bad' });
  } else {
    const text = `The job finished and saved the receipt ${receipt}. The card was charged once.`;
    say({ text, tone: 'good' });
  }
}
