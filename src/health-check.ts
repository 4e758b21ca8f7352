/**
 * The container image's health check. It exits with status 0 if the node at 127.0.0.1:$PORT is ready and reaches a quorum,
 * and with 1 otherwise. It runs every few seconds beside a busy node, so it loads none of the program's modules.
 */
import * as http from 'node:http'
import * as https from 'node:https'
import { text } from 'node:stream/consumers'

/** Below the image's limit of 5 s, so that the reason is reported. */
const timeoutMs = 4_000

const options = {
  host: '127.0.0.1',
  port: process.env.PORT ?? 8080,
  path: '/readyz?quorum',
  agent: false,
  // The certificate need not name the loopback address, and nothing secret is sent.
  rejectUnauthorized: false,
  signal: AbortSignal.timeout(timeoutMs),
}

function request(get: typeof https.get): Promise<http.IncomingMessage> {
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
