/** The page that all regions change. */
export const PAGE = '/page';

/** Below this path, all purges and contents pass without a look at their numbers. */
export const UNCHECKED = '/unchecked';

/** The page, and its copy without the check. */
export const BOTH: readonly string[] = [PAGE, UNCHECKED + PAGE];
