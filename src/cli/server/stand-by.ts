/**
 * What is left of a node that has left its cluster, where a supervisor would start an ended process again and again: its port
 * answers that it is alive and not ready, as /livez and /readyz of a node do.
 */
import { renameSync, rmSync } from 'node:fs'
import { createServer, type RequestListener } from 'node:http'
import { createServer as createTlsServer } from 'node:https'
import type { Settings } from '../../config/table.ts'
import { tlsFilesOf } from '../../config.ts'
import { RoundhouseError } from '../../errors.ts'
import type { Logger } from '../../lib/logger.ts'
import { systemReason } from '../../lib/system-reason.ts'
import { loadCertificates } from '../../net/tls/certificates.ts'
import { exitCodes } from '../core/shell.ts'

const answer: RequestListener = ({ url }, response) => {
  const isAlive = url === '/livez'
  response.statusCode = isAlive ? 200 : 503
  response.setHeader('content-type', 'text/plain').setHeader('connection', 'close')
  response.end(isAlive ? 'ok\n' : '[-] member failed: it has left the cluster\nnot ready\n')
}

/** Until the process is stopped. */
export async function standBy(
  settings: Settings,
  logger: Logger,
  stopped: Promise<unknown>,
): Promise<number> {
  const tls = tlsFilesOf(settings)
  const certificates = tls === null ? null : loadCertificates(tls.server, Date.now())
  const server =
    certificates?.ok === true
      ? createTlsServer({ cert: certificates.value.chainPem!, key: certificates.value.keyPem! }, answer)
      : createServer(answer)
  server.on('error', error => logger.error('the port for health checks can not be opened', { error }))
  server.listen(settings.port, settings.host)
  logger.warn('this node has left the cluster and is not ready; started again, it joins as a new one')
  await stopped
  server.close()
  return exitCodes.done
}

/** Makes room for a new node and keeps the files of the old one, those of an earlier one aside. Throws DATA_DIR. */
export function setAside(dataDir: string): string {
  const old = `${dataDir}.left`
  try {
    rmSync(old, { recursive: true, force: true })
    renameSync(dataDir, old)
  } catch (error) {
    const why = `this node has left the cluster, and its files can't be moved to ${old}: ${systemReason(error)}`
    throw new RoundhouseError('DATA_DIR', { path: dataDir, why })
  }
  return old
}
