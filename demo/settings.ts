/**
 * The settings that tell the demo's processes how to find each other. The main process passes them
 * to its children.
 */

export interface Settings {
  readonly databasePort: number;
  /** The directory that stores the locks. */
  readonly locks: string;
  readonly providerUrl: string;
}

export function readSettings(): Settings {
  return JSON.parse(process.env.DEMO_SETTINGS!);
}
