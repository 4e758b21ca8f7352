/**
 * The container image's health check. It exits with status 0 if the node at 127.0.0.1:$PORT is ready and reaches a quorum,
 * and with 1 otherwise. It runs every few seconds beside a busy node, so it loads none of the program's modules.
 */
import type { IncomingMessage } from 'node:http'

// An `import` evaluates all lazy exports, and those of node:http load a whole WebSocket client.
const http = process.getBuiltinModule('node:http')
const https = process.getBuiltinModule('node:https')
const { text } = process.getBuiltinModule('node:stream/consumers')

/** Far below the image's limit, which also covers the start of this process on a busy machine. */
const timeoutMs = 4_000

const options = {
  host: '127.0.0.1',
  port: process.env.PORT ?? 8080,
  path: '/readyz?quorum&voters',
  agent: false,
  // The certificate need not name the loopback address, and nothing secret is sent.
  rejectUnauthorized: false,
  // Avoids loading the default CAs.
  ca: [],
  signal: AbortSignal.timeout(timeoutMs),
}

function request(get: typeof https.get): Promise<IncomingMessage> {
  return new Promise((resolve, reject) => get(options, resolve).on('error', reject))
}

try {
  // TLS comes first, because a node logs a plaintext connection to its TLS port, but not the reverse.
  const response = await request(https.get).catch(() => request(http.get))
  process.stdout.write(await text(response))
  process.exitCode = response.statusCode === 200 ? 0 : 1
} catch (error) {
  console.log(
    `unreachable: ${options.signal.aborted ? `no response within ${timeoutMs} ms` : (error as Error).message}`,
  )
  process.exitCode = 1
}
