/**
 * Checks `deploy/` and the CI workflows, as far as that's possible without Docker, a kubelet, or a
 * running systemd.
 */
import type { Experiment } from '../../../scripts/experiment.ts';
import { runCommands } from './deploy/commands.ts';
import { validateFiles } from './deploy/validators.ts';

export const experiment: Experiment = {
  about:
    'the Dockerfile and systemd commands run, and deploy/ and the CI workflows pass validation',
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
