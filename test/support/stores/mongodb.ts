/** Implements the notes store on MongoDB, using the official driver. */
import { type ClientSession, MongoClient } from 'mongodb';
import { createHoldfast } from '../../../packages/holdfast/src/database/mongodb/index.ts';
import { startMongo } from '../servers/mongodb.ts';
import type { Notes, Store } from './notes.ts';

export async function mongoNotes(client: MongoClient): Promise<Notes<ClientSession>> {
  const notes = await client.db().createCollection<{ _id: string; value: string }>('notes');
  const transaction: Notes<ClientSession>['transaction'] = (callback) =>
    client.withSession((session) =>
      session.withTransaction(callback, { writeConcern: { w: 'majority' } }),
    );
  return {
    guard: (options) => createHoldfast(client.db(), options),
    transaction,
    read: async (session, _id) => (await notes.findOne({ _id }, { session }))?.value,
    write: (session, _id, value) =>
      notes.updateOne({ _id }, { $set: { value } }, { session, upsert: true }),
    async readAll() {
      const rows = await transaction((session) => notes.find({}, { session }).toArray());
      return Object.fromEntries(rows.map(({ _id, value }) => [_id, value]));
    },
    close: () => client.close(),
  };
}

export const store: Store = {
  async start({ cleanup }) {
    let server = await startMongo();
    cleanup(() => server.stop());
    return {
      address: server.url,
      async restart(whileDown) {
        await server.kill();
        await whileDown?.(server.directory);
        server = await server.restart();
      },
    };
  },
  open(url, onStatement, maxPoolSize) {
    const client = new MongoClient(url, {
      monitorCommands: onStatement !== undefined,
      ...(maxPoolSize && { maxPoolSize }),
    });
    client.on('commandStarted', ({ commandName, command }) =>
      onStatement?.(`${commandName} ${command[commandName]}`),
    );
    return mongoNotes(client);
  },
};
