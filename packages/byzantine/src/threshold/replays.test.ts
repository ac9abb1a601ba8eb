/**
 * A faulty witness can record every request that it gets. These tests check that replaying those
 * requests doesn't make an honest witness run slow threshold checks, which would delay its votes.
 */

import { Worker } from 'node:worker_threads';
import { expect, onTestFinished, test, vi } from 'vitest';
import { filesLine, propose } from '#support/metadata.ts';
import { type Sent, startLocalGroup } from '#support/witnesses.ts';
import { ManualClock } from '../../../holdfast/src/base/clock.ts';
import { generateEd25519 } from '../../../holdfast/src/base/node/ed25519.ts';
import { connect } from '../../../holdfast/src/client/client.ts';
import { endorse } from '../admission/certificates.ts';
import { writeRequest } from '../admission/messages.ts';
import { signCommit } from '../metadata/commit.ts';
import { guardMetadata } from '../metadata/guard.ts';
import { MetadataLog } from '../metadata/log.ts';
import { LogSequencer } from '../metadata/sequencer.ts';
import { LOG_KEY, signerKey } from '../note.ts';

const logKey = signerKey('example.com/orders', LOG_KEY, generateEd25519());

/** Acquires a lock while witness `d` is down, so that `d` has never seen the certificate. */
async function start() {
  const clock = new ManualClock();
  const group = await startLocalGroup({
    clock,
    isThreshold: true,
    lines: (own) => [filesLine(logKey, own)],
  });
  const locks = await connect('memory:', { clock, log() {} });
  onTestFinished(async () => {
    await locks.close();
    await group[Symbol.asyncDispose]();
  });
  const recorded: Sent[] = [];
  group.network = async (sent) => {
    recorded.push(sent);
    return sent.to === 'd' ? new Response('', { status: 503 }) : await group.deliver(sent);
  };
  const witnesses = group.open('alice');
  const grant = await locks.acquire('orders/42', { witnesses });
  const certification = grant.certification!;
  const claims = await witnesses.verify(certification.certificate);
  const log = MetadataLog.find(witnesses.policy);
  const state = { head: log.readHead(''), trie: null };

  /** Returns the response's status, and how many slow operations the witness ran. */
  const send = async (to: string, path: string, body: string) => {
    using operations = vi.spyOn(Worker.prototype, 'postMessage');
    const { status } = await group.deliver({ to, path, body });
    return { status, operations: operations.mock.calls.length };
  };
  const writeProposal = (key = logKey, certificate = certification.certificate) => {
    const commit = signCommit(
      { origin: log.origin, previous: '', changes: [] },
      { certificate, sign: (bytes) => certification.sign(bytes) },
    );
    return JSON.stringify(propose(log, key, { state, commit, writer: claims }).proposal);
  };
  return { clock, group, locks, witnesses, grant, claims, recorded, send, writeProposal };
}

test("a witness rejects a commit that the sequencer didn't sign, without spending time on its certificate", async () => {
  const { group, send, writeProposal } = await start();
  const unsigned = writeProposal(group.keys.bob);
  expect(await send('d', '/sign-commit', unsigned)).toEqual({ status: 403, operations: 0 });
  expect(await send('d', '/sign-commit', writeProposal())).toEqual({ status: 200, operations: 1 });
});

test('a witness rejects a forged certificate even if the sequencer has signed the commit', async () => {
  const { group, claims, send, writeProposal } = await start();
  const forged = writeProposal(logKey, endorse(claims, new Uint8Array(48), group.keys.alice));
  expect(await send('d', '/sign-commit', forged)).toEqual({ status: 403, operations: 1 });
});

test('a witness rejects a replay of an old commit without spending time on its certificate', async () => {
  const { group, locks, witnesses, grant, recorded, send } = await start();
  const sequencer = new LogSequencer(locks, witnesses, logKey);
  const orders = await guardMetadata(sequencer, { locks, witnesses });
  await orders.withFence(grant, (files) => files.record('42.json', 'paid'));
  // Restarting empties the cache of verified certificates, just as a flood of replays would.
  await group.restart();
  const { path, body } = recorded.find((sent) => sent.path === '/sign-commit')!;
  expect(await send('a', path, body)).toEqual({ status: 409, operations: 0 });
});

test('a witness rejects an expired renewal without spending time on its certificate', async () => {
  const { clock, group, locks, grant, claims, send } = await start();
  const { certificate } = grant.certification!;
  const renewal = writeRequest({ claims, certificate }, group.keys.alice.secret);
  await locks.close();
  clock.advance(120_000);
  expect(await send('d', '/sign-share', renewal)).toEqual({ status: 400, operations: 0 });
});
