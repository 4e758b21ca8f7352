/** A server backed by one shard's real state machine, and requests through the Node.js HTTP client. */
import { request } from 'node:http'
import { RoundhouseError } from '../../../src/base/errors.ts'
import type { Call, CallResult } from '../../../src/cluster/node/ports.ts'
import { atomicReply, operationsOf } from '../../../src/core/commands/server/atomic.ts'
import type { ServerOptions } from '../../../src/wire/shared/options.ts'
import { Shard } from '../../core/commands/shard.ts'
import { type Harness, startServer } from '../grpc/harness.ts'

export interface Seen {
  readonly status: number
  readonly headers: Readonly<Record<string, string | string[] | undefined>>
  readonly body: Buffer
  readonly text: string
}

export interface HttpHarness extends Harness {
  readonly shard: Shard
  /** Sends `path` unchanged, whereas fetch would normalize it. */
  call(method: string, path: string, headers?: Record<string, string>, body?: string | Buffer): Promise<Seen>
}

export async function startHttp(options: Partial<ServerOptions> = {}): Promise<HttpHarness> {
  const harness = await startServer(5_000, {}, options)
  const shard = new Shard()
  harness.service.onExecute = async call => runOn(shard, call)
  const call: HttpHarness['call'] = (method, path, headers = {}, body) =>
    new Promise((resolve, reject) => {
      const { port } = harness
      const sent = request({ host: '127.0.0.1', port, method, path, headers, agent: false }, response => {
        const parts: Buffer[] = []
        response.on('data', (part: Buffer) => parts.push(part))
        response.on('end', () => {
          const bytes = Buffer.concat(parts)
          resolve({
            status: response.statusCode!,
            headers: response.headers,
            body: bytes,
            text: bytes.toString(),
          })
        })
        response.on('error', reject)
      })
      sent.on('error', reject)
      sent.end(body)
    })
  return { ...harness, shard, call }
}

/** Runs a call on one shard's state machine. */
export function runOn(shard: Shard, { command, args }: Call): CallResult {
  const result = shard.read('PING', [], shard.nowMs)
  if (result.kind === 'rejected') throw result.error
  const done = (reply: CallResult['reply']) => ({ reply, revision: shard.entries.length, lagMs: 0 })
  if (command === 'ATOMIC') {
    const applied = shard.applyOperations(
      operationsOf(args).map(each => shard.operation(each.command, ...each.args)),
    )
    if (applied.kind === 'rejected') throw applied.error
    return done(atomicReply(applied.replies))
  }
  if (isWrite(command)) {
    const applied = shard.applyOperations([shard.operation(command, ...args)])
    if (applied.kind === 'rejected') throw applied.error
    return done(applied.replies[0]!)
  }
  const found = shard.read(command, [...args], shard.nowMs)
  if (found.kind === 'rejected') throw found.error
  if (found.kind !== 'reply') throw new RoundhouseError('NOT_READY', { why: found.kind })
  return done(found.reply)
}

const isWrite = (command: string) => /^(SET|DEL|DELEX|HSET|INCR|APPEND|GEO\.SAVE|GEO\.DELETE)$/i.test(command)
