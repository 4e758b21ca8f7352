/** The caller's side of RunCommand, as the counterpart of call-codec.ts in tests. */
import assert from 'node:assert/strict'
import type {
  CommandRequest,
  CommandResponse,
  KeyValue,
  Nested,
} from '../../../src/base/gen/clusterpb/cluster.ts'
import { bufferOf, fromUtf8, toLatin1 } from '../../../src/base/lib/bytes.ts'
import { toSafeInteger } from '../../../src/base/net/grpc/proto-io.ts'
import type { Call, CallResult } from '../../../src/cluster/node/ports.ts'
import type { Reply } from '../../../src/core/commands/command.ts'
import { nestedKinds } from '../../../src/core/commands/redis/nested.ts'
import type { RedisValue } from '../../../src/core/commands/redis/value.ts'

type ListItem = Extract<Reply, { kind: 'list' }>['items'][number]

const noBuffer = Buffer.alloc(0)

/** The first argument goes in `key_bytes`. */
export function writeRequest(call: Call): CommandRequest {
  const [first, ...rest] = call.args as Buffer[]
  const hasKey = first !== undefined && first.length > 0
  const session = call.session
  return {
    command: call.command,
    key: '',
    keyBytes: hasKey ? first : noBuffer,
    args: hasKey ? rest : (call.args as Buffer[]),
    textArgs: [],
    id: 0n,
    session: session === null ? noBuffer : bufferOf(session.id),
    sequence: session === null ? 0n : BigInt(session.sequence),
    ackedBelow: session === null ? 0n : BigInt(session.ackedBelow),
    read: call.read === 'stale' ? 1 : 0,
    noForward: !call.forward,
    hops: call.hops,
    shard: call.shard ?? undefined,
    database: call.database === 0 ? undefined : call.database,
    transfer: undefined,
  }
}

export function readResponse(response: CommandResponse): CallResult {
  const result = {
    reply: readReply(response),
    revision: toSafeInteger(response.revision, 'revision'),
    lagMs: response.lagMs,
  }
  return response.stampMs === undefined
    ? result
    : { ...result, stampMs: toSafeInteger(response.stampMs, 'stamp_ms') }
}

function readReply({ response, affected, cursor }: CommandResponse): Reply {
  switch (response?.$case) {
    case undefined:
      return { kind: 'nil' }
    case 'value':
      return { kind: 'value', value: response.value }
    case 'success':
      return {
        kind: 'success',
        success: response.value,
        ...(affected === undefined ? {} : { integer: Number(affected) }),
      }
    case 'count':
      return { kind: 'count', count: toCount(response.value) }
    case 'list': {
      const items = response.value.list.map(readItem)
      return cursor === undefined ? { kind: 'list', items } : { kind: 'list', items, cursor }
    }
    case 'map':
      return assert.fail('expected anything but a map')
    case 'nested':
      return { kind: 'nested', value: readNested(response.value) }
  }
}

function readNested(message: Nested): RedisValue {
  const kind: RedisValue['kind'] | undefined = nestedKinds[message.kind]
  switch (kind) {
    case undefined:
      return assert.fail('expected a known kind of nested value')
    case 'null':
    case 'null-array':
    case 'true':
    case 'false':
      return { kind }
    case 'status':
    case 'error':
      return { kind, text: toLatin1(message.text) }
    case 'integer':
      return { kind, value: toCount(message.integer) }
    case 'bulk':
    case 'double':
    case 'big-number':
    case 'verbatim':
      return { kind, value: message.text }
    default:
      return { kind, items: message.items.map(item => readNested(item)) }
  }
}

/** Returns a number if the value is a safe integer, and otherwise the bigint. */
function toCount(value: bigint): number | bigint {
  const count = Number(value)
  return Number.isSafeInteger(count) ? count : value
}

function readItem({ key, keyBytes, value }: KeyValue): ListItem {
  const bytes = keyBytes.length > 0 ? keyBytes : key === undefined ? undefined : fromUtf8(key)
  return { ...(bytes === undefined ? {} : { key: bytes }), ...(value === undefined ? {} : { value }) }
}
