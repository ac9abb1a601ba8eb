import { expect, test } from 'vitest';
import { simulate } from '../simulate.ts';
import { compareSetting, SETTINGS } from './index.ts';
import { routers } from './routers.ts';

test.each(SETTINGS)('$title: the runs agree with theory', (setting) => {
  const figures = compareSetting(setting);
  expect(figures.length).toBeGreaterThanOrEqual(setting.choices.length);
  expect(figures.filter(({ agrees }) => !agrees)).toEqual([]);
});

test('the first run of the routers shows what the witness is good for', () => {
  const [{ scenario, untilMs }] = routers.choices as [(typeof routers.choices)[0]];
  const { holders } = simulate(scenario(1), { untilMs });
  expect({ faults: scenario(1).faults, holders }).toEqual({
    faults: [{ atMs: 1_500, type: 'crash', member: 1 }],
    holders: [0],
  });
});
