/** Support for Varnish and nginx: how the agent purges them, and the configuration that they need. */
import { createHash } from 'node:crypto';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { HoldfastError } from '../../model/errors.ts';
import { checkOptions } from '../../model/options.ts';
import type { CacheTarget } from './agent.ts';

const TIMEOUT_MS = 10_000;

/** A Varnish that is configured with `varnishVcl`. @beta */
export function varnishCache(url: string): CacheTarget {
  return {
    url,
    purgesVariants: true,
    purge: async (path) => {
      const signal = AbortSignal.timeout(TIMEOUT_MS);
      const response = await fetch(new URL(encodeURI(path), url), {
        method: 'PURGE',
        redirect: 'manual',
        signal,
      });
      await response.arrayBuffer();
      if (response.ok) return;
      throw new HoldfastError('unavailable', `Varnish answered ${response.status} to a purge`);
    },
  };
}

/**
 * A complete configuration for Varnish. It accepts purges only from this machine, and not through a local proxy. It
 * disables the grace period, in which Varnish would serve old content. `Host` is not part of the hash, because a purge
 * names only one host of a site.
 * @beta
 */
export function varnishVcl(backend: { readonly host: string; readonly port: number }): string {
  return `vcl 4.1;
backend default { .host = "${backend.host}"; .port = "${backend.port}"; }
acl purgers { "127.0.0.1"; "::1"; }
sub vcl_recv {
  if (req.method == "PURGE") {
    if (client.ip !~ purgers || req.http.X-Forwarded-For ~ ",") { return (synth(405)); }
    return (purge);
  }
}
sub vcl_hash {
  hash_data(req.url);
  return (lookup);
}
sub vcl_backend_fetch {
  set bereq.http.Holdfast-Stores-Late = "1";
  unset bereq.http.Holdfast-Cache-Key;
}
sub vcl_backend_response {
  set beresp.grace = 0s;
  set beresp.keep = 0s;
  if (beresp.http.Cache-Control ~ "no-store") {
    # For this time, requests for the page do not wait for each other. A purge ends it.
    set beresp.uncacheable = true;
    set beresp.ttl = 120s;
  }
}
`;
}

/** @beta */
export interface NginxCacheOptions {
  readonly url: string;
  /** The directory of `proxy_cache_path`. */
  readonly directory: string;
  /** The value of `levels=`. @default 1:2 */
  readonly levels?: string | undefined;
  /** The value of `proxy_cache_key` for a path. @default the path as it is sent (`$request_uri`) */
  readonly key?: ((path: string) => string) | undefined;
}

/**
 * nginx keeps each content in a file that is named after the hash of its key. A purge deletes the file.
 * `open_file_cache` must be off, as in `nginxLocation`, because it keeps deleted files.
 * @beta
 */
export function nginxCache(options: NginxCacheOptions): CacheTarget {
  checkOptions(options, {
    url: 'string',
    directory: 'string',
    levels: 'string',
    key: 'function',
  });
  const { url, directory, levels = '1:2', key = encodeURI } = options;
  return {
    url,
    purge: async (path) => {
      const name = createHash('md5').update(key(path)).digest('hex');
      const folders: string[] = [];
      let end = name.length;
      for (const width of levels.split(':').map(Number)) {
        folders.push(name.slice(end - width, end));
        end -= width;
      }
      await rm(join(directory, ...folders, name), { force: true });
    },
  };
}

/**
 * The content of nginx's `server` block. `zone` is the name from `proxy_cache_path`. HTTP/1.1 is needed, because in
 * HTTP/1.0 an answer that was cut off looks complete. A request waits at most a second for the cache lock. After that
 * timeout, its answer is not stored. Without the limit, pages that are never stored would be served one at a time, and
 * their visitors could keep the check of a purge waiting. nginx keeps intercepted errors in shared memory, where a purge
 * cannot reach them.
 * @beta
 */
export function nginxLocation(backend: string, zone: string): string {
  return `location / {
  proxy_pass ${backend};
  proxy_http_version 1.1;
  proxy_set_header Connection "";
  proxy_set_header Holdfast-Stores-Late 1;
  proxy_set_header Holdfast-Cache-Key $request_uri;
  proxy_cache ${zone};
  proxy_cache_key $request_uri;
  proxy_cache_lock on;
  proxy_cache_lock_timeout 1s;
  proxy_cache_lock_age 1h;
  proxy_cache_use_stale off;
  proxy_intercept_errors off;
  proxy_ignore_headers X-Accel-Buffering;
  open_file_cache off;
}
`;
}
