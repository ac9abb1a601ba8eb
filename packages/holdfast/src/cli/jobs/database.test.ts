import { expect, test } from 'vitest';
import { CommandDatabase } from './database.ts';

test('a database that is closed while its driver loads does not connect', async () => {
  const database = new CommandDatabase('postgres://app@127.0.0.1:1/shop', '');
  const opening = expect(database.open()).rejects.toMatchObject({ code: 'closed' });
  await Promise.all([database.close(), opening]);
});
