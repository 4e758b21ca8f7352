/** The real gRPC server over TLS, assembled as in start-node.ts, with fake services behind it. */
import { readFileSync } from 'node:fs'
import type { ChannelCredentials } from '@grpc/grpc-js'
import { systemClock } from '../../../../src/base/lib/clock.ts'
import { type LogFields, type Logger, silentLogger } from '../../../../src/base/lib/logger.ts'
import type { Rejection } from '../../../../src/base/net/rejections.ts'
import { CertificateWatch } from '../../../../src/base/net/tls/certificate-watch.ts'
import { type CertificateFiles, loadCertificates } from '../../../../src/base/net/tls/certificates.ts'
import { TlsChannelCredentials } from '../../../../src/base/net/tls/channel.ts'
import {
  loadNodeCertificates,
  type NodeCertificates,
  pathsOf,
} from '../../../../src/base/net/tls/node-certificates.ts'
import type { AccessControl } from '../../../../src/wire/auth/access.ts'
import { createServer } from '../../../../src/wire/server.ts'
import type { ConnectionLimits } from '../../../../src/wire/shared/options.ts'
import { idleSlowLog } from '../../../cluster/node/idle-slow-log.ts'
import { FakePeerService, FakeService } from '../../../wire/grpc/fake-service.ts'

export interface LogLine {
  readonly level: string
  readonly message: string
  readonly fields: LogFields
}

export function memoryLogger(lines: LogLine[]): Logger {
  const at =
    (level: string) =>
    (message: string, fields: LogFields = {}) =>
      void lines.push({ level, message, fields })
  const logger: Logger = {
    ...silentLogger,
    info: at('info'),
    warn: at('warn'),
    error: at('error'),
    child: () => logger,
  }
  return logger
}

export interface TlsServer {
  readonly service: FakeService
  readonly peerService: FakePeerService
  readonly watch: CertificateWatch<NodeCertificates>
  readonly address: string
  readonly port: number
  readonly log: readonly LogLine[]
  readonly rejections: readonly Rejection[]
  readonly unexpected: readonly unknown[]
  /** Opens an additional port that serves only this protocol. */
  listen(protocol: string): Promise<number>
  close(): Promise<void>
}

export async function startTlsServer(
  nodeId: string,
  files: CertificateFiles,
  limits: Partial<ConnectionLimits> = {},
  access?: AccessControl,
): Promise<TlsServer> {
  const service = new FakeService()
  const peerService = new FakePeerService()
  const log: LogLine[] = []
  const rejections: Rejection[] = []
  const unexpected: unknown[] = []
  const all = { nodeId, server: files, peer: files }
  const watch = await CertificateWatch.start(
    {
      paths: pathsOf(all),
      load: () => loadNodeCertificates(all, Date.now()),
      clock: systemClock,
      log: memoryLogger(log),
      pollMs: 10,
    },
    problems => new Error(problems.join('\n')),
  )
  const server = createServer({
    service,
    peerService,
    slowLog: idleSlowLog(),
    isKeyed: () => false,
    messageTimeoutMs: 5_000,
    clock: systemClock,
    onUnexpected: error => unexpected.push(error),
    certificates: watch,
    onRejected: rejection => rejections.push(rejection),
    limits,
    ...(access === undefined ? {} : { access }),
  })
  const port = await server.listen('127.0.0.1', 0)
  return {
    service,
    peerService,
    watch,
    address: `127.0.0.1:${port}`,
    port,
    log,
    rejections,
    unexpected,
    listen: protocol => server.listen('127.0.0.1', 0, protocol),
    close: async () => {
      watch.close()
      await server.close(100)
    },
  }
}

/** Returns a caller's credentials without validating the files. */
export function callerCredentials(files: CertificateFiles): ChannelCredentials {
  const loaded = loadCertificates(files, Date.now())
  if (loaded.ok) return new TlsChannelCredentials(() => loaded.value)
  const [chainPem, keyPem, caPem] = [files.cert, files.key, files.ca].map(path => readFileSync(path))
  return new TlsChannelCredentials(() => ({ chainPem: chainPem!, keyPem: keyPem!, caPem: caPem! }))
}
