import { CallWindow } from '../../backup/restore/call-window.ts'
import { type Existing, type KeyOutcome, type KeyTarget, KeyWriter } from '../../backup/restore/key-writer.ts'
import { RemoteError, RoundhouseError } from '../../errors.ts'
import { RedisConnection, type RedisEndpoint } from './connection.ts'
import { RedisReader } from './reader.ts'
import { mastersOf, ownersOf, type Server, textOf } from './servers.ts'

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
    const servers = await mastersOf(owners, signal)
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
    if (servers.length === 1 || textOf(await ownersOf(seed, signal)) === textOf(owners)) return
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
