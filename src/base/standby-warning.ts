/**
 * If PostgreSQL's wait for a synchronous standby is cancelled or times out, the commit succeeds with a warning. That has
 * no SQLSTATE of its own, and its text is translated.
 */
export function isStandbyWarning(notice: { readonly routine?: string }): boolean {
  return notice.routine === 'SyncRepWaitForLSN';
}

export const UNCONFIRMED_COMMIT = 'the synchronous standby has not confirmed the commit';
