/**
 * Runs the attack named in the latest IPC message, and restarts it whenever the server responds or
 * closes half of its connections.
 */
import { setTimeout as pause } from 'node:timers/promises';
import { runInBackground } from '../../../../../../test/experiments/support/priority.ts';
import { Attacker } from './stranger-attacks.ts';

const [port = '', token = ''] = process.argv.slice(2);
const CHECK_EVERY_MS = 500;
/** Attacks that run to completion and have to be restarted. */
const REPEATED = new Set([
  'made-up logins',
  'forged tokens',
  'JSON requests whose connection closes',
  'pages that are not read',
  'long headers that are repeated by reference',
  'compressed requests',
]);

runInBackground();
const attacker = new Attacker({ port: Number(port), token });
let attack = 'none';
/** The number of connections at the start of the attack. */
let initialConnections = 0;

function start(): void {
  attacker.stop();
  attacker.attacks[attack]?.();
  initialConnections = attacker.connections;
}

process.on('disconnect', () => process.exit());
process.on('message', (name: string) => {
  attack = name;
  start();
  process.send?.(name);
});
process.send?.(Object.keys(attacker.attacks));
for (;;) {
  await pause(CHECK_EVERY_MS);
  if (REPEATED.has(attack) || attacker.connections <= initialConnections / 2) start();
}
