/** Checks `deploy/` and the workflows as far as a machine without Docker, a kubelet or a running systemd can. */
import type { Experiment } from '../../../scripts/experiment.ts';
import { runCommands } from './deploy/commands.ts';
import { validateFiles } from './deploy/validators.ts';

export const experiment: Experiment = {
  about:
    'the commands of the image and the units work, and their tools accept deploy/ and the workflows',
  needs: {
    openssl: 'openssl',
    'systemd-analyze': 'systemd',
    actionlint: 'conda-forge:actionlint',
    'docker-compose': 'conda-forge:docker-compose',
    'kube-apiserver': 'conda-forge:kubernetes-server',
  },
  async run(context) {
    const [files, commands] = [await validateFiles(context), await runCommands(context)];
    const results = { ...files.results, ...commands };
    const broke = Object.values(files.control).every(Boolean);
    return {
      ok: broke && Object.values(results).every(Boolean),
      results,
      control: { ...files.control, broke },
    };
  },
};
