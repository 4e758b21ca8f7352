/**
 * One database of Redis as a source that names each key once and then ends. It needs only read access. Its positions are the
 * cursors that `import` prints.
 */
import { RemoteError, RoundhouseError } from '../../../base/errors.ts'
import type { ChangeSource, Changes, Subscription } from '../source.ts'
import type { RedisEndpoint } from './connection.ts'
import { RedisKeys } from './keys.ts'
import { fieldOf, mastersOf, ownersOf, requireClosedSlots, type Server, textOf } from './servers.ts'

export class ScanOnce implements ChangeSource {
  readonly databases: readonly number[]
  /** Aborts once every key is named. */
  readonly ended = new AbortController()
  servers: readonly Server[] = []
  /** False if slots may have moved, so that no cursor is valid. */
  isResumable = true
  private readonly seed: RedisEndpoint
  private readonly onProgress: (done: number, total: number) => void

  constructor(seed: RedisEndpoint, into: number, onProgress: (done: number, total: number) => void) {
    this.seed = seed
    this.databases = [into]
    this.onProgress = onProgress
  }

  async subscribe(changes: Changes, from: string | null, signal: AbortSignal): Promise<Subscription> {
    const { seed } = this
    const source = `${seed.host}:${seed.port}`
    const owners = await ownersOf(seed, signal)
    const servers = await mastersOf(owners, signal)
    this.servers = servers
    const [, id, cursor = '0'] = /^(\w+):(\d+)$/.exec(from ?? '') ?? []
    const first = from === null ? 0 : servers.findIndex(each => each.id === id)
    const why = `${from} is not a cursor of this server, or the server has restarted; omit --from-cursor to start over`
    if (first < 0) throw new RoundhouseError('IMPORT', { source, why })
    const keys = new RedisKeys(servers, () => seed.database, signal)
    const requireStable = async () => {
      if (textOf(owners) === 'all' || fieldOf(servers[0]!.info, 'server_name') === 'roundhouse') return
      for (const server of servers) await requireClosedSlots(await keys.connectionTo(server, 0), server)
      if (textOf(await ownersOf(seed, signal)) === textOf(owners)) return
      const text =
        'slots have moved between its nodes during the import; run it again to copy any missed keys'
      throw new RemoteError('NOT_READY', `${source}: ${text}`)
    }
    await requireStable()
    let position = from
    const scan = async () => {
      const sizeOf = (some: readonly Server[]) => some.reduce((sum, { keys }) => sum + keys, 0)
      let seen = sizeOf(servers.slice(0, first))
      for (const [i, server] of servers.slice(first).entries())
        for await (const [next, names] of keys.pagesOf(server, seed.database, i === 0 ? cursor : '0', work =>
          work(),
        )) {
          const nextId = (next === '0' ? servers[first + i + 1] : server)?.id
          const after = nextId ? `${nextId}:${next}` : undefined
          await changes.keys(this.databases[0]!, names, after)
          position = after ?? position
          seen += names.length
          this.onProgress(seen, Math.max(sizeOf(servers), seen))
        }
    }
    scan().then(() => this.ended.abort(), changes.fail)
    return Object.assign(keys, {
      sync: async () => position,
      finish: () => {
        this.isResumable = false
        return requireStable()
      },
    })
  }
}
