/** Runs the guard suite with one client, in a separate database. */

import { CREATE_SALES } from '#support/orms/mysql-clients.ts';
import { ormSubject } from '#support/orms/subject.ts';
import { guardSuite } from '../../../../packages/holdfast/src/testing/guard/suite.ts';
import { clientsOf } from './shop.ts';

/** Runs the suite and returns its failures. `url` must connect as an administrator. */
export async function runGuardSuite(url: string, client: string): Promise<string[]> {
  const open = clientsOf(url)[client]!;
  const name = `suite_${client.toLowerCase().replace(/\W/g, '')}`;
  const admin = await open(url, 1);
  await admin.raw(admin.client, `create database ${name}`);
  await admin.close();
  const orm = await open(url.replace(/\w+$/, name), 10);
  const isMysql = url.startsWith('mysql:');
  const failures: string[] = [];
  try {
    await orm.raw(
      orm.client,
      isMysql ? CREATE_SALES : CREATE_SALES.replace('int auto_increment', 'serial'),
    );
    for (const one of guardSuite(ormSubject(isMysql ? 'mysql' : 'postgres', () => orm)))
      await one.run().catch((error) => failures.push(`${client}, ${one.name}: ${error}`));
  } finally {
    await orm.close();
  }
  return failures;
}
