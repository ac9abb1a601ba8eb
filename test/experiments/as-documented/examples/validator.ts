import { startWitnesses } from './support/services.ts';
import { defineStory } from './support/story.ts';

export const story = defineStory({
  name: 'validator',
  about: 'a validator signs only one block, even though a Byzantine backend grants its lock twice',
  fault: [
    'propose.ts',
    'connect(HOLDFAST_URL',
    // Each machine gets a separate backend, but both backends report the same ID.
    `connect(await import('holdfast/testing').then(async (testing) => {
      const backend = testing.openMemoryBackend({ random: { bytes: (length) => new Uint8Array(length) } });
      await backend.beginEpoch({ after: (await backend.status()).epoch, above: 0, backendId: 'one' });
      return backend;
    })`,
  ],
  expected: { 'signed heights': '1 2' },
  controls: [
    {
      change: 'the holder and the guard trust the backend instead of using witnesses',
      edits: [
        ['propose.ts', '{ locks, witnesses }', '{ locks }'],
        ['signer.ts', '{ witnesses, origin }', '{}'],
      ],
      harm: { 'signed heights': '1 1 2' },
    },
  ],
  async drive(app) {
    await startWitnesses(app, 'holdfast witness trial trial');
    app.env.SIGNER_URL = await app.assignPort('PORT');
    await app.serve('signer', 'signer.ts');
    await app.overtake(
      { request: 'PUT /blocks/1' },
      ['machine-1', 'propose.ts aaaa'],
      ['machine-2', 'propose.ts bbbb'],
    );
    await app.run('machine-1', 'propose.ts cccc');
    return { 'signed heights': app.read('journal').match(/^\d+/gm)!.join(' ') };
  },
});
