/**
 * A laptop falls asleep after publishing the first package in a release, and wakes up after the
 * next release is out.
 */
import type { Results } from '../../../../scripts/experiment.ts';
import { type Application, countStale } from './support/application.ts';
import { onDirectoryAndEtcd } from './support/quorum.ts';
import { defineStory, withoutGuard } from './support/story.ts';

export const story = defineStory({
  name: 'artifact-publishing',
  about: "a laptop that falls asleep while publishing can't overwrite the next release",
  parts: onDirectoryAndEtcd(drive),
  expected: { 'packages in the registry': 'server v2, client v2, docs v2', 'uploads rejected': 1 },
  outcome: 'All three packages in the registry are from release v2.',
  controls: [
    withoutGuard('gate.ts', 'http', {
      harm: { 'packages in the registry': 'server v2, client v1, docs v2' },
      damage: 'The registry serves a mix of two releases, because client v1 replaced client v2.',
    }),
  ],
});

async function drive(app: Application): Promise<Results> {
  const registry = await app.assignPort('REGISTRY_PORT');
  app.env.GATE_URL = await app.assignPort('PORT');
  await Promise.all([
    app.serve('registry', 'registry.ts', { isQuiet: true }),
    app.serve('gate', 'gate.ts', { isQuiet: true }),
  ]);
  const [late] = await app.overtake(
    { request: 'PUT /client' },
    ['laptop-1', 'publish.ts v1'],
    ['laptop-2', 'publish.ts v2'],
  );
  const download = async (name: string) =>
    `${name} ${await (await fetch(`${registry}/${name}`)).text()}`;
  const packages = (await Promise.all(['server', 'client', 'docs'].map(download))).join(', ');
  app.highlight(`serves ${packages}`, 'registry');
  return { 'packages in the registry': packages, 'uploads rejected': countStale(late) };
}
