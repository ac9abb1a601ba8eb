// Writes a configuration for Varnish, with the agent as its backend.
import { writeFile } from 'node:fs/promises';
import { varnishVcl } from 'holdfast/guard/cache';

const port = Number(process.env.BACKEND_PORT ?? 6080);
await writeFile('default.vcl', varnishVcl({ host: '127.0.0.1', port }));
