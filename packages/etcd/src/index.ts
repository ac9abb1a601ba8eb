/**
 * Provides the `etcd://` lock backend. Holdfast loads this package automatically, so you only need
 * to import `open` to include the package in a bundle.
 */
import { checkPackageVersion } from 'holdfast/internal';

export { open } from './backend/open.ts';
/** The options that `connect` accepts for an etcd URL. @internal */
export { URL_OPTIONS } from './client/config.ts';
/** Used by `holdfast doctor`. @internal */
export { readHealth } from './client/health.ts';

const VERSION = '1.0.0-rc.5';

checkPackageVersion('@holdfast/etcd', VERSION);
