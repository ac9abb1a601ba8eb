/** Support for Varnish and nginx: how the agent purges them, and the configuration that they need. */
import { createHash } from 'node:crypto';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { HoldfastError } from '../../model/errors.ts';
import { checkOptions } from '../../model/options.ts';
import type { CacheTarget } from './agent.ts';

const TIMEOUT_MS = 10_000;

/** Describes a Varnish cache for `guardCache`. It must be configured with `varnishVcl`. @beta */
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
      throw new HoldfastError(
        'unavailable',
        `Varnish responded to a purge with status ${response.status}.`,
      );
    },
  };
}

/**
 * Returns a complete Varnish configuration. It only accepts purges that come directly from this
 * machine, not through a local proxy. It disables the grace period, during which Varnish would
 * serve old content. `Host` isn't part of the cache key, because a purge would only reach one of a
 * site's hostnames.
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
    # Don't coalesce requests for this page until the TTL expires or the page is purged.
    set beresp.uncacheable = true;
    set beresp.ttl = 120s;
  }
}
`;
}

/** @beta */
export interface NginxCacheOptions {
  readonly url: string;
  /** The directory set in `proxy_cache_path`. */
  readonly directory: string;
  /** The value of `levels=`. @default 1:2 */
  readonly levels?: string | undefined;
  /** The value of `proxy_cache_key` for a path. @default the path as it is sent (`$request_uri`) */
  readonly key?: ((path: string) => string) | undefined;
}

/**
 * Describes an nginx cache for `guardCache`. nginx stores each entry in a file named after the hash
 * of its key, and a purge deletes that file. `open_file_cache` must be off, as it is in
 * `nginxLocation`, because it keeps serving deleted files.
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
 * Returns the configuration for nginx's `server` block. `zone` is the zone name from
 * `proxy_cache_path`. If you adapt it, keep these settings:
 *
 * - It uses HTTP/1.1, because in HTTP/1.0 a truncated response looks complete.
 * - A request waits at most a second for the cache lock, and its response isn't cached if that
 *   times out. Without the limit, uncacheable pages would be served one at a time, and their
 *   visitors could delay verifying a purge.
 * - Errors aren't intercepted, because nginx keeps intercepted errors in shared memory, where a
 *   purge can't reach them.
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
