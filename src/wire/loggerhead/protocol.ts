/** The read and write ports of the Loggerhead protocol. */
import { Sessions } from '../../base/api/sessions.ts'
import type { RoundhouseError } from '../../base/errors.ts'
import type { Connection } from '../shared/connections.ts'
import { type Protocol, reject, type Session } from '../shared/listener.ts'
import { type LoggerheadLimits, loggerheadLimits, type ProtocolOptions } from '../shared/options.ts'
import { LoggerheadClient } from './client.ts'
import type { PortKind } from './queries.ts'
import { errorLine } from './responses.ts'

/** Loggerhead's own text. */
const tooMany = 'too many connections'

export class LoggerheadProtocol implements Protocol {
  readonly name: string
  readonly alpn = []
  readonly isAlone = true as const
  private readonly port: PortKind
  private readonly options: ProtocolOptions
  private readonly limits: LoggerheadLimits
  private readonly sessions = new Sessions()
  private connections = 0

  constructor(port: PortKind, options: ProtocolOptions) {
    this.name = `loggerhead-${port}`
    this.port = port
    this.options = options
    this.limits = options.loggerhead ?? loggerheadLimits
  }

  recognizes(): boolean {
    return true
  }

  rejection(error: RoundhouseError): Buffer {
    return errorLine(error.code === 'OVERLOADED' ? tooMany : error.message)
  }

  accept(connection: Connection): Session {
    const { socket } = connection
    if (this.connections >= this.limits.connectionsMax) {
      reject(connection, errorLine(tooMany))
      return { drain: () => {}, forceClose: () => socket.destroy() }
    }
    this.connections++
    socket.once('close', () => this.connections--)
    connection.spoke()
    return new LoggerheadClient(connection, this.port, this.options, this.limits.eofWaitMs, this.sessions)
      .pipeline
  }
}
