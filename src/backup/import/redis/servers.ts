/** Finds the masters of a Redis Cluster, or the one standalone server, and what each supports. */
import { slotCount, tagOfSlot } from '../../../base/api/slot.ts'
import { importError, RemoteError } from '../../../base/errors.ts'
import { sha256Hex } from '../../../base/lib/digest.ts'
import { amount } from '../../../base/lib/plural.ts'
import { RedisConnection, type RedisEndpoint } from './connection.ts'
import type { Master } from './keys.ts'
import { isKeyDenied } from './reader.ts'
import { ErrorReply, type RedisReply } from './replies.ts'

/** What a server reports about itself. A user with only read access learns less. */
export interface Server extends Master {
  /** Empty if INFO is denied. */
  readonly info: string
  /**
   * Identifies the server for as long as its cursors are valid: it changes when the process restarts or slots move within
   * its cluster. Null if unknown.
   */
  readonly id: string | null
  readonly keys: number
  /** Key counts of the other databases, by database number. */
  readonly others: ReadonlyMap<number, number>
}

/** The owner of a slot range in a Redis Cluster, with a text form for comparison. A standalone server owns all slots. */
export interface Owner {
  readonly endpoint: RedisEndpoint
  readonly replicas: readonly RedisEndpoint[]
  readonly range: readonly [from: number, to: number]
  readonly text: string
}

export const textOf = (owners: readonly Owner[]) =>
  owners
    .map(({ text }) => text)
    .sort()
    .join()

export async function ownersOf(seed: RedisEndpoint, signal: AbortSignal): Promise<readonly Owner[]> {
  const connection = await RedisConnection.open(seed, signal)
  return await ownersAt(connection).finally(() => connection.close())
}

export async function ownersAt(connection: RedisConnection): Promise<readonly Owner[]> {
  const seed = connection.endpoint
  const [slots] = await connection.send([['CLUSTER', 'SLOTS']])
  if (slots instanceof ErrorReply && slots.code === 'NOPERM') {
    // The user cannot list the nodes. If this is a cluster, fail instead of missing the other nodes' keys.
    const names = Array.from({ length: 64 }, (_, i) => `{${tagOfSlot((i * slotCount) / 64)}}`)
    const replies = await connection.send(names.map(name => ['TYPE', name]))
    if (replies.some(reply => reply instanceof ErrorReply && reply.code === 'MOVED'))
      throw connection.rejection(slots)
  } else if (slots instanceof ErrorReply && (slots.code !== 'ERR' || isClientLimit(slots)))
    throw connection.rejection(slots)
  if (Array.isArray(slots) && slots.length === 0)
    throw new RemoteError('NOT_READY', `${connection.address} is a node of a cluster, and knows of no slots`)
  // Standalone servers reject the command with varying messages.
  if (!Array.isArray(slots)) return [{ endpoint: seed, replicas: [], range: [0, slotCount - 1], text: 'all' }]
  return (slots as [number, number, ...[Buffer | null, number][]][]).map(([from, to, ...nodes]) => {
    // A node that does not know its own host name is the one that was queried.
    const [endpoint, ...replicas] = nodes.map(([host, port]) => ({
      ...seed,
      host: String(host ?? '') || seed.host,
      port,
    }))
    return { endpoint: endpoint!, replicas, range: [from, to], text: `${from}-${to} ${nameOf(endpoint!)}` }
  })
}

const isClientLimit = ({ text }: ErrorReply) => text.startsWith('ERR max number of clients')

export const nameOf = ({ host, port }: RedisEndpoint) => `${host} ${port}`

/** Returns the servers in the order of their addresses. */
export async function mastersOf(owners: readonly Owner[], signal: AbortSignal): Promise<Server[]> {
  const servers: Server[] = []
  for (const name of [...new Set(owners.map(({ endpoint }) => nameOf(endpoint)))].sort()) {
    const { endpoint } = owners.find(({ endpoint }) => nameOf(endpoint) === name)!
    const connection = await RedisConnection.open(endpoint, signal)
    const server = await serverAt(connection, textOf(owners)).finally(() => connection.close())
    servers.push({ ...server, slots: slotsOf(endpoint, owners) })
  }
  return servers
}

export const slotsOf = (master: RedisEndpoint, owners: readonly Owner[]) =>
  owners.filter(({ endpoint }) => nameOf(endpoint) === nameOf(master)).map(({ range }) => range)

export const fieldOf = (info: string, field: string) => new RegExp(`^${field}:(\\S*)`, 'm').exec(info)?.[1]

/** Says why a server's keys may be incomplete or outdated, or returns null. */
export function doubtIn(info: string): string | null {
  if (fieldOf(info, 'loading') === '1') return 'is loading its data'
  if (fieldOf(info, 'role') !== 'slave' || fieldOf(info, 'master_link_status') === 'up') return null
  return 'is a replica without a link to its master; import from the master, or promote it with REPLICAOF NO ONE'
}

/** Describes what these servers have besides keys, and what they may lack. */
export function remarksOn(infos: readonly string[], isAllSelected: boolean) {
  const most = (field: string) => Math.max(0, ...infos.map(info => Number(fieldOf(info, field) ?? 0)))
  const [scripts, functions] = [most('number_of_cached_scripts'), most('number_of_functions')]
  const failures = [
    isAllSelected &&
      functions > 0 &&
      `${amount(functions, 'function')}, because FCALL is not supported; --keys selects only the keys`,
    infos.some(info => fieldOf(info, 'role') === 'slave') &&
      'any writes that the source has not received, because it is a replica; use its master, or promote it',
  ]
  const note = `${amount(scripts, 'cached script')}, which Redis cannot list; clients resend them after NOSCRIPT`
  return { notes: scripts > 0 ? [note] : [], failures: failures.filter(each => each !== false) }
}

/**
 * Throws NOT_READY if one of the master's slots is open. Some of its keys are then on another master, which CLUSTER SLOTS does
 * not list if this is its first slot.
 */
export async function requireClosedSlots(connection: RedisConnection, { slots }: Master): Promise<void> {
  const [nodes] = await connection.send([['CLUSTER', 'NODES']])
  let open = /\[(\d+)-[<>]-/.exec(String(nodes))?.[1]
  if (nodes instanceof ErrorReply) {
    // The user may lack that command. A key that does not exist is redirected if its slot is open.
    const all = slots.flatMap(([from, to]) => Array.from({ length: to - from + 1 }, (_, i) => from + i))
    const replies = await connection.send(all.map(slot => ['TYPE', `{${tagOfSlot(slot)}}roundhouse`]))
    const error = replies.find(reply => reply instanceof ErrorReply)
    if (error?.code === 'ASK') open = error.text.split(' ')[1]
    else if (error !== undefined) throw connection.rejection(error.code === 'NOPERM' ? nodes : error)
  }
  if (open === undefined) return
  const advice = 'wait for the resharding, or complete it with redis-cli --cluster fix'
  throw new RemoteError('NOT_READY', `${connection.address}: slot ${open} is being migrated; ${advice}`)
}

/** The databases that have keys, with their numbers of keys. */
export function keyCountsIn(info: string): Map<number, number> {
  const lines = info.matchAll(/^db(\d+):keys=(\d+)/gm)
  return new Map(Array.from(lines, ([, number, keys]) => [Number(number), Number(keys)]))
}

async function serverAt(connection: RedisConnection, slots: string): Promise<Omit<Server, 'slots'>> {
  const { endpoint } = connection
  const [info, expiry, fieldExpiry] = await connection.send([
    ['INFO'],
    ['PEXPIRETIME', 'roundhouse'],
    ['HPEXPIRETIME', 'roundhouse', 'FIELDS', '1', 'roundhouse'],
  ])
  if (info instanceof ErrorReply && info.code !== 'NOPERM') throw connection.rejection(info)
  const text = info instanceof ErrorReply ? '' : String(info)
  if (/^(redis|server)_mode:sentinel/m.test(text))
    throw importError(
      connection.address,
      'it is a Sentinel, which has no keys; use the address of the server that it monitors',
    )
  const databases = keyCountsIn(text)
  const keys = databases.get(endpoint.database) ?? 0
  databases.delete(endpoint.database)
  const runId = fieldOf(text, 'run_id')
  const id = runId && sha256Hex(`${runId} ${slots}`, 12)
  // Redis 7.4 and Valkey 9 count the hashes that have field expiries, but `+@read` does not include INFO. The count matters
  // only if the probe is denied: the import then fails at the first hash, unless INFO shows that no expiry would be lost.
  const isDenied = fieldExpiry instanceof ErrorReply && fieldExpiry.code === 'NOPERM'
  const hasNone = text !== '' && !/(subexpiry|keys_with_volatile_items)=[1-9]/.test(text)
  return {
    endpoint,
    info: text,
    keys,
    others: databases,
    id: id ?? null,
    runId,
    hasExpiryTimes:
      !(expiry instanceof ErrorReply) ||
      !(isUnknownCommand(expiry) || (expiry.code === 'NOPERM' && !isKeyDenied(expiry))),
    hasFieldExpiries: !isUnknownCommand(fieldExpiry) && !(isDenied && hasNone),
  }
}

/** Redis has no error code for this. */
function isUnknownCommand(reply: RedisReply | undefined): boolean {
  return reply instanceof ErrorReply && reply.code === 'ERR' && /unknown|unsupported/i.test(reply.text)
}
