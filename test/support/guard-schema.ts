import {
  type Roles,
  tryInstallSql,
} from '../../packages/holdfast/src/database/postgres/sql/schema.ts';
import { withRetriesSql } from '../../packages/holdfast/src/postgres/steps.ts';

/**
 * Returns only the guard's part of the SQL that `holdfast sql` prints, for tests that keep their
 * locks in another backend.
 */
export function installSql(roles: Roles = {}): string {
  return withRetriesSql(tryInstallSql(roles));
}
