// A proxy in front of the registry. All packages are one resource, because a release consists of all of them.
import { guardProxy } from 'holdfast/guard/http';

const { PORT = 4874, REGISTRY_PORT = 4873 } = process.env;

const { server } = await guardProxy(`http://127.0.0.1:${REGISTRY_PORT}`, {
  marks: './marks',
  resource: 'release',
});
server.listen(Number(PORT), '127.0.0.1', () => console.log(`listens on ${PORT}`));
