import { expect, test } from 'vitest';
import { simulate } from '../simulate.ts';
import { compareScenario, SCENARIOS } from './index.ts';
import { routers } from './routers.ts';

test.each(SCENARIOS)('$title: the runs agree with theory', (scenario) => {
  const figures = compareScenario(scenario);
  expect(figures.length).toBeGreaterThanOrEqual(scenario.variants.length);
  expect(figures.filter(({ agrees }) => !agrees)).toEqual([]);
});

test('the first run of the routers shows what the witness is good for', () => {
  const [{ setup, untilMs }] = routers.variants as [(typeof routers.variants)[0]];
  const { holders } = simulate(setup(1), { untilMs });
  expect({ faults: setup(1).faults, holders }).toEqual({
    faults: [{ atMs: 1_500, type: 'crash', member: 1 }],
    holders: [0],
  });
});
