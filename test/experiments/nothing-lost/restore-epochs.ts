/**
 * Repeatedly restores random old backups into one directory, or copies old files back into it.
 * Every new token must be higher than all the tokens from the lost epochs. Some copies overwrite
 * files in place, like a disk snapshot, so the directory shows no sign of the restore.
 *
 * The control sets the clock to before 2020, and must issue a duplicate token.
 */
import {
  cpSync,
  existsSync,
  lstatSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { LocksWriter } from '#support/locks-writer.ts';
import { restore } from '../../../packages/holdfast/src/backend/directory/maintenance.ts';
import { ManualClock } from '../../../packages/holdfast/src/base/clock.ts';
import { seededRandom } from '../../../packages/holdfast/src/base/random.ts';
import type { Token } from '../../../packages/holdfast/src/model/token.ts';
import type { Context, Experiment, Report } from '../../../scripts/experiment.ts';

export const experiment: Experiment = {
  about: 'after an old backup is restored, new tokens are higher than every token issued before',
  run,
};

async function run(context: Context): Promise<Report> {
  const random = seededRandom(context.seed);
  const path = join(context.scratch, 'store');
  const backups: Uint8Array[] = [];
  const copies: string[] = [];
  const rounds = Number(context.options.rounds ?? (context.long ? 200 : 25));
  let highest: Token = 0;
  let tokens = 0;
  let notAbove = 0;
  let restores = 0;
  let copiesUsed = 0;
  let copiesInPlace = 0;
  for (let round = 0; round < rounds; round++) {
    const backend = await LocksWriter.open(path);
    for (let i = random.integer(1, 40); i > 0; i--) {
      const token = await backend.write('key/0');
      tokens++;
      if (token <= highest) notAbove++;
      else highest = token;
      if (random.chance(0.05)) backups.push(await backend.backup());
    }
    await backend.close();
    if (random.chance(0.2)) copies.push(copyTo(path, join(context.scratch, `copy-${round}`)));
    // Pick any earlier copy or backup, even one that was already restored.
    if (copies.length > 0 && random.chance(0.6)) {
      const older = random.pick(copies);
      if (random.chance(0.5)) {
        writeInto(path, older);
        copiesInPlace++;
      } else {
        rmSync(path, { recursive: true });
        copyTo(older, path);
        copiesUsed++;
      }
    } else if (backups.length > 0 && random.chance(0.8)) {
      await restore([random.pick(backups)], path);
      restores++;
    }
  }
  const control = await runControl(context);
  const areAllTried = restores > 0 && copiesUsed > 0 && copiesInPlace > 0;
  return {
    ok: notAbove === 0 && areAllTried && control.broke === true,
    results: {
      restores,
      'directories copied back': copiesUsed,
      'directories copied into the same files': copiesInPlace,
      'backups to choose from': backups.length,
      'tokens issued': tokens,
      'tokens not above all before': notAbove,
      'highest token': highest,
    },
    control,
  };
}

function copyTo(from: string, to: string): string {
  cpSync(from, to, { recursive: true, verbatimSymlinks: true });
  return to;
}

/** Restores a directory by overwriting its files in place, so that they keep their inodes. */
function writeInto(path: string, older: string): void {
  for (const name of readdirSync(path)) {
    if (!existsSync(join(older, name))) rmSync(join(path, name));
  }
  const files = readdirSync(older).filter((name) => lstatSync(join(older, name)).isFile());
  for (const name of files) {
    writeFileSync(join(path, name), readFileSync(join(older, name)));
  }
}

async function runControl(context: Context): Promise<Report['control']> {
  const path = join(context.scratch, 'control');
  const issue = async (count: number): Promise<Token[]> => {
    const backend = await LocksWriter.open(path, {
      clock: new ManualClock({ wallMs: 0 }),
    });
    const tokens: Token[] = [];
    for (let i = 0; i < count; i++) tokens.push(await backend.write('key/0'));
    await backend.close();
    return tokens;
  };
  await issue(3);
  const older = copyTo(path, join(context.scratch, 'older'));
  const lost = await issue(5);
  writeInto(path, older);
  const again = await issue(5);
  const duplicates = again.filter((token) => lost.includes(token)).length;
  return {
    what: 'older contents in the same files, and a clock before 2020',
    'tokens issued twice': duplicates,
    broke: duplicates > 0,
  };
}
