/** `holdfast/follow`: fencing for existing code that doesn't pass a `tx`. See docs/guides/follow.md. */

export type { CanFollow, FollowOptions, FollowPlugin } from '../database/follow-hook.ts';
export { type FollowQueriesOptions, followQueries } from './plugin.ts';
