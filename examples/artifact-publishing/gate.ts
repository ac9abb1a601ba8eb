// A proxy that checks fencing tokens in front of the registry. It treats all the packages as one
// resource, because they're released together.
import { guardProxy } from 'holdfast/guard/http';

const { PORT = 4874, REGISTRY_PORT = 4873 } = process.env;

const { server } = await guardProxy(`http://127.0.0.1:${REGISTRY_PORT}`, {
  marks: './marks',
  resource: 'release',
});
server.listen(Number(PORT), '127.0.0.1', () => console.log(`listening on ${PORT}`));
