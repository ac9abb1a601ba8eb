/**
 * A worker is killed while it waits for a payment's response. The other worker resumes the job, and
 * the visitor tells Holdfast what happened to the payment.
 */
import type { Verdict } from '../protocol.ts';
import { isFinished, killDuring, type Story, type StoryRun, until } from './story.ts';

export const checkout: Story = {
  id: 'checkout',
  title: 'A payment is in doubt',
  summary:
    'A worker is killed while its job is charging a card. The job survives, but nobody knows whether the charge went through. Retrying could charge the card twice, so Holdfast asks you.',
  button: 'Kill a worker mid-payment',
  resource: "Charges in the payment provider's dashboard",
  consolePage: '#/jobs?name=checkout',
  play,
};

async function play(run: StoryRun): Promise<Verdict> {
  const { holdfast, services, signal, say, showWrites } = run;
  const checkouts = holdfast.defineJob<null>('checkout');
  const order = `order-${run.number}`;
  const listCharges = () => services.charges.filter((charge) => charge.order === order);
  showWrites(async () => listCharges().map((charge) => ({ ...charge, item: `$49 for ${order}` })));
  const isOver = async () => isFinished(await checkouts.get(order));
  const isInDoubt = async () => (await checkouts.get(order))?.state === 'in-doubt';

  say(`A checkout job is enqueued for ${order}.`);
  await checkouts.enqueue(null, { id: order });
  await until(signal, async () => listCharges().length > 0 || isOver());
  const [charge] = listCharges();
  if (!charge) throw new Error('The job was stopped before it charged the card.');
  await killDuring(run, charge.worker, () =>
    until(signal, async () => (await isInDoubt()) || isOver()),
  );

  if (await isInDoubt()) askVisitor(run, order, charge);
  await until(signal, isOver);
  return await judge(run, order, listCharges().length);
}

function askVisitor(
  { holdfast, workers, say, ask }: StoryRun,
  order: string,
  charge: { readonly id: string; readonly worker: string },
): void {
  const effect = `charge/${order}`;
  const resolve = async (resolution: 'call-again' | { response: string }): Promise<void> => {
    const { version } = (await holdfast.effects.get(effect))!;
    await holdfast.effects.resolve(effect, resolution, { version });
  };
  for (const { name } of workers) {
    const text =
      name === charge.worker
        ? 'is restarted.'
        : 'finds a call with no response, so it marks the payment as in doubt.';
    say(text, { worker: name, activity: { kind: 'idle' } });
  }
  ask("The payment is in doubt. Check the provider's dashboard below: did the charge go through?", {
    'Yes, it went through': () => resolve({ response: charge.id }),
    'No, charge the card again': () => resolve('call-again'),
  });
}

async function judge({ pool }: StoryRun, order: string, charges: number): Promise<Verdict> {
  if (charges > 1)
    return {
      outcome: 'damage',
      headline: 'The card was charged twice.',
      explanation:
        "The first charge had gone through. That's why Holdfast asks instead of retrying on its own.",
    };
  const { rows } = await pool.query('select charge from orders where id = $1', [order]);
  if (!rows[0].charge)
    return {
      outcome: 'damage',
      headline: "The card was charged, but the order doesn't have a receipt.",
      explanation: 'The job was stopped in the console before it could save one.',
    };
  return {
    outcome: 'safe',
    headline: 'The job finished, and the card was charged once.',
    explanation: `Holdfast saved your answer, ${rows[0].charge}, as the order's receipt instead of calling the provider again.`,
  };
}
