/** The settings that the demo's processes share. */

/** Shorter than the default of 10 seconds, so that you don't have to wait long for a takeover. */
export const TTL_SECONDS = 3;
export const WORKERS = ['worker-1', 'worker-2'] as const;
export const ELECTION = 'notifier';
export const SEAT_LOCK = 'seats/7';
export const CUSTOMERS = 'Ada Ben Cleo Dev Eva Finn Gia Hal Ivy Joe Kim Leo'.split(' ');

/** How the processes find each other. The main process passes these to its children. */
export interface Addresses {
  readonly databasePort: number;
  readonly servicesUrl: string;
}

export function readAddresses(): Addresses {
  return JSON.parse(process.env.DEMO_ADDRESSES!);
}
