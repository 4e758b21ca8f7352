/** WAIT and WAITAOF. A follower acknowledges an entry only after syncing it, so both count the same replicas. */

import type { Bytes } from '../../base/lib/bytes.ts'
import type { RedisValue } from '../../core/commands/redis/value.ts'
import { parseInt64 } from '../../core/commands/shared/integer.ts'
import type { RespClient } from './client.ts'
import { describe, type OwnCommand } from './own-command.ts'
import { array, integer, RespError } from './values.ts'

interface Wait {
  readonly replicas: number
  readonly timeoutMs: number
  readonly reply: (replicas: number) => RedisValue
}

function numberOf(word: Bytes, description: 'value' | 'timeout'): number {
  const value = parseInt64(word)
  if (value === undefined) throw new RespError(`ERR ${description} is not an integer or out of range`)
  return Number(value)
}

function timeoutOf(word: Bytes): number {
  const timeoutMs = numberOf(word, 'timeout')
  if (timeoutMs < 0) throw new RespError('ERR timeout is negative')
  return timeoutMs === 0 ? Number.POSITIVE_INFINITY : timeoutMs
}

function waitCommand(line: string, summary: string, parse: (args: readonly Bytes[]) => Wait): OwnCommand {
  const count = async (
    { principal }: RespClient,
    { replicas, timeoutMs, reply }: Wait,
    signal: AbortSignal,
  ) => {
    const found = await principal.service.replication.wait(replicas, timeoutMs, signal)
    if (signal.reason instanceof RespError) throw signal.reason
    return reply(found)
  }
  return {
    info: describe(line, 'generic', summary),
    run(client, args) {
      const wait = parse(args)
      return client.block(Number.isFinite(wait.timeoutMs), (signal, onWait) => {
        // It counts the followers once, even if its signal has aborted.
        onWait()
        return count(client, wait, signal)
      })
    },
    // As in Redis, it does not block inside a transaction.
    runQueued: (client, args) => count(client, { ...parse(args), timeoutMs: 0 }, client.signal),
  }
}

export const waitCommands: readonly OwnCommand[] = [
  waitCommand(
    'wait 3 0 0 0 noscript',
    'Waits until followers have all acknowledged writes',
    ([replicas, timeout]) => ({
      replicas: numberOf(replicas!, 'value'),
      timeoutMs: timeoutOf(timeout!),
      reply: integer,
    }),
  ),
  waitCommand(
    'waitaof 4 0 0 0 noscript',
    'Waits until followers have synced all acknowledged writes',
    ([local, replicas, timeout]) => {
      if (![0, 1].includes(numberOf(local!, 'value')))
        throw new RespError('ERR value is out of range, must be between 0 and 1')
      return {
        replicas: numberOf(replicas!, 'value'),
        timeoutMs: timeoutOf(timeout!),
        // A leader applies and acknowledges a write only after its own sync.
        reply: found => array([integer(1), integer(found)]),
      }
    },
  ),
]
