/** The scenarios, in the order they're shown. */
import { adHocNetwork } from './ad-hoc-network.ts';
import { algorithms } from './algorithms.ts';
import { builds } from './builds.ts';
import { cdn } from './cdn.ts';
import { headOfLineBlocking } from './head-of-line-blocking.ts';
import { headsets } from './headsets.ts';
import { lockService } from './lock-service.ts';
import { mistakes } from './mistakes.ts';
import { printer } from './printer.ts';
import { robots } from './robots.ts';
import { routers } from './routers.ts';
import { rovers } from './rovers.ts';
import type { Scenario } from './scenario.ts';
import { streetlights } from './streetlights.ts';
import { tenants } from './tenants.ts';
import { trafficLights } from './traffic-lights.ts';

export { type Figure, measureRun } from './figures.ts';
export { formatFigure, formatRequirement, formatRuns, formatTheory } from './format.ts';
export type { Metric, Scenario } from './scenario.ts';
export { isMissed, judge, reportVariant, type VariantReport } from './verdict.ts';

/** Everything that the page and the terminal can run. */
export const SCENARIOS: readonly Scenario[] = [
  headsets,
  rovers,
  streetlights,
  robots,
  printer,
  trafficLights,
  routers,
  adHocNetwork,
  headOfLineBlocking,
  cdn,
  builds,
  lockService,
  tenants,
  algorithms,
  mistakes,
];
