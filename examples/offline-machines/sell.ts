// Sells seats from one machine's share while offline. Only run one copy at a time on each machine.
import { appendFileSync, readFileSync } from 'node:fs';
import { Share } from 'holdfast/offline';

const [machine = 'berlin', ...customers] = process.argv.slice(2);
const countSales = () => readFileSync(`${machine}.sales`, 'utf8').split('\n').length - 1;
const share = Share.resume(readFileSync(`${machine}.share`, 'utf8'), { used: countSales() });

for (const customer of customers) {
  if (share.take()) appendFileSync(`${machine}.sales`, `${customer}\n`, { flush: true });
  else console.log(`has no seat for ${customer}`);
}
console.log(`has sold ${countSales()} seats`);
