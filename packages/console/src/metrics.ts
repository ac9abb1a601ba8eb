/** Parses Prometheus' text format into rows for a table. */
export interface Sample {
  readonly name: string;
  readonly labels: string;
  readonly value: number;
  readonly help: string;
}

const SAMPLE = /^([A-Za-z_:][\w:]*)(?:\{(.*)\})? (\S+)/;

/** Leaves out the buckets of histograms, and keeps their sums and counts. */
export function parseSamples(page: string): Sample[] {
  const helps = new Map<string, string>();
  const samples: Sample[] = [];
  for (const line of page.split('\n')) {
    const [, about, help = ''] = /^# HELP (\S+) (.*)$/.exec(line) ?? [];
    if (about) helps.set(about, help);
    const [, name, labels = '', value] = SAMPLE.exec(line) ?? [];
    if (!name || name.endsWith('_bucket')) continue;
    const family = name.replace(/_(sum|count)$/, '');
    samples.push({
      name,
      labels,
      value: Number(value),
      help: helps.get(name) ?? helps.get(family) ?? '',
    });
  }
  return samples;
}
