/**
 * The static files of the web UI, which `npm run build` writes to dist/web. Their names contain a content hash, so browsers
 * may cache them. Each is read and compressed once, on its first request.
 */
import { existsSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { dirname, extname, join } from 'node:path'
import { promisify } from 'node:util'
import { gzip } from 'node:zlib'
import type { HttpRequest, HttpResponse } from '../exchange.ts'
import { text } from '../exchange.ts'
import { errorResponse } from '../failure.ts'

const types: Readonly<Record<string, string>> = {
  '.html': 'text/html; charset=utf-8',
  '.js': 'text/javascript; charset=utf-8',
  '.css': 'text/css; charset=utf-8',
  '.svg': 'image/svg+xml',
  '.json': 'application/json',
}

/** Allows only the web UI's own scripts and styles, so stored text can never become code or markup. */
const pagePolicy = [
  "default-src 'none'",
  ...["script-src 'self'", "style-src 'self'", "img-src 'self'", "connect-src 'self'"],
  ...[
    "base-uri 'none'",
    "form-action 'none'",
    "frame-ancestors 'none'",
    "require-trusted-types-for 'script'",
  ],
  "trusted-types 'none'",
].join('; ')

interface File {
  readonly plain: Buffer
  readonly packed: Buffer
}

const files = new Map<string, Promise<File | null>>()

/** Finds this package's `dist/web` from the source or the build. Returns null if it has not been built. */
function findFolder(): string | null {
  for (let folder = import.meta.dirname; folder !== dirname(folder); folder = dirname(folder)) {
    const found = join(folder, 'dist', 'web')
    if (existsSync(join(found, 'index.html'))) return found
  }
  return null
}

async function load(name: string): Promise<File | null> {
  const folder = findFolder()
  if (folder === null) return null
  try {
    const plain = await readFile(join(folder, name))
    return { plain, packed: await promisify(gzip)(plain, { level: 9 }) }
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return null
    throw error
  }
}

async function fileResponse(
  request: HttpRequest,
  name: string,
  more: Readonly<Record<string, string>>,
): Promise<HttpResponse | null> {
  let found = files.get(name)
  if (found === undefined) {
    found = load(name)
    files.set(name, found)
    // Misses are not cached: the file may be built later, and arbitrary names must not fill the map.
    void found.then(
      file => file === null && files.delete(name),
      () => files.delete(name),
    )
  }
  const file = await found
  if (file === null) return null
  const isPacked = /\bgzip\b/.test(request.header('accept-encoding') ?? '')
  return {
    status: 200,
    headers: {
      'content-type': types[extname(name)] ?? 'application/octet-stream',
      ...(isPacked ? { 'content-encoding': 'gzip' } : {}),
      vary: 'accept-encoding',
      ...more,
    },
    body: isPacked ? file.packed : file.plain,
  }
}

export async function indexResponse(request: HttpRequest): Promise<HttpResponse> {
  const found = await fileResponse(request, 'index.html', {
    'content-security-policy': pagePolicy,
    'referrer-policy': 'no-referrer',
    'cross-origin-opener-policy': 'same-origin',
  })
  return found ?? text('The web UI is not built: run "npm run build".\n', 503)
}

export async function assetResponse(request: HttpRequest, name: string): Promise<HttpResponse> {
  const found = /^[\w-]+(\.[\w-]+)+$/.test(name)
    ? await fileResponse(request, name, { 'cache-control': 'private, max-age=31536000, immutable' })
    : null
  return (
    found ??
    errorResponse(404, 'NO_SUCH_PATH', 'no such file; reload the web UI, which may be from another release')
  )
}
