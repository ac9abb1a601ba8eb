/** Pauses a worker between its last check of the grant and the network, where only the resource can stop it. */

/** Returns a `fetch` that calls `pause` right before it sends its second request. Paths are relative to `url`. */
export function pausingFetch(url: string, pause: () => unknown): typeof fetch {
  let count = 0;
  return (input, init) => {
    const request = new Request(typeof input === 'string' ? new URL(input, url) : input, init);
    // The server could close an idle connection during the pause.
    request.headers.set('connection', 'close');
    if (++count === 2) pause();
    return fetch(request);
  };
}
