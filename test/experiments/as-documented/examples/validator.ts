/**
 * A second machine asks for the lock while the first is building a block. The backend grants the lock
 * to both, the witness w1 signs for both, and the network keeps the first machine from reaching w4, so
 * that w4 is free to sign for the second.
 */
import { eventually } from '#support/waiting.ts';
import type { Context } from '../../../../scripts/experiment.ts';
import { type Application, countStale } from './support/application.ts';
import { startWitnessesWithLiars, WITNESSES } from './support/lying-witnesses.ts';
import { PATIENCE_MS } from './support/program.ts';
import { defineStory } from './support/story.ts';

const QUORUM = 3;
const INTRUDED = "signed during machine-1's turn";
const REJECTED = 'machine-1 is rejected while it has the lock';

export const story = defineStory({
  name: 'validator',
  about: "a validator's lock has one holder, even though the backend and one of four witnesses lie",
  fault: [
    'propose.ts',
    'connect(HOLDFAST_URL',
    // Each machine gets a separate backend, but both backends hand out the same IDs and tokens.
    `connect(await import('holdfast/testing').then(async (testing) => {
      const backend = testing.openMemoryBackend({ random: { bytes: (length) => new Uint8Array(length) } });
      await backend.beginEpoch({ after: (await backend.status()).epoch, above: 0, backendId: 'one' });
      return backend;
    })`,
  ],
  expected: {
    'witnesses that sign for both': 'w1',
    [INTRUDED]: 'nothing',
    'the journal at the end': '1 aaaa, 2 bbbb',
    [REJECTED]: false,
  },
  outcome: 'One liar was outvoted, so the machines took turns, and each height has one block.',
  controls: [
    {
      name: 'with one liar too many',
      change: 'w2 lies too, and four witnesses can only tolerate one liar',
      // The attacker answers for any witness that the `witnesses` script doesn't run.
      edits: [['package.json', 'trial/w2 ', '']],
      harm: {
        'witnesses that sign for both': 'w1, w2',
        [INTRUDED]: '1 bbbb',
        'the journal at the end': '1 bbbb',
        [REJECTED]: true,
      },
      damage: 'Both machines held the lock at once. Block bbbb took height 1, and aaaa was lost.',
    },
    {
      name: 'without witnesses',
      change: 'the machines and the signer trust the backend',
      edits: [
        ['propose.ts', '{ locks, witnesses }', '{ locks }'],
        ['signer.ts', '{ witnesses, origin }', '{}'],
      ],
      harm: { 'the journal at the end': '1 bbbb, 1 aaaa' },
      damage:
        'The validator signed two blocks at height 1, which would cost its owner the deposit.',
    },
  ],
  async drive(app, context) {
    const votes = await startAttack(app, context);
    app.env.SIGNER_URL = await app.assignPort('PORT');
    await app.serve('signer', 'signer.ts', { isQuiet: true });
    const readJournal = (): string =>
      app
        .read('journal')
        .match(/^\d+ \w+/gm)
        ?.join(', ') ?? 'nothing';

    const first = app.start('machine-1', 'propose.ts');
    await first.printed(/builds a block/);
    votes.isSecondRunning = true;
    const second = app.start('machine-2', 'propose.ts');
    second.child.stdin.end('bbbb');
    const isOutvoted = (): boolean =>
      votes.second.size === WITNESSES.length && signersOf(votes.second).length < QUORUM;
    await eventually(
      () => isOutvoted() || second.child.exitCode !== null,
      'the second machine to finish or be outvoted',
      PATIENCE_MS,
    );
    const both = signersOf(votes.second).filter((name) => votes.first.get(name));
    if (isOutvoted()) app.say('has too few signatures, and keeps waiting', 'machine-2');
    const intruding = readJournal();

    app.say('has finished building block aaaa', 'machine-1');
    first.child.stdin.end('aaaa');
    await Promise.all([first.ended(), second.succeeded()]);
    app.highlight(`has these heights and blocks in its journal: ${readJournal()}`, 'signer');
    return {
      'witnesses that sign for both': both.join(', ') || 'none',
      [INTRUDED]: intruding,
      'the journal at the end': readJournal(),
      // A machine that had lost its lock would have failed before it sent the request.
      [REJECTED]: countStale(first.output) > 0,
    };
  },
});

/** For each machine, whether each witness signed that machine's first request. */
interface Votes {
  readonly first: Map<string, boolean>;
  readonly second: Map<string, boolean>;
  /** Until this is set, every new grant belongs to the first machine. */
  isSecondRunning: boolean;
}

function signersOf(votes: ReadonlyMap<string, boolean>): string[] {
  return WITNESSES.filter((name) => votes.get(name));
}

async function startAttack(app: Application, context: Context): Promise<Votes> {
  const { witnesses: script } = JSON.parse(app.read('package.json')).scripts;
  const liars = WITNESSES.filter((name) => name === 'w1' || !script.includes(`trial/${name} `));
  const votes: Votes = { first: new Map(), second: new Map(), isSecondRunning: false };
  const keysOfFirst = new Set<string>();
  await startWitnessesWithLiars(app, context, {
    liars,
    async route(witness, { key }, ask) {
      if (!votes.isSecondRunning) keysOfFirst.add(key);
      const isFirst = keysOfFirst.has(key);
      const isLost = isFirst && witness === 'w4';
      const hasSigned = !isLost && (await ask());
      const own = isFirst ? votes.first : votes.second;
      if (own.has(witness)) return;
      own.set(witness, hasSigned);
      if (isLost) app.say('loses every request from machine-1 to the witness w4', 'network');
      if (isFirst) return;
      if (!hasSigned) app.say('rejects machine-2, because machine-1 has the lock', witness);
      else if (votes.first.get(witness))
        app.highlight('LIES, and signs for machine-2 too', witness);
      else app.say('signs for machine-2, because it never heard from machine-1', witness);
    },
  });
  app.highlight('LIES, and grants the lock to every machine that asks', 'backend');
  return votes;
}
