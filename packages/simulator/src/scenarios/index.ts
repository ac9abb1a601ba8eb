/** All scenarios, in the order in which they are shown. */
import { adHocNetwork } from './ad-hoc-network.ts';
import { builds } from './builds.ts';
import { cdn } from './cdn.ts';
import { headOfLineBlocking } from './head-of-line-blocking.ts';
import { headsets } from './headsets.ts';
import { lockService } from './lock-service.ts';
import { printer } from './printer.ts';
import { robots } from './robots.ts';
import { routers } from './routers.ts';
import { rovers } from './rovers.ts';
import type { Scenario } from './scenario.ts';
import { streetlights } from './streetlights.ts';
import { tenants } from './tenants.ts';
import { trafficLights } from './traffic-lights.ts';

export { formatFigure, formatTheory } from './format.ts';
export type { Figure, Scenario } from './scenario.ts';
export { compareScenario } from './scenario.ts';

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
];
