import { createHash } from 'node:crypto'
import { slotCount, tagOfSlot } from '../../api/slot.ts'
import { CallWindow } from '../../backup/restore/call-window.ts'
import { type Existing, type KeyOutcome, type KeyTarget, KeyWriter } from '../../backup/restore/key-writer.ts'
import { RemoteError, RoundhouseError } from '../../errors.ts'
import { RedisConnection, type RedisEndpoint } from './connection.ts'
import { RedisReader } from './reader.ts'
import { ErrorReply, type RedisReply } from './replies.ts'

export interface ImportTarget extends KeyTarget {
  /** Returns how many of the keys exist. */
  countOf(names: readonly Buffer[]): Promise<number>
}

export interface ImportOptions {
  readonly existing: Existing
  /** The value of `next` when an earlier attempt was interrupted, or null to start from the beginning. */
  readonly from: string | null
  readonly signal: AbortSignal
  readonly onProgress: (done: number, total: number) => void
}

export interface LeftOut {
  keys: number
  readonly example: Buffer
}

/** The COUNT of each SCAN, which Redis treats as a hint. */
const pageKeys = 1_000
const uncheckedPages = 9

/** What a server reports about itself. A user with only read access learns less. */
interface Server {
  readonly endpoint: RedisEndpoint
  /**
   * Identifies the server for as long as its cursors are valid: it changes when the process restarts or slots move within
   * its cluster. Null if unknown.
   */
  readonly id: string | null
  readonly keys: number
  /** Key counts of the other databases, by database number. */
  readonly others: ReadonlyMap<number, number>
  readonly hasExpiryTimes: boolean
  readonly hasFieldExpiries: boolean
}

/** Copies the keys of a Redis server, or of all masters of a Redis Cluster, one server at a time. */
export class RedisImport {
  readonly counts: Record<KeyOutcome, number> = { keys: 0, kept: 0, expired: 0 }
  /** The keys that were not imported, by reason, such as "of type stream". */
  readonly leftOut = new Map<string, LeftOut>()
  /** Key counts of the source's other databases. */
  others: ReadonlyMap<number, number> = new Map()
  private readonly target: ImportTarget
  private readonly options: ImportOptions
  private readonly calls = new CallWindow()
  private readonly writer: KeyWriter
  /** The number of the last key handed to the writer. */
  private number = 0
  /** The cursor at the start of each page, with the number of the page's first key. */
  private marks: { readonly number: number; readonly from: string }[] = []
  private seen = 0
  /** The number of pages to read without checking whether their keys exist, because none did in the last check. */
  private uncheckedPagesLeft = 0

  constructor(target: ImportTarget, options: ImportOptions) {
    this.target = target
    this.options = options
    this.writer = new KeyWriter(target, options.existing, this.counts, this.calls)
  }

  /** The cursor before which everything is written. Null if nothing is, or if the source cannot be identified. */
  get next(): string | null {
    const number = this.calls.firstUnwritten(this.number + 1)
    return this.marks.findLast(mark => mark.number <= number)?.from ?? null
  }

  async run(seed: RedisEndpoint): Promise<void> {
    const { from, signal } = this.options
    const owners = await ownersOf(seed, signal)
    const masters = new Map(owners.map(({ endpoint }) => [`${endpoint.host} ${endpoint.port}`, endpoint]))
    const servers: Server[] = []
    for (const name of [...masters.keys()].sort())
      servers.push(await serverAt(masters.get(name)!, textOf(owners), signal))
    this.others = servers[0]!.others
    const [, id, cursor = '0'] = /^(\w+):(\d+)$/.exec(from ?? '') ?? []
    const first = from === null ? 0 : servers.findIndex(each => each.id === id)
    if (first < 0)
      throw new RoundhouseError('IMPORT', {
        source: `${seed.host}:${seed.port}`,
        why: `${from} is not a cursor of this server, or the server has restarted; omit --from-cursor to start over`,
      })
    const total = servers.reduce((sum, { keys }) => sum + keys, 0)
    try {
      for (const [i, server] of servers.entries())
        if (i < first) this.seen += server.keys
        else await this.copy(server, i === first ? cursor : '0', total)
      await this.writer.send()
    } catch (error) {
      // Keys that were already read are still written, unless the cluster itself failed.
      if (this.calls.failure === null)
        await this.writer.abandon().then(
          () => this.writer.send(),
          () => {},
        )
      await this.calls.settled()
      throw this.calls.failure ?? error
    }
    await this.calls.settled()
    if (this.calls.failure !== null) throw this.calls.failure
    if (masters.size === 1 || textOf(await ownersOf(seed, signal)) === textOf(owners)) return
    this.marks = []
    throw new RemoteError(
      'NOT_READY',
      `${seed.host}:${seed.port}: slots have moved between its nodes during the import; run it again to copy any missed keys`,
    )
  }

  private async copy(server: Server, from: string, total: number): Promise<void> {
    const { existing, signal, onProgress } = this.options
    const connection = await RedisConnection.open(server.endpoint, signal)
    const reader = new RedisReader(connection, server, {
      hasAll: async names => {
        if (existing === 'replace') return false
        if (names.length > 1 && this.uncheckedPagesLeft > 0) {
          this.uncheckedPagesLeft--
          return false
        }
        const present = await this.target.countOf(names)
        if (present === 0) this.uncheckedPagesLeft = uncheckedPages
        if (present < names.length) return false
        this.counts.kept += present
        return true
      },
      add: part => {
        if (part.isFirst) this.number++
        return this.writer.add(part, this.number)
      },
      abandon: async () => {
        await this.writer.abandon()
        this.calls.release(this.number)
      },
      leaveOut: (key, reason) => {
        const known = this.leftOut.get(reason)
        if (known === undefined) this.leftOut.set(reason, { keys: 1, example: Buffer.from(key) })
        else known.keys++
      },
    })
    try {
      let cursor = from
      do {
        const isBeginning = cursor === '0' && this.seen === 0
        if (server.id !== null && !isBeginning) this.mark(`${server.id}:${cursor}`)
        const reply = await connection.sendOne('SCAN', cursor, 'COUNT', String(pageKeys))
        const [next, names] = reply as [Buffer, Buffer[]]
        await reader.read(names)
        if (this.calls.failure !== null) throw this.calls.failure
        this.seen += names.length
        onProgress(this.seen, Math.max(total, this.seen))
        cursor = String(next)
      } while (cursor !== '0')
    } finally {
      connection.close()
    }
  }

  /** Records a page's cursor, and discards the marks before the last fully written one. */
  private mark(from: string): void {
    const { next } = this
    const last = this.marks.findLastIndex(each => each.from === next)
    this.marks.splice(0, last)
    this.marks.push({ number: this.number + 1, from })
  }
}

/** The owner of a slot range in a Redis Cluster, with a text form for comparison. A standalone server owns all slots. */
interface Owner {
  readonly endpoint: RedisEndpoint
  readonly text: string
}

const textOf = (owners: readonly Owner[]) =>
  owners
    .map(({ text }) => text)
    .sort()
    .join()

async function ownersOf(seed: RedisEndpoint, signal: AbortSignal): Promise<readonly Owner[]> {
  const connection = await RedisConnection.open(seed, signal)
  try {
    const [slots] = await connection.send([['CLUSTER', 'SLOTS']])
    if (slots instanceof ErrorReply && slots.code === 'NOPERM') {
      // The user cannot list the nodes. If this is a cluster, fail instead of missing the other nodes' keys.
      const names = Array.from({ length: 64 }, (_, i) => `{${tagOfSlot((i * slotCount) / 64)}}`)
      const replies = await connection.send(names.map(name => ['TYPE', name]))
      if (replies.some(reply => reply instanceof ErrorReply && reply.code === 'MOVED'))
        throw connection.rejection(slots)
    } else if (slots instanceof ErrorReply && slots.code !== 'ERR') throw connection.rejection(slots)
    // Standalone servers reject the command with varying messages.
    if (!Array.isArray(slots) || slots.length === 0) return [{ endpoint: seed, text: 'all' }]
    return (slots as [number, number, [Buffer | null, number]][]).map(([from, to, [host, port]]) => {
      // A node that does not know its own host name is the one that was queried.
      const name = host === null || host.length === 0 ? seed.host : String(host)
      return { endpoint: { ...seed, host: name, port }, text: `${from}-${to} ${name} ${port}` }
    })
  } finally {
    connection.close()
  }
}

async function serverAt(endpoint: RedisEndpoint, slots: string, signal: AbortSignal): Promise<Server> {
  const connection = await RedisConnection.open(endpoint, signal)
  try {
    const [info, expiry, fieldExpiry] = await connection.send([
      ['INFO'],
      ['PEXPIRETIME', 'roundhouse'],
      ['HPEXPIRETIME', 'roundhouse', 'FIELDS', '1', 'roundhouse'],
    ])
    if (info instanceof ErrorReply && info.code !== 'NOPERM') throw connection.rejection(info)
    const text = info instanceof ErrorReply ? '' : String(info)
    if (/^redis_mode:sentinel/m.test(text))
      throw new RoundhouseError('IMPORT', {
        source: connection.address,
        why: 'it is a Sentinel, which has no keys; use the address of the server that it monitors',
      })
    const databases = new Map(
      Array.from(text.matchAll(/^db(\d+):keys=(\d+)/gm), ([, number, keys]) => [
        Number(number),
        Number(keys),
      ]),
    )
    const keys = databases.get(endpoint.database) ?? 0
    databases.delete(endpoint.database)
    const runId = /^run_id:(\w+)/m.exec(text)?.[1]
    const id = runId && createHash('sha256').update(`${runId} ${slots}`).digest('hex').slice(0, 12)
    // Redis 7.4 and Valkey 9 count the hashes that have field expiries, but `+@read` does not include INFO. The count matters
    // only if the probe is denied: the import then fails at the first hash, unless INFO shows that no expiry would be lost.
    const isDenied = fieldExpiry instanceof ErrorReply && fieldExpiry.code === 'NOPERM'
    const hasNone = text !== '' && !/(subexpiry|keys_with_volatile_items)=[1-9]/.test(text)
    return {
      endpoint,
      keys,
      others: databases,
      id: id ?? null,
      hasExpiryTimes: !isUnknownCommand(expiry),
      hasFieldExpiries: !isUnknownCommand(fieldExpiry) && !(isDenied && hasNone),
    }
  } finally {
    connection.close()
  }
}

/** Redis has no error code for this. */
function isUnknownCommand(reply: RedisReply | undefined): boolean {
  return reply instanceof ErrorReply && reply.code === 'ERR' && /unknown|unsupported/i.test(reply.text)
}
