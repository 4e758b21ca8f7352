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
import { exitCodes } from '../core/shell.ts'

const respond: RequestListener = ({ url }, response) => {
  const isAlive = url === '/livez'
  response.statusCode = isAlive ? 200 : 503
  response.setHeader('content-type', 'text/plain').setHeader('connection', 'close')
  response.end(isAlive ? 'ok\n' : '[-] member failed: it has left the cluster\nnot ready\n')
}

/** Runs until the process is stopped. */
export async function standBy(
  settings: Settings,
  logger: Logger,
  stopped: Promise<unknown>,
): Promise<number> {
  const tls = tlsFilesOf(settings)
  const certificates = tls === null ? null : loadCertificates(tls.server, Date.now())
  const server =
    certificates?.ok === true
      ? createTlsServer({ cert: certificates.value.chainPem!, key: certificates.value.keyPem! }, respond)
      : createServer(respond)
  server.on('error', error => logger.error('cannot open the port for health checks', { error }))
  server.listen(settings.port, settings.host)
  logger.warn('this node has left the cluster and is not ready; restart it to join as a new node')
  await stopped
  server.close()
  return exitCodes.done
}
