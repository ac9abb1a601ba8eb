import {
  type Roles,
  tryInstallSql,
} from '../../packages/holdfast/src/database/postgres/sql/schema.ts';
import { withRetriesSql } from '../../packages/holdfast/src/postgres/steps.ts';

/** The guard's half of what `holdfast sql` prints, for tests that have their lock backend elsewhere. */
export function installSql(roles: Roles = {}): string {
  return withRetriesSql(tryInstallSql(roles));
}
