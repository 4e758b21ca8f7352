/** The Redis protocol. On a shared port it takes every connection whose first line no other protocol has claimed. */

import type { RoundhouseError } from '../../base/errors.ts'
import { redisError } from '../../core/commands/redis/error.ts'
import type { Connection } from '../shared/connections.ts'
import { listenerLimits, type Protocol, type Session } from '../shared/listener.ts'
import { RespClient } from './client.ts'
import type { Dispatcher } from './dispatcher.ts'
import type { RedisMode } from './ports.ts'
import { RespWriter } from './writer.ts'

export class RespProtocol implements Protocol {
  readonly name: string
  readonly alpn = []
  /** Connection pools open connections long before they use them. */
  readonly allowsSilence = true
  private readonly dispatcher: Dispatcher
  private readonly mode: RedisMode

  /** In `cluster` mode, which needs its own port, clients are redirected to the node that owns a key. */
  constructor(dispatcher: Dispatcher, mode: RedisMode) {
    this.name = mode === 'standalone' ? 'redis' : `redis-${mode}`
    this.dispatcher = dispatcher
    this.mode = mode
  }

  readonly recognizes = recognizesResp

  rejection(error: RoundhouseError): Buffer {
    // Clients match on Redis's text for this error.
    const text = error.code === 'OVERLOADED' ? 'ERR max number of clients reached' : redisError(error)
    return new RespWriter(2).error(text).finish()
  }

  accept(connection: Connection): Session {
    this.dispatcher.sentinel.watch()
    return new RespClient(connection, this.dispatcher, this.mode).pipeline
  }
}

export function recognizesResp(head: Buffer): boolean | null {
  // A command starts with a printable character, so other protocols such as TLS are ruled out by their first byte.
  if (!/^[\s!-~]/.test(String.fromCharCode(head[0]!))) return false
  if (head.includes(10)) return true
  // An inline command may be longer than the listener reads ahead.
  return head.length < listenerLimits.headBytesMax ? null : /^[a-z.]+ /i.test(head.toString('latin1', 0, 32))
}
