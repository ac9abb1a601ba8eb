/** Reads a package's installed version. */
import { readFileSync } from 'node:fs';

export function readVersion(name: string): string {
  return JSON.parse(readFileSync(`node_modules/${name}/package.json`, 'utf8')).version;
}
