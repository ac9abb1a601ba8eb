/** How each system appears on the page: what its members look like, and what members, lock and resource are called. */

export interface Scene {
  /** An outline in a square of 16. */
  readonly icon: string;
  readonly member: string;
  /** What a holder has, as in "gets the lock". */
  readonly lock: string;
  readonly resource: string;
  /** The member that only votes. */
  readonly witness?: number;
}

const LAPTOP = 'M3 3h10v8H3zM1 13.5h14';

const SERVERS: Scene = {
  icon: 'M2 2h12v5H2zM2 9h12v5H2zM4.5 4.5h1M4.5 11.5h1',
  member: 'member',
  lock: 'the lock',
  resource: 'database',
};

const SCENES: Readonly<Record<string, Partial<Scene>>> = {
  'ad-hoc-network': { icon: 'M4 1h8v14H4zM7 12.5h2', member: 'phone', resource: 'shared list' },
  cdn: { member: 'server', lock: 'the turn to purge', resource: 'origin' },
  headsets: {
    icon: 'M1 5h14v7h-5l-2-2-2 2H1zM4 5q4-5 8 0',
    member: 'headset',
    resource: 'shared scene',
  },
  builds: { icon: LAPTOP, member: 'laptop', lock: 'the lease', resource: 'file server' },
  'paused-leader': { lock: 'the lead' },
  printer: { icon: LAPTOP, member: 'laptop', resource: 'printer' },
  robots: {
    icon: 'M2 5h12v9H2zM8 5V1M5.5 8v1M10.5 8v1M6 11.5h4',
    member: 'robot',
    resource: 'charging pad',
  },
  routers: {
    icon: 'M1 9h14v5H1zM4 9V3M12 9V3',
    member: 'router',
    lock: 'the lead',
    resource: 'route table',
    witness: 2,
  },
  rovers: {
    icon: 'M1 7h14v4H1zM11 7V2h3M3 13v1M8 13v1M13 13v1',
    member: 'rover',
    resource: 'mission plan',
  },
  streetlights: {
    icon: 'M2 15h4M4 15V2h7v2M8 7l3-3 3 3z',
    member: 'light',
    resource: 'power line',
  },
  'head-of-line-blocking': { member: 'host' },
  tenants: { member: 'server', lock: 'the lead' },
  'traffic-lights': {
    icon: 'M5 1h6v14H5zM8 4v.5M8 8v.5M8 12v.5',
    member: 'light',
    lock: 'the lead',
    resource: 'signal plan',
  },
};

export function findScene(scenario: string): Scene {
  return { ...SERVERS, ...SCENES[scenario] };
}
