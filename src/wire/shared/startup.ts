/**
 * Serves the node's port while the node opens its data, which may take minutes. It responds to liveness probes and
 * tells all other callers to try another node.
 *
 * The port opens only after a delay. Peers treat a refused connection as proof that the process is down and start an
 * election immediately, whereas an open port would make them wait for a timeout after every quick restart.
 */

import { RoundhouseError } from '../../base/errors.ts'
import type { Clock } from '../../base/lib/clock.ts'
import { statusOf } from '../../base/net/grpc/status.ts'
import { RejectionReporter } from '../../base/net/rejections.ts'
import type { CertificateWatch } from '../../base/net/tls/certificate-watch.ts'
import type { NodeCertificates } from '../../base/net/tls/node-certificates.ts'
import type { Credentials } from '../auth/credentials.ts'
import { isGrpc } from '../grpc/calls.ts'
import { statusAlone } from '../grpc/response-headers.ts'
import { keepingEventSource } from '../http/events.ts'
import { text } from '../http/exchange.ts'
import { failure } from '../http/failure.ts'
import { Http1Protocol } from '../http/http1.ts'
import { Http2Requests } from '../http/http2.ts'
import type { Responder } from '../http/service.ts'
import { recognizesResp } from '../resp/protocol.ts'
import { Connections } from './connections.ts'
import { Http2Protocol, type RequestService } from './http2.ts'
import { Listener, type Protocol } from './listener.ts'
import { connectionLimits } from './options.ts'

/** Delay between the start of the process and opening the port. */
const quietMs = 1_000
const responseMsMax = 1_000

interface StartupPortOptions {
  readonly host: string
  readonly port: number
  readonly clock: Clock
  readonly certificates: CertificateWatch<NodeCertificates> | null
  readonly afterMs?: number
}

/** Returns a function that closes the port. Once it resolves, the node can listen there. */
export function openStartupPort(options: StartupPortOptions): () => Promise<void> {
  const { host, port, clock, certificates, afterMs = quietMs } = options
  const connections = new Connections(connectionLimits, clock, new RejectionReporter(clock, () => {}))
  const listener = new Listener(connections, () => noCredentials, clock, certificates)
  const http1 = new Http1Protocol(responder, responseMsMax)
  const protocols = [
    new Http2Protocol([grpc, new Http2Requests(responder, responseMsMax)]),
    http1,
    loadingRedis,
  ]
  let listening: Promise<unknown> = Promise.resolve()
  const cancel = clock.after(afterMs, () => {
    // A port that is in use is reported when the node itself opens it.
    listening = listener.listen(host, port, protocols).catch(() => {})
  })
  return async () => {
    cancel()
    await listening
    listener.close()
    http1.close()
  }
}

const notReady = () => new RoundhouseError('NOT_READY', { why: 'it is opening its data' })

const rejectCaller = (): never => {
  throw notReady()
}

/** There is no node yet, so no caller gets a principal. */
const noCredentials: Credentials = {
  rejection: notReady(),
  hasUsers: false,
  whyUntrusted: () => null,
  connected: rejectCaller,
  ofRequest: rejectCaller,
  login: rejectCaller,
}

const responder: Responder = {
  async respond(request) {
    const { path } = request
    if (path === '/livez') return text('ok\n')
    if (path === '/readyz') return text('[-] opened failed: it is opening its data\nnot ready\n', 503)
    return keepingEventSource(request, failure(notReady()))
  },
}

const grpc: RequestService = {
  take(stream, headers) {
    if (!isGrpc(headers)) return null
    stream.respond(statusAlone(statusOf(notReady())), true)
    return { data: () => {}, complete: () => {}, closed: () => {} }
  },
}

/** Redis clients know this error and retry. */
const loadingRedis: Protocol = {
  name: 'redis',
  alpn: [],
  recognizes: recognizesResp,
  rejection: () => Buffer.from('-LOADING this node is opening its data\r\n'),
  accept: rejectCaller,
}
