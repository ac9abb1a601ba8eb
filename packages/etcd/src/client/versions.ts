/**
 * The oldest recommended patch release for each etcd minor version. Older releases have known bugs
 * in leases, watches, and access control that a client can't work around. We accept them with a
 * warning.
 */
const OLDEST: Readonly<Record<string, number>> = { '3.5': 33, '3.6': 14, '3.7': 1 };
const ADVICE = 'Upgrade to 3.5.33, 3.6.14, 3.7.1, or newer.';

/** Returns a warning for the operator, or `undefined` if the version is fine. */
export function versionWarning(version: string): string | undefined {
  const [, line = '', patch] = /^(\d+\.\d+)\.(\d+)/.exec(version) ?? [];
  const oldest = OLDEST[line];
  if (oldest !== undefined) {
    return Number(patch) >= oldest ? undefined : `etcd ${version} has known bugs. ${ADVICE}`;
  }
  const [major = 0, minor = 0] = line.split('.').map(Number);
  if (major > 3 || (major === 3 && minor > 7)) return undefined;
  return `etcd ${version || '(unknown version)'} is no longer maintained. ${ADVICE}`;
}
