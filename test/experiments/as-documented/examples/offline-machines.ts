/**
 * Two machines change their settings and sell seats while the backend is unreachable, and then
 * merge their changes.
 */
import { rmSync } from 'node:fs';
import {
  GrowOnlySet,
  ObservedRemoveSet,
} from '../../../../packages/holdfast/src/client/offline/index.ts';
import { defineStory } from './support/story.ts';

export const story = defineStory({
  name: 'offline-machines',
  about: 'two offline machines edit sets and sell ten seats, and nothing is lost or sold twice',
  expected: { modules: 'kvm,zfs', 'SSH keys': 'ben', 'seats sold (10 available)': 10 },
  outcome: "The merge kept both machines' changes, and exactly ten seats were sold.",
  controls: [
    {
      name: 'without merging',
      change: 'the newer settings replace the older ones',
      edits: [['settings.ts', 'merge(load(value))', 'Object.assign(own, load(value))']],
      harm: { modules: 'zfs', 'SSH keys': 'anna,ben' },
      damage: "Rome's settings replaced Berlin's, so kvm is gone and Anna's deleted key is back.",
    },
    {
      name: 'without shares',
      change: 'each machine keeps selling as long as it thinks a seat is available',
      edits: [['sell.ts', 'share.take()', 'countSales() < 10']],
      harm: { 'seats sold (10 available)': 12 },
      damage: 'The two machines sold twelve seats, but there are only ten.',
    },
  ],
  async drive(app) {
    const change = (machine: string, command: string) => {
      app.say(`runs ${command}`, machine);
      return app.run(machine, `settings.ts ${machine} ${command}`, { isQuiet: true });
    };
    await change('berlin', 'add-key anna');
    await change('rome', 'merge berlin');
    await app.run('theater', 'reserve.ts', { isQuiet: true });
    rmSync(app.path('locks'), { recursive: true });
    app.highlight('Each machine gets five of the ten seats, and then both go OFFLINE.');
    await change('berlin', 'remove-key anna');
    await change('berlin', 'add-module kvm');
    await change('rome', 'add-key ben');
    await change('rome', 'add-module zfs');
    await change('berlin', 'merge rome');
    const saved = JSON.parse(app.read('berlin/settings.json'));
    const modules = [...GrowOnlySet.parse(saved[0])].join();
    const keys = [...ObservedRemoveSet.parse(saved[1])].join();
    app.highlight(`has the modules [${modules}] and the keys [${keys}]`, 'berlin');

    await app.run('berlin', 'sell.ts berlin ada bea cai dan eva fay');
    await app.run('rome', 'sell.ts rome gus hal ida jon kim leo');
    const sales = ['berlin', 'rome'].flatMap((machine) => app.read(`${machine}.sales`).split('\n'));
    return { modules, 'SSH keys': keys, 'seats sold (10 available)': sales.length };
  },
});
