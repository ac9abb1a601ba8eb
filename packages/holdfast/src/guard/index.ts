/** `holdfast/guard`: the types that all guards share. Each guard has its own entry point. */

export type { GrantData } from '../model/grant.ts';
export type { AcceptEvent, GuardOptions, RejectEvent } from './grants/guard-options.ts';
export type { PresentedGrant } from './grants/presented-grant.ts';
export type { Guard } from './guard.ts';
