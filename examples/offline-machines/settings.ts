// Kernel modules and SSH keys that each machine changes offline. They merge in any order, without a lock.
import { existsSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { GrowOnlySet, ObservedRemoveSet } from 'holdfast/offline';

const [machine = 'berlin', command, value = ''] = process.argv.slice(2);
const own = load(machine);

if (command === 'add-module') own.modules.add(value);
else if (command === 'add-key') own.keys.add(value);
else if (command === 'remove-key') own.keys.remove(value);
else if (command === 'merge') merge(load(value));
else if (command) throw new Error('expected add-module, add-key, remove-key or merge');

const text = JSON.stringify([String(own.modules), String(own.keys)]);
writeFileSync(`${machine}.next`, text, { flush: true });
renameSync(`${machine}.next`, `${machine}.json`);
console.log(`has the modules [${[...own.modules]}] and the keys [${[...own.keys]}]`);

function merge(other: typeof own): void {
  own.modules.merge(other.modules);
  own.keys.merge(other.keys);
}

function load(name: string) {
  const file = `${name}.json`;
  if (!existsSync(file)) return { modules: new GrowOnlySet(), keys: new ObservedRemoveSet() };
  const [modules, keys] = JSON.parse(readFileSync(file, 'utf8'));
  return { modules: GrowOnlySet.parse(modules), keys: ObservedRemoveSet.parse(keys) };
}
