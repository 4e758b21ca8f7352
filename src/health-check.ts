/**
 * The container image's health check. It makes the same call as `roundhouse health` to the node at 127.0.0.1:$PORT, and
 * exits with status 0 or 1. It runs every few seconds beside a busy node, so it loads none of the program's modules.
 */
import { connect } from 'node:http2'
import { buffer } from 'node:stream/consumers'

/** Below the image's limit of 5 s, so that the reason is reported. */
const timeoutMs = 4_000
/** gRPC frames: an empty HealthCheckRequest, and a HealthCheckResponse with the status SERVING. */
const request = Buffer.alloc(5)
const serving = Buffer.from([0, 0, 0, 0, 2, 0x08, 1])

function isServing(scheme: 'http' | 'https'): Promise<boolean> {
  return new Promise((resolve, reject) => {
    // The certificate need not name the loopback address, and nothing secret is sent.
    const session = connect(`${scheme}://127.0.0.1:${process.env.PORT ?? 8080}`, {
      rejectUnauthorized: false,
    })
    session.on('error', reject)
    const stream = session.request({
      ':method': 'POST',
      ':path': '/grpc.health.v1.Health/Check',
      'content-type': 'application/grpc',
      te: 'trailers',
    })
    stream.on('error', reject)
    stream.on('response', () => resolve(buffer(stream).then(body => body.equals(serving))))
    stream.on('close', () => reject(new Error('the connection was closed')))
    stream.end(request)
  })
}

function exit(status: string): never {
  console.log(status)
  process.exit(status === 'SERVING' ? 0 : 1)
}

setTimeout(() => exit(`UNREACHABLE: no response within ${timeoutMs} ms`), timeoutMs)
// TLS comes first, because a node logs a plaintext connection to its TLS port, but not the reverse.
isServing('https')
  .catch(() => isServing('http'))
  .then(
    isUp => exit(isUp ? 'SERVING' : 'NOT_SERVING'),
    (error: Error) => exit(`UNREACHABLE: ${error.message}`),
  )
