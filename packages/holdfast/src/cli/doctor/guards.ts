/** Checks whether guards accept new grants. After a restore, they may refuse all of them. */
import { existsSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { systemClock } from '../../base/node/system.ts';
import { readHighest } from '../../guard/marks/mark-store.ts';
import { MarkTable } from '../../guard/marks/mark-table.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { Token } from '../../model/token.ts';
import { type Finding, fault, ok, warning } from './finding.ts';

const CHECK = 'guard';
/** Where guards keep marks: those with a directory for marks, and the file guard. */
const PLACES = ['marks', '.holdfast/marks/marks'];

/** A grant that was just made. */
export interface FreshGrant {
  readonly token: Token;
  readonly authorityName?: string | undefined;
}

/** The highest token of one authority that a guard has admitted. */
export interface KnownToken {
  readonly token: Token;
  readonly authority?: string | undefined;
}

/** Checks the guard whose marks are in or below a directory. */
export async function checkGuard(directory: string, grant: FreshGrant): Promise<Finding> {
  const file = PLACES.map((place) => join(directory, place)).find((path) => existsSync(path));
  if (!file) {
    const advice = 'name the directory that the guard protects, or the one with its marks';
    return warning(CHECK, `${directory} has no marks of a guard`, advice);
  }
  const table = MarkTable.open(dirname(file), systemClock);
  try {
    return compareWithGuard(directory, [await readHighest(table)], grant);
  } catch (error) {
    return fault(
      CHECK,
      HoldfastError.from(error).message,
      'see docs/production/troubleshooting.md',
    );
  } finally {
    await table.close();
  }
}

export function compareWithGuard(
  place: string,
  known: readonly KnownToken[],
  { token, authorityName }: FreshGrant,
): Finding {
  const isOwn = ({ authority }: KnownToken): boolean =>
    !authority || !authorityName || authority === authorityName;
  const higher = known.find((mark) => isOwn(mark) && mark.token >= token);
  if (higher) {
    const text = `${place} has admitted the token ${higher.token}, and new locks get ${token}, which it refuses`;
    const advice = `was the store restored from a backup? Then run holdfast store advance --above ${higher.token}`;
    return fault(CHECK, text, advice);
  }
  const other = known.find((mark) => !isOwn(mark));
  if (!other) return ok(CHECK, `${place} accepts new locks`);
  const text = `${place} knows locks of another store, ${other.authority}, and refuses those of this one there`;
  const advice = `use the URL of that store. If it is lost: holdfast store adopt STORE ${other.authority}`;
  return warning(CHECK, text, advice);
}
