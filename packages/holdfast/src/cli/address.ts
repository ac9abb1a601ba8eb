/** Addresses in the options of commands. */
import { invalidArgument } from '../model/errors.ts';

/** Parses `HOST:PORT`, or a port alone. An IPv6 address has brackets. */
export function hostAndPort(option: string, value: string): { host?: string; port: number } {
  const match = /^(?:(\[[0-9a-fA-F:]+\]|[^:]*):)?(\d{1,5})$/.exec(value);
  const port = Number(match?.[2]);
  if (!match || port > 65_535) {
    throw invalidArgument(`--${option} takes HOST:PORT, not ${value}`);
  }
  const host = match[1]?.replace(/^\[|\]$/g, '');
  return { ...(host ? { host } : {}), port };
}
