/** Each scenario's picture and icon, and its names for the members, the lock, and the resource. */
import { FIRST_CACHE } from '../../../simulator/src/scenarios/cdn.ts';
import { MEMBERS_MAX } from './picture.ts';
import { formatMember } from './words.ts';

export interface Scene {
  /** The SVG path of a 16 × 16 outline icon. */
  readonly icon: string;
  readonly member: string;
  /** The scenario's name for the lock, as it appears in a caption like "A gets the lock." */
  readonly lock: string;
  /** The scenario's name for the resource, if it has one. */
  readonly resource: string;
  /** What the stage draws. `mesh` and `delay` add link repairs or message delays to the members. */
  readonly view: 'members' | 'mesh' | 'delay' | 'caches' | 'queue';
  /** The maximum number of members to draw. A larger group only shows its first members. */
  readonly membersMax: number;
  /** The members that have their own name or icon, by index. */
  readonly roles: Readonly<Record<number, Partial<Pick<Scene, 'member' | 'icon'>>>>;
  /** The label for a member that grants the lock to the others. */
  readonly coordinator: string;
  /** True if two holders at once count as damage, even though their tokens differ. */
  readonly forbidsOverlap?: boolean;
}

const LAPTOP = 'M3 3h10v8H3zM1 13.5h14';

const SERVERS: Scene = {
  icon: 'M2 2h12v5H2zM2 9h12v5H2zM4.5 4.5h1M4.5 11.5h1',
  member: 'member',
  lock: 'the lock',
  resource: 'database',
  view: 'members',
  membersMax: MEMBERS_MAX,
  roles: {},
  coordinator: 'coordinator',
};

const SCENES: Readonly<Record<string, Partial<Scene>>> = {
  'ad-hoc-network': {
    icon: 'M4 1h8v14H4zM7 12.5h2',
    member: 'phone',
    resource: 'shared list',
    view: 'mesh',
  },
  cdn: { member: 'server', view: 'caches', membersMax: FIRST_CACHE },
  headsets: {
    icon: 'M1 5h14v7h-5l-2-2-2 2H1zM4 5q4-5 8 0',
    member: 'headset',
  },
  builds: { icon: LAPTOP, member: 'laptop', lock: 'the lease', resource: 'file server' },
  'lock-service': {
    member: 'machine',
    roles: {
      0: { member: 'backup' },
      1: { member: 'primary' },
      2: { member: 'tiebreaker', icon: 'M2 2h12v12H2zM5 8l2 2.5 4-5' },
      3: { member: 'client', icon: LAPTOP },
      4: { member: 'client', icon: LAPTOP },
    },
    coordinator: 'in charge',
    forbidsOverlap: true,
  },
  'paused-leader': { lock: 'the leader role' },
  printer: { icon: LAPTOP, member: 'laptop', resource: 'printer' },
  robots: {
    icon: 'M2 5h12v9H2zM8 5V1M5.5 8v1M10.5 8v1M6 11.5h4',
    member: 'robot',
    lock: 'the pad',
  },
  routers: {
    icon: 'M1 9h14v5H1zM4 9V3M12 9V3',
    member: 'router',
    lock: 'the leader role',
    roles: { 2: { member: 'witness' } },
  },
  rovers: {
    icon: 'M1 7h14v4H1zM11 7V2h3M3 13v1M8 13v1M13 13v1',
    member: 'rover',
    view: 'delay',
  },
  streetlights: {
    icon: 'M2 15h4M4 15V2h7v2M8 7l3-3 3 3z',
    member: 'light',
  },
  'head-of-line-blocking': { member: 'host', view: 'queue' },
  tenants: { member: 'server', lock: 'the leader role' },
  'traffic-lights': {
    icon: 'M5 1h6v14H5zM8 4v.5M8 8v.5M8 12v.5',
    member: 'light',
    lock: 'the leader role',
  },
};

/** Whether the stage shows members that the reader can click, rather than caches or a queue. */
export function drawsMembers({ view }: Scene): boolean {
  return view !== 'caches' && view !== 'queue';
}

/** Returns a member's name as it appears in labels and captions, such as "backup A." */
export function nameMember(scene: Scene, member: number): string {
  return `${scene.roles[member]?.member ?? scene.member} ${formatMember(member)}`;
}

export function findScene(scenario: string): Scene {
  return { ...SERVERS, ...SCENES[scenario] };
}
