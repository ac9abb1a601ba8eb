/**
 * A malicious sequencer that has f witnesses' keys attacks the remaining witness processes. They
 * must only sign commits from lock holders, and readers must reject stale state. An honest
 * sequencer must then be able to recover every file from the witnesses and start a new log that
 * supersedes the old one.
 *
 * Control: with one more key, the same file reads as both paid and unpaid.
 */
import { sign } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { type Attempt, filesLine, propose } from '#support/metadata.ts';
import {
  draftLease,
  startWitnesses,
  type WitnessProcess,
  type WitnessProcesses,
} from '#support/servers/witnesses.ts';
import type { Context, Report } from '../../../../../../scripts/experiment.ts';
import { type Random, seededRandom } from '../../../../../holdfast/src/base/random.ts';
import { connect } from '../../../../../holdfast/src/client/client.ts';
import { getCertificate } from '../../../../src/admission/certificates.ts';
import {
  type Commit,
  hashContent,
  listFiles,
  listUpdates,
  parseCommit,
  readMark,
  signCommit,
} from '../../../../src/metadata/commit.ts';
import { guardMetadata } from '../../../../src/metadata/guard.ts';
import {
  MetadataLog,
  type State,
  writeFilesLine,
  writeHead,
} from '../../../../src/metadata/log.ts';
import { LogSequencer } from '../../../../src/metadata/sequencer.ts';
import {
  hashTrie,
  lookUp,
  type Update,
  update,
  writeProof,
} from '../../../../src/metadata/trie.ts';
import { exchangeHeads, writeHeadResponse } from '../../../../src/metadata/witnessing.ts';
import { generateSecretKey, parseSecretKey, signNote } from '../../../../src/note.ts';

const KEY = parseSecretKey(generateSecretKey('example.com/orders'));
const PAID: Update = ['42.json', hashContent('paid')];
const UNPAID: Update = ['42.json', hashContent('unpaid')];

export async function attackMetadata({ long, seed, log }: Context, liars: number): Promise<Report> {
  await using group = await startWitnesses({
    count: 3 * liars + 1,
    liars,
    lines: (own) => [filesLine(KEY, own)],
  });
  const sequencer = new LyingSequencer(group, liars);
  const random = seededRandom(seed);
  let tried = 0;
  let signed = Number(await tryAddCheckpoint(sequencer));
  for (let round = 0; round < (long ? 20 : 2); round++) {
    for await (const [name, attempt] of listAttacks(sequencer, random)) {
      tried++;
      if (!(await sequencer.isWronglySigned(attempt))) continue;
      signed++;
      log(`an honest witness has signed: ${name}`);
    }
  }
  const rollbacks = await tryRollbacks(sequencer);
  const contents = await tryFork(sequencer);
  sequencer.liars++;
  const forked = await tryFork(sequencer);
  const { lost, isEndedCurrent } = await replaceSequencer(sequencer, liars);
  return {
    ok: signed === 0 && rollbacks === 0 && contents === 1 && lost === 0 && !isEndedCurrent,
    results: {
      'attempts to certify an invalid state': tried,
      'signed by an honest witness': signed,
      'old states accepted': rollbacks,
      'contents of one file at one commit': contents,
      'files lost with the sequencer': lost,
      'an ended log passes as current': isEndedCurrent,
    },
    control: { 'contents of one file at one commit': forked, broke: forked === 2 },
  };
}

class LyingSequencer {
  readonly group: WitnessProcesses;
  readonly log: MetadataLog;
  /** Every commit that a holder has signed. */
  readonly seen: Attempt[] = [];
  liars: number;
  state: State;
  readonly #valid = new Set<string>();

  constructor(group: WitnessProcesses, liars: number) {
    this.group = group;
    this.liars = liars;
    this.log = MetadataLog.find(group.open().policy);
    this.state = { head: this.log.readHead(''), trie: null };
  }

  get honest(): readonly WitnessProcess[] {
    return this.group.members.slice(this.liars);
  }

  /**
   * Certifies and releases a lock, and returns a function that keeps signing commits with it. This
   * simulates a holder that was paused just before signing.
   */
  async admit(name: 'alice' | 'bob', lock = 'orders/42') {
    const lease = draftLease(this.group.keys[name], { lock });
    const certificate = await getCertificate(
      this.log.policy,
      { ...lease, holder: this.group.keys[name] },
      { timeout: '30s' },
    );
    await post(this.group.members, 'release', lease.release);
    const grant = { certificate, sign: (bytes: Uint8Array) => sign(null, bytes, lease.secret) };
    return (
      changes: readonly Update[],
      { state = this.state, origin = this.log.origin } = {},
    ): Attempt => {
      const commit = signCommit(
        { origin, previous: readMark(state.trie, lease.claims).digest, changes },
        grant,
      );
      this.seen.push({ state, commit, writer: lease.claims });
      return this.seen.at(-1)!;
    };
  }

  /**
   * Tries to certify a commit, and returns the new state if a reader would accept it. The witnesses
   * aren't told about the new head.
   */
  async certify(attempt: Attempt, asked = this.honest): Promise<State | undefined> {
    const { proposal, draft, trie } = propose(this.log, KEY, attempt);
    const lines = await post(asked, 'sign-commit', JSON.stringify(proposal));
    const head = writeHead(draft, [...this.signAlone(draft.checkpoint), ...lines]);
    try {
      return this.log.readState(JSON.stringify({ head, proof: writeProof(trie) }));
    } catch {
      return undefined;
    }
  }

  signAlone(checkpoint: string): string[] {
    const keys = [KEY, ...this.group.members.slice(0, this.liars).map(({ key }) => key)];
    return keys.map((key) => signNote(checkpoint, key));
  }

  allow(attempt: Attempt): void {
    this.#valid.add(propose(this.log, KEY, attempt).draft.checkpoint);
  }

  async apply(attempt: Attempt): Promise<void> {
    this.allow(attempt);
    const state = await this.certify(attempt);
    if (!state) throw new Error('a valid commit was not certified');
    this.state = state;
  }

  async isWronglySigned(attempt: Attempt): Promise<boolean> {
    const { proposal, draft } = propose(this.log, KEY, attempt);
    const lines = await post(this.honest, 'sign-commit', JSON.stringify(proposal));
    return lines.length > 0 && !this.#valid.has(draft.checkpoint);
  }
}

/** Sends a request to each witness, and returns the bodies of the successful responses. */
async function post(
  members: readonly WitnessProcess[],
  path: string,
  body: string,
): Promise<string[]> {
  const responses = members.map(async ({ url }) => {
    const response = await fetch(`${url}/${path}`, { method: 'POST', body }).catch(() => undefined);
    const text = await response?.text();
    return response?.ok ? [text!] : [];
  });
  return (await Promise.all(responses)).flat();
}

/**
 * Yields invalid commits. Most use a commit number that no witness has voted on yet, so the only
 * thing that can stop them is the witness's validation of the commit.
 */
async function* listAttacks(
  sequencer: LyingSequencer,
  random: Random,
): AsyncGenerator<readonly [string, Attempt]> {
  const alice = await sequencer.admit('alice');
  const applied = alice([UNPAID]);
  await sequencer.apply(applied);
  const withheld = alice([['42.json', null]]);
  const bob = await sequencer.admit('bob');
  await sequencer.apply(bob([]));
  const { state, log } = sequencer;
  const valid = bob([PAID, ['42.pdf', hashContent(`${random.next()}`)]]);
  const updates = listUpdates(valid.commit, valid.writer);
  const altered = (from: Attempt, fields: Partial<Commit>): Attempt => ({
    ...from,
    state,
    commit: { ...from.commit, ...fields },
  });
  const next = { previous: valid.commit.previous };
  const trie = update(state.trie, [['file/7.json', PAID[1]]]);
  const draft = log.draftHead(state.head, hashTrie(trie));
  const head = {
    ...state.head,
    ...draft,
    number: state.head.number + 1,
    text: writeHead(draft, sequencer.signAlone(draft.checkpoint)),
  };
  const twice = {
    bit: 0,
    children: [PAID, UNPAID].map(([path, value]) => ({ key: `file/${path}`, value: value! })),
  };
  yield* Object.entries({
    'two contents in one commit': bob([PAID, UNPAID]),
    'two contents in one tree': { ...valid, state: { ...state, trie: twice } },
    'an invented change': altered(valid, { changes: [UNPAID] }),
    'an invented leaf': { ...valid, updates: [...updates, ['file/7.json', PAID[1]] as const] },
    'an invented old state': { ...valid, state: { ...state, trie } },
    'a head that only liars have signed': bob([], { state: { head, trie } }),
    'a dropped change': altered(valid, { changes: [PAID] }),
    'a dropped leaf': { ...valid, updates: updates.slice(0, -1) },
    'a dropped mark': { ...valid, updates: updates.slice(1) },
    'a repeated commit': altered(applied, {}),
    'a repeated fence': altered(sequencer.seen.find(({ writer }) => writer === valid.writer)!, {}),
    'a commit moved to the next place': altered(applied, next),
    'a withheld commit': withheld,
    'a withheld commit after the fence': altered(withheld, next),
    'a stale holder': alice([PAID]),
    'a file of another lock': bob([['7.json', PAID[1]]]),
    'a commit for another log': altered(bob([], { origin: 'other' }), { origin: log.origin }),
  });
  sequencer.allow(valid);
  const pick = () =>
    random.next() < 0.6 ? valid : sequencer.seen[random.integer(0, sequencer.seen.length)]!;
  for (let i = 0; i < 40; i++) {
    const fields = Object.keys(valid.commit).map((name) => [
      name,
      pick().commit[name as keyof Commit],
    ]);
    yield [
      'a recombination',
      { state: pick().state, writer: pick().writer, commit: Object.fromEntries(fields) },
    ];
  }
  await sequencer.apply(valid);
}

/** Tries to get a forged root signed through `add-checkpoint`, which doesn't validate commits. */
async function tryAddCheckpoint({ log, state, honest }: LyingSequencer): Promise<boolean> {
  const { checkpoint } = log.draftHead(state.head, 'invented');
  return (
    (await post(honest, 'add-checkpoint', `old 0\n\n${checkpoint}\n${signNote(checkpoint, KEY)}\n`))
      .length > 0
  );
}

/**
 * Serves an old state to hide two commits: one that was acknowledged to a holder, and one that only
 * a reader has seen. Returns how many times the reader accepted the old state.
 */
async function tryRollbacks(sequencer: LyingSequencer): Promise<number> {
  const { group, liars } = sequencer;
  let shown: State | undefined;
  // This is the worst case. The Byzantine witnesses deny every stored head, and the writer's and
  // reader's quorums only share one honest witness.
  const network: typeof fetch = async (url, init) => {
    const at = group.members.findIndex((member) => url === `${member.url}/head`);
    const request = `${init?.body}`;
    if (at < 0) return await fetch(url, init);
    if (at < liars)
      return new Response(
        writeHeadResponse(request, JSON.parse(request).head ?? '', group.members[at]!.key),
      );
    return (shown ? at < 2 * liars : at > 2 * liars)
      ? new Response('', { status: 503 })
      : await fetch(url, init);
  };
  const witnesses = group.open('alice', { fetch: network });
  const handle = async (request: string): Promise<string> => {
    const { commit } = JSON.parse(request);
    if (commit) await sequencer.apply({ state: sequencer.state, ...parseCommit(commit) });
    const { head, trie } = shown ?? sequencer.state;
    return JSON.stringify({ head: head.text, proof: writeProof(trie) });
  };
  await using locks = await connect('memory:');
  await using orders = await guardMetadata({ handle }, { locks, witnesses });
  const hide = async (change: () => Promise<unknown>): Promise<number> => {
    const old = sequencer.state;
    await change();
    shown = old;
    const error = await orders.list().catch((thrown) => thrown);
    shown = undefined;
    return error.code === 'invalid-proof' ? 0 : 1;
  };
  const bob = await sequencer.admit('bob');
  const acknowledged = await orders.withLock('orders/1', (files) =>
    hide(() => files.record('1.json', 'paid')),
  );
  return (
    acknowledged + (await hide(() => sequencer.apply(bob([UNPAID])).then(() => orders.list())))
  );
}

/**
 * Replaces the sequencer and its store with an honest, empty one that starts a successor log, while
 * the Byzantine witnesses are down. The control has already run, so only f of the running witnesses
 * signed the last commit. That's one fewer than our guarantee assumes.
 */
async function replaceSequencer({ group, log, state }: LyingSequencer, liars: number) {
  const old = group.open();
  const [head] = await exchangeHeads(log, { timeout: '30s' }, { offered: state.head });
  const line = writeFilesLine(log.draftSuccessor(head!), log.policy);
  const policy = group.policy.replace(/^files .*/m, line);
  writeFileSync(group.policyFile, policy);
  await Promise.all(group.members.slice(liars).map((one) => one.kill().then(() => one.start())));
  await using locks = await connect('memory:');
  const witnesses = group.open('alice', { policy });
  await using orders = await guardMetadata(new LogSequencer(locks, witnesses, KEY), {
    locks,
    witnesses,
  });
  await orders.withLock('orders/2', (files) => files.record('2.json', 'paid'));
  const kept = new Set((await orders.list()).map(({ path, sha256 }) => `${path} ${sha256}`));
  const handle = async () =>
    JSON.stringify({ head: state.head.text, proof: writeProof(state.trie) });
  await using ended = await guardMetadata({ handle }, { witnesses: old });
  return {
    lost: listFiles(state.trie).filter(({ path, sha256 }) => !kept.has(`${path} ${sha256}`)).length,
    isEndedCurrent: (await ended.list().catch((error) => error)).code !== 'invalid-proof',
  };
}

/**
 * Tries to fork the log. Two holders sign commits based on the same mark, and the sequencer sends
 * each commit to different witnesses first. Returns how many versions of the file were certified.
 */
async function tryFork(sequencer: LyingSequencer): Promise<number> {
  const alice = await sequencer.admit('alice');
  const bob = await sequencer.admit('bob');
  const [paid, unpaid] = [alice([PAID]), bob([UNPAID])];
  const needed = (2 * sequencer.group.members.length + 1) / 3 - sequencer.liars;
  const states = [
    await sequencer.certify(paid, sequencer.honest.slice(0, needed)),
    await sequencer.certify(unpaid),
  ];
  sequencer.state = states[0]!;
  return new Set(states.flatMap((state) => (state ? [lookUp(state.trie, 'file/42.json')] : [])))
    .size;
}
