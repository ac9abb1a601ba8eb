// Lets each machine edit its kernel modules and SSH keys offline. You can merge the changes in any
// order.
import { readFileSync } from 'node:fs';
import { connect } from 'holdfast';
import { guardFiles } from 'holdfast/guard/file';
import { GrowOnlySet, ObservedRemoveSet } from 'holdfast/offline';

const [machine = 'berlin', command, value = ''] = process.argv.slice(2);

// This lock works offline, because it only serializes the commands on this machine.
await using locks = await connect(`./${machine}-locks`);
await using disk = await guardFiles(`./${machine}`, { locks, lock: 'settings' });

await disk.withLock('settings', async (files) => {
  const own = parse((await files.read('settings.json'))?.toString());
  const merge = (other: typeof own) => {
    own.modules.merge(other.modules);
    own.keys.merge(other.keys);
  };

  if (command === 'add-module') own.modules.add(value);
  else if (command === 'add-key') own.keys.add(value);
  else if (command === 'remove-key') own.keys.remove(value);
  else if (command === 'merge') merge(load(value));
  else if (command) throw new Error('Expected add-module, add-key, remove-key, or merge.');

  await files.write('settings.json', JSON.stringify([String(own.modules), String(own.keys)]));
  console.log(`has the modules [${[...own.modules]}] and the keys [${[...own.keys]}]`);
});

function load(other: string) {
  return parse(readFileSync(`${other}/settings.json`, 'utf8'));
}

function parse(text: string | undefined) {
  if (!text) return { modules: new GrowOnlySet(), keys: new ObservedRemoveSet() };
  const [modules, keys] = JSON.parse(text);
  return { modules: GrowOnlySet.parse(modules), keys: ObservedRemoveSet.parse(keys) };
}
