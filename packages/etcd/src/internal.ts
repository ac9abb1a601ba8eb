/** **Unstable.** What the library loads from this package: the engine for `etcd://`, and a part of the command `holdfast`. */
import type { EtcdCommandLine } from 'holdfast/internal';

export { open, URL_OPTIONS } from './engine/open.ts';

export const commandLine: EtcdCommandLine = {
  commands: {
    serve: () => import('./cli/serve/serve.ts'),
    user: () => import('./cli/accounts/user.ts'),
    role: () => import('./cli/accounts/role.ts'),
    tenant: () => import('./cli/accounts/tenant.ts'),
    demo: () => import('./cli/demo.ts'),
  },
  loadStores: () => import('./cli/stores.ts'),
};
