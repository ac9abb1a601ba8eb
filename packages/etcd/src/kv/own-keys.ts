/** The two keys that Holdfast shares across all namespaces in a cluster. */
import { type Bytes, utf8 } from 'holdfast/internal';

/** Holds the epoch number and the token offset, as two decimal numbers separated by a space. */
export const EPOCH_KEY: Bytes = utf8('.holdfast/epoch');

/** Holds the backend ID. See `backend/backend-id.ts`. */
export const BACKEND_ID_KEY: Bytes = utf8('.holdfast/backend-id');
