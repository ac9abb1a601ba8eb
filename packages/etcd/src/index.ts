/**
 * **Unstable.** Provides the `etcd://` backend and the `holdfast server` commands. Holdfast loads
 * this package automatically, so you don't need to import it.
 */
import { checkPackageVersion, type EtcdCommandLine } from 'holdfast/internal';

export { open, URL_OPTIONS } from './backend/open.ts';

const VERSION = '1.0.0-rc.4';

checkPackageVersion('@holdfast/etcd', VERSION);

export const commandLine: EtcdCommandLine = {
  commands: {
    run: () => import('./cli/serve/serve.ts'),
    user: () => import('./cli/accounts/user.ts'),
    role: () => import('./cli/accounts/role.ts'),
    tenant: () => import('./cli/accounts/tenant.ts'),
  },
  loadStores: () => import('./cli/stores.ts'),
};
