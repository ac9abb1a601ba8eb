// Writes a Varnish configuration for each region, with the region's leader as its backend.
import { writeFile } from 'node:fs/promises';
import { varnishVcl } from 'holdfast/guard/cache';
import { regions } from './regions.ts';

for (const { name, backendPort } of regions) {
  await writeFile(`${name}.vcl`, varnishVcl({ host: '127.0.0.1', port: backendPort }));
}
