// Each region has a cache and a leader. The cache fetches pages from the leader's `backendPort`, and
// editors send purges to the leader's `url`.
const { env } = process;

export const regions = [
  {
    name: 'east',
    caches: [env.EAST_CACHE_URL ?? 'http://127.0.0.1:6081'],
    backendPort: Number(env.EAST_BACKEND_PORT ?? 6082),
    url: `http://127.0.0.1:${env.EAST_PURGE_PORT ?? 6083}`,
  },
  {
    name: 'west',
    caches: [env.WEST_CACHE_URL ?? 'http://127.0.0.1:6091'],
    backendPort: Number(env.WEST_BACKEND_PORT ?? 6092),
    url: `http://127.0.0.1:${env.WEST_PURGE_PORT ?? 6093}`,
  },
];
