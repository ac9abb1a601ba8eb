// A stand-in for your payment provider. It only prints what it would do.
import { setTimeout as sleep } from 'node:timers/promises';

interface Payment {
  readonly customer: string;
}

export async function charge(customer: string): Promise<Payment> {
  await sleep(500);
  console.log(`charges ${customer}'s card`);
  return { customer };
}

export async function refund({ customer }: Payment): Promise<void> {
  console.log(`refunds ${customer}'s payment`);
}
