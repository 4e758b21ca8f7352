/**
 * Keeps the process of a node that has left its cluster running, because a supervisor would restart it in a loop if it
 * exited. Its port serves /livez and /readyz, reporting alive but not ready.
 */
import { createServer, type RequestListener } from 'node:http'
import { createServer as createTlsServer } from 'node:https'
import type { Logger } from '../../../base/lib/logger.ts'
import { loadCertificates } from '../../../base/net/tls/certificates.ts'
import { tlsFilesOf } from '../../../server/config/settings.ts'
import type { Settings } from '../../../server/config/table.ts'

const respond: RequestListener = ({ url }, response) => {
  const isAlive = url === '/livez'
  response.statusCode = isAlive ? 200 : 503
  response.setHeader('content-type', 'text/plain').setHeader('connection', 'close')
  response.end(isAlive ? 'ok\n' : '[-] member failed: it has left the cluster\nnot ready\n')
}

/** Opens the port, and returns the function that closes it. */
export function standBy(settings: Settings, logger: Logger): () => void {
  const tls = tlsFilesOf(settings)
  const certificates = tls === null ? null : loadCertificates(tls.server, Date.now())
  const server =
    certificates?.ok === true
      ? createTlsServer({ cert: certificates.value.chainPem!, key: certificates.value.keyPem! }, respond)
      : createServer(respond)
  server.on('error', error => logger.error('cannot open the port for health checks', { error }))
  // By default, other protocols would get an HTTP error. A Kafka client reads its first bytes as a length of over 1 GB.
  server.on('clientError', (_, socket) => socket.destroy())
  server.listen(settings.port, settings.host)
  logger.warn('this node has left the cluster and is not ready; restart it to join as a new node')
  return () => void server.close()
}
