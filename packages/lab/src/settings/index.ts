/** All settings, in the order in which they are shown. */
import { adHocNetwork } from './ad-hoc-network.ts';
import { contentNetwork } from './content-network.ts';
import { headsets } from './headsets.ts';
import { laptops } from './laptops.ts';
import { lockService } from './lock-service.ts';
import { printer } from './printer.ts';
import { robots } from './robots.ts';
import { routers } from './routers.ts';
import { rovers } from './rovers.ts';
import type { Setting } from './setting.ts';
import { streetlights } from './streetlights.ts';
import { networkSwitch } from './switch.ts';
import { tenants } from './tenants.ts';
import { trafficLights } from './traffic-lights.ts';

export { formatFigure, formatTheory } from './format.ts';
export type { Figure, Setting } from './setting.ts';
export { compareSetting } from './setting.ts';

export const SETTINGS: readonly Setting[] = [
  headsets,
  rovers,
  streetlights,
  robots,
  printer,
  trafficLights,
  routers,
  adHocNetwork,
  networkSwitch,
  contentNetwork,
  laptops,
  lockService,
  tenants,
];
