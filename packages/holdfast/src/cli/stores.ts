/** The server or store that a command for operators uses. */
export function serverUrl(given: string | undefined): string {
  return given ?? process.env.HOLDFAST_URL ?? 'etcd://127.0.0.1:2379';
}

/** `file:` or a plain path. */
export function isDirectory(url: string): boolean {
  return !/^[a-z][a-z0-9+.-]+:/i.test(url) || /^file:/i.test(url);
}

export function isRedis(url: string): boolean {
  return /^rediss?(\+sentinel)?:/i.test(url);
}

/** The name of the product, if the locks are in a database of the user. */
export function databaseOf(url: string): string | undefined {
  if (isRedis(url)) return 'Redis';
  return /^postgres(ql)?:/i.test(url) ? 'PostgreSQL' : undefined;
}
