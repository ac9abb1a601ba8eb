/**
 * A laptop falls asleep after publishing the first package in a release, and wakes up after the
 * next release is out.
 */
import { countStale } from './support/application.ts';
import { defineStory, withoutGuard } from './support/story.ts';

export const story = defineStory({
  name: 'artifact-publishing',
  about: "a laptop that falls asleep while publishing can't overwrite the next release",
  expected: { 'newest packages': 'v2 v2 v2', 'stale uploads rejected': 1 },
  controls: [withoutGuard('gate.ts', 'http', { 'newest packages': 'v2 v1 v2' })],
  async drive(app) {
    const registry = await app.assignPort('REGISTRY_PORT');
    app.env.GATE_URL = await app.assignPort('PORT');
    await Promise.all([app.serve('registry', 'registry.ts'), app.serve('gate', 'gate.ts')]);
    const [late] = await app.overtake(
      { request: 'PUT /client' },
      ['laptop-1', 'publish.ts v1'],
      ['laptop-2', 'publish.ts v2'],
    );
    const download = async (name: string) => (await fetch(`${registry}/${name}`)).text();
    const versions = await Promise.all(['server', 'client', 'docs'].map(download));
    return { 'newest packages': versions.join(' '), 'stale uploads rejected': countStale(late) };
  },
});
