/**
 * One database of Redis as a source that names each key once and then ends. It needs no tracking. Its positions are the
 * cursors that `import` prints.
 */
import { importError } from '../../../base/errors.ts'
import { sha256Hex } from '../../../base/lib/digest.ts'
import { sum } from '../../../base/lib/lists.ts'
import type { ChangeSource, Changes, Subscription } from '../source.ts'
import type { RedisEndpoint } from './connection.ts'
import { RedisKeys } from './keys.ts'
import {
  fieldOf,
  mastersOf,
  ownersOf,
  remarksOn,
  requireClosedSlots,
  type Server,
  textOf,
} from './servers.ts'

/** What the scans of all databases share, also with a run that resumes them. */
export interface Start {
  /** Identifies the source's count of writes before the first key was read. */
  stamp: string | undefined
}

export class ScanOnce implements ChangeSource {
  readonly databases: readonly number[]
  /** Aborts once every key is named. */
  readonly ended = new AbortController()
  servers: readonly Server[] = []
  /** False if slots may have moved, so that no cursor is valid. */
  isResumable = true
  /** The number of keys that this process has named, and that it has yet to name. */
  readonly keys = { done: 0, left: 0 }
  /** Why the source may have changed since the scan started, or null. */
  private unrest: string | null = null
  private readonly seed: RedisEndpoint
  private readonly start: Start

  constructor(seed: RedisEndpoint, into: number, start: Start) {
    this.seed = seed
    this.start = start
    this.databases = [into]
  }

  remarks(isAllSelected: boolean) {
    const { notes, failures } = remarksOn(
      this.servers.map(({ info }) => info),
      isAllSelected,
    )
    return {
      notes,
      failures: [...failures, ...(this.unrest ? [`any writes during the copy, because ${this.unrest}`] : [])],
    }
  }

  async subscribe(changes: Changes, from: string | null, signal: AbortSignal): Promise<Subscription> {
    const { seed } = this
    const source = `${seed.host}:${seed.port}`
    const owners = await ownersOf(seed, signal)
    const servers = await mastersOf(owners, signal)
    this.servers = servers
    this.start.stamp ??= stampOf(servers)
    const [, id, cursor = '0'] = /^(\w+):(\d+)$/.exec(from ?? '') ?? []
    const first = from === null ? 0 : servers.findIndex(each => each.id === id)
    const why = `${from} is not a cursor of this server, or the server has restarted; omit --from-cursor to start over`
    if (first < 0) throw importError(source, why)
    const keys = new RedisKeys(servers, () => seed.database, signal)
    const requireStable = async () => {
      if (textOf(owners) === 'all' || fieldOf(servers[0]!.info, 'server_name') === 'roundhouse') return
      for (const server of servers) await requireClosedSlots(await keys.connectionTo(server, 0), server)
      if (textOf(await ownersOf(seed, signal)) === textOf(owners)) return
      const why = 'slots have moved between its nodes during the import; run it again to copy any missed keys'
      throw importError(source, why)
    }
    await requireStable()
    let position = from
    const scan = async () => {
      this.keys.left = sum(servers.slice(first).map(({ keys }) => keys))
      for (const [i, server] of servers.slice(first).entries())
        for await (const [next, names] of keys.pagesOf(
          server,
          seed.database,
          i === 0 ? cursor : '0',
          changes.retry,
        )) {
          const nextId = (next === '0' ? servers[first + i + 1] : server)?.id
          const after = nextId ? `${nextId}:${next}` : undefined
          await changes.keys(this.databases[0]!, names, after)
          position = after ?? position
          this.keys.done += names.length
          this.keys.left = Math.max(0, this.keys.left - names.length)
        }
    }
    scan().then(() => this.ended.abort(), changes.fail)
    return Object.assign(keys, {
      sync: async () => position,
      finish: async () => {
        this.isResumable = false
        await requireStable()
        // No client can write to the temporary server of a file.
        if (seed.local !== undefined) return
        for (const [i, { info }] of (await mastersOf(owners, signal)).entries())
          this.unrest ??= unrestBetween(changes.isDryRun ? info : servers[i]!.info, info)
        if (!changes.isDryRun && stampOf(servers) !== this.start.stamp)
          this.unrest ??=
            'the source has changed or saved since the first keys were copied; repeat the import with --overwrite, and without a cursor'
      },
    })
  }
}

function stampOf(servers: readonly Server[]): string {
  const fields = ['run_id', 'rdb_last_save_time', 'rdb_changes_since_last_save']
  return sha256Hex(String(servers.map(({ info }) => fields.map(field => fieldOf(info, field))).sort()), 8)
}

/** Redis counts the writes to all its databases together, and only since it has last saved them. */
function unrestBetween(before: string, after: string): string | null {
  const differs = (field: string) => fieldOf(before, field) !== fieldOf(after, field)
  if (before === '') return 'the source denies INFO, which would show them; grant +info'
  if (fieldOf(before, 'rdb_changes_since_last_save') === undefined)
    return 'the INFO of the source does not count its writes; use --follow, or roundhouse:// for a cluster'
  if (differs('run_id') || differs('rdb_last_save_time'))
    return 'the source has saved or restarted, which resets its count of writes; repeat the import with --overwrite'
  return differs('rdb_changes_since_last_save')
    ? 'the source is still changing; stop its writers, or use --follow'
    : null
}
