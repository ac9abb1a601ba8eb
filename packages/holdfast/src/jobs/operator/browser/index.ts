/** Puts together the reads behind the console's job pages. They only use the indexes that workers already need. */
import type { JobBrowser } from '../../../model/job-browser.ts';
import type { Tables } from '../../store/tables.ts';
import { readActivity } from './activity.ts';
import { readHistory } from './history.ts';
import { countByState, listByTime } from './list.ts';
import { searchJobs } from './search.ts';

export function browseJobs(tables: Tables): JobBrowser {
  return {
    list: (options) => listByTime(tables, options),
    count: (options) => countByState(tables, options),
    search: (text, options) => searchJobs(tables, text, options),
    activity: (options) => readActivity(tables, options),
    history: (job, options) => readHistory(tables, job, options),
  };
}
