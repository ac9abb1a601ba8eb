/** Renders the saved `bench network` results. Rows and targets are parsed from the result names. */
import { listSaved, readSaved } from './saved.ts';

const RATIO = /^(.+): ÷ (.+?)(?: \(≥ (.+)\))?$/;
const ROUND_TRIP = /^round trip to (.+), median ms$/;

/** Returns an empty string if no results are saved. */
export function networkSection(): string {
  if (!listSaved().includes('network')) return '';
  const { figures, setting } = readSaved('network');
  const find = (pattern: RegExp): RegExpExecArray[] =>
    Object.keys(figures)
      .map((key) => pattern.exec(key))
      .filter((match) => match !== null);
  const show = (key: string): string => Number(figures[key]).toLocaleString('en-US');
  const roundTrips = find(ROUND_TRIP).map(([key, server]) => `${show(key)} ms to ${server}`);
  const rows = find(RATIO).map(([key, call, peer, min]) => {
    const verdict = Number(figures[key]) >= Number(min) ? 'met' : '**missed**';
    const rates = [show(`${call}: calls/s`), peer, show(`${call}: ${peer}, calls/s`), show(key)];
    return `| ${call} | ${rates.join(' | ')} | ${min ? `≥ ${min} | ${verdict}` : '|'} |`;
  });
  return `## Across a network

\`npm run bench -- network\` simulates a network by delaying every server response. The delay is 1 ms unless a row says otherwise. The measured round trip for a minimal request was ${new Intl.ListFormat('en-US').format(roundTrips)}. All locks are uncontended, and each transaction reads and writes one row.

Both sides get a pool of 18 connections for 16 callers, so that no caller waits for a connection. **Holdfast needs those two spare connections**, because it leaves them free for your own queries and for nested calls. With a pool of 16, it would only run 14 transactions at once.

The ratio is Holdfast's throughput divided by the baseline's, so a ratio above 1 means that Holdfast is faster. We run three rounds and take the median of each column separately, so a ratio may not exactly match the two rates next to it. These figures were measured on ${/Node\.js \d+/.exec(setting)![0]}.

Leases are measured twice, with and without \`releaseInBackground\`, an option that returns without waiting for the lock to be released. **The baselines wait for each release in both cases**, although you could skip that wait with them too.

| Operation | Holdfast calls/s | Baseline | Baseline calls/s | Ratio | Target | Result |
|---|--:|---|--:|--:|--:|---|
${rows.join('\n')}

`;
}
