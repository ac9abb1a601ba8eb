/** Where the demo's processes find each other. The main process passes these settings to its children. */

export interface Settings {
  readonly databasePort: number;
  /** The directory that stores the locks. */
  readonly locks: string;
  readonly providerUrl: string;
}

export function readSettings(): Settings {
  return JSON.parse(process.env.DEMO_SETTINGS!);
}
