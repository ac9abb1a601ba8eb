/** The section that shows the saved figures of `bench network`. Its rows and targets come from the names of the figures. */
import { listSaved, readSaved } from './saved.ts';

const RATIO = /^(.+): ÷ (.+?)(?: \(≥ (.+)\))?$/;
const ROUND_TRIP = /^round trip to (.+), median ms$/;

/** Returns an empty text if no figures are saved. */
export function networkSection(): string {
  if (!listSaved().includes('network')) return '';
  const { figures, setting } = readSaved('network');
  const older = readSaved('network.older-node');
  const nodeOf = (text: string) => /Node\.js \d+/.exec(text)![0];
  const find = (pattern: RegExp): RegExpExecArray[] =>
    Object.keys(figures)
      .map((key) => pattern.exec(key))
      .filter((match) => match !== null);
  const show = (key: string): string => Number(figures[key]).toLocaleString('en-US');
  const roundTrips = find(ROUND_TRIP).map(([key, server]) => `${show(key)} ms to ${server}`);
  const rows = find(RATIO).map(([key, call, peer, min]) => {
    const verdict = Number(figures[key]) >= Number(min) ? 'met' : '**missed**';
    const rates = [show(`${call}: calls/s`), peer, show(`${call}: ${peer}, calls/s`), show(key)];
    rates.push(String(older.figures[`${call}: ÷ ${peer}`]));
    return `| ${call} | ${rates.join(' | ')} | ${min ? `≥ ${min} | ${verdict}` : '|'} |`;
  });
  return `## Across a network

\`npm run bench -- network\` delays each answer of a server by 1 ms. Every lock is free, and each transaction reads and
writes one row. Each figure is the median of three rounds, so a ratio need not be that of the two rates.
The cheapest request took ${roundTrips.join(', ')}. The rates and targets are for ${nodeOf(setting)}.

Leases are shown with the default, and with the option \`releaseInBackground\`. **Redlock and the lease row await their release in
both rows.** Their users could skip that wait too.

| call | calls/s | against | calls/s | ratio | on ${nodeOf(older.setting)} | target | |
|---|--:|---|--:|--:|--:|--:|---|
${rows.join('\n')}

`;
}
