/**
 * **Unstable.** Provides the `etcd://` lock backend. Holdfast loads this package automatically, so
 * you only need to import `open` to include the package in a bundle.
 */
import { checkPackageVersion } from 'holdfast/internal';

export { open } from './backend/open.ts';
export { URL_OPTIONS } from './client/config.ts';
export { readHealth } from './client/health.ts';

const VERSION = '1.0.0-rc.5';

checkPackageVersion('@holdfast/etcd', VERSION);
