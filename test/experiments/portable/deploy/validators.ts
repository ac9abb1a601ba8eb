/**
 * Validates each file with the tool that reads it in production. The control is the same file with
 * one mistake.
 */
import { spawnSync } from 'node:child_process';
import { cpSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { loadAllYaml } from '@kubernetes/client-node';
import type { Context } from '../../../../scripts/experiment.ts';
import { locate } from '../../../../scripts/packages.mjs';
import { type Cluster, startKubernetes } from '../../../support/servers/kubernetes.ts';

/** Resolves with the complaints. */
type Validator = (path: string) => Promise<string>;

export async function validateFiles({ scratch, log }: Context) {
  for (const folder of ['deploy', '.github'])
    cpSync(folder, join(scratch, folder), { recursive: true });
  const cluster = await startKubernetes();
  await using _stop = { [Symbol.asyncDispose]: () => cluster.stop() };
  const [systemd, actionlint] = [tool('systemd-analyze', 'verify', '{}'), tool('actionlint', '{}')];
  const files: Record<string, [Validator, right: string, wrong: string]> = {
    'deploy/compose.yaml': [
      tool('docker-compose', '-f', '{}', 'config', '--quiet'),
      'read_only',
      'readonly',
    ],
    'deploy/systemd/holdfast-backup.timer': [systemd, '=daily', '=dayly'],
    'deploy/systemd/holdfast-backup.service': [systemd, 'ProtectHome', 'ProtectHouse'],
    'deploy/systemd/holdfast.service': [systemd, 'ProtectHome', 'ProtectHouse'],
    'deploy/kubernetes/server.yaml': [
      (path) => apply(cluster, path).then(() => '', String),
      'runAsNonRoot: true',
      'runAsNonRoot: false',
    ],
    '.github/workflows/publish.yml': [actionlint, 'needs: test', 'needs: tests'],
    '.github/workflows/nightly.yml': [actionlint, '17 2 * * *', '17 2 * *'],
    '.github/workflows/test.yml': [actionlint, 'matrix.os', 'matrix.system'],
  };
  const results: Record<string, boolean> = {};
  const control: Record<string, boolean> = {};
  for (const [file, [validate, right, wrong]] of Object.entries(files)) {
    const [path, text] = [join(scratch, file), readFileSync(file, 'utf8')];
    const complaints = await validate(path);
    if (complaints) log(complaints);
    results[`${file} is accepted`] = complaints === '';
    writeFileSync(path, text.replace(right, wrong));
    control[`${file} with "${wrong}" is refused`] = (await validate(path)) !== '';
    writeFileSync(path, text);
  }
  return { results, control };
}

/** Any output is a complaint, because systemd only warns of an unknown setting. */
function tool(name: string, ...args: string[]): Validator {
  return async (path) => {
    const { status, stdout, stderr } = spawnSync(
      locate(name)!,
      args.map((arg) => arg.replace('{}', path)),
      { timeout: 60_000 },
    );
    return `${stdout}${stderr}${status === 0 ? '' : 'failed'}`;
  };
}

async function apply(cluster: Cluster, path: string): Promise<void> {
  const labels = { 'pod-security.kubernetes.io/enforce': 'restricted' };
  await cluster.call('PATCH', '/api/v1/namespaces/shop', { metadata: { labels } });
  const [service, set] = loadAllYaml(readFileSync(path, 'utf8'));
  const create = (group: string, kind: string, object: object) =>
    cluster.call(
      'POST',
      `/${group}/namespaces/shop/${kind}?dryRun=All&fieldValidation=Strict`,
      object,
    );
  await create('api/v1', 'services', service);
  await create('apis/apps/v1', 'statefulsets', set);
  // Pod security refuses only pods, so this is the one that the controller would make.
  const { spec } = set.spec.template;
  const volumes = [
    ...spec.volumes,
    { name: 'data', persistentVolumeClaim: { claimName: 'data-holdfast-0' } },
  ];
  await create('api/v1', 'pods', {
    metadata: { name: 'holdfast-0' },
    spec: { ...spec, volumes, serviceAccountName: 'holdfast' },
  });
}
