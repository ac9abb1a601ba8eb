/** The page that all regions change. */
export const PAGE = '/page';

/** The control's path prefix. Purges and content under this path skip the version check. */
export const UNCHECKED = '/unchecked';

/** The page, and the control's copy of it. */
export const BOTH: readonly string[] = [PAGE, UNCHECKED + PAGE];
