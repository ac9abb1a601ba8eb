export { guardStream, type StreamGuard, type StreamGuardOptions } from './guard.ts';
