/**
 * Stops an import before it follows the loss of its source's data. A server that has restarted empty, was flushed, or is
 * another one behind the same address looks like a source that has deleted its keys, and the destination may have their only
 * copy. So whenever many keys can be gone at once, they are counted before anything else is written or deleted.
 */

import { RoundhouseError } from '../../../base/errors.ts'
import { amount } from '../../../base/lib/plural.ts'
import { isDenied } from '../denied.ts'
import type { Retry, Subscription } from '../source.ts'
import type { Destination } from './copy-keys.ts'

/** `keep` gives the keys that are gone at the start to the application, and is `stop` afterward. */
export type VanishedRule = 'stop' | 'delete' | 'keep'

/** More than this share of the copied keys must be gone, and at least this many, since a few keys turn over in normal use. */
const thresholds = {
  /** In one database, at any time. */
  deleted: { share: 0.5, keys: 100 },
  /** In all the databases that are copied again. The share is that of one master's keys. */
  flushed: { share: 0.5, keys: 10 },
  /** The same, if nothing proves that the server has the data from which the keys were copied. */
  unrelated: { share: 0.1, keys: 1 },
}
/** Counts that only deletions have prompted take at most a quarter of the time. */
const restFactor = 3

interface Deletions {
  readonly database: number
  readonly count: number
  /** The number of keys in the backlog. */
  readonly waiting: number
}

export class VanishedKeys {
  private readonly destination: Destination
  private rule: VanishedRule
  private readonly suspects = new Set<number>()
  /** Every worker waits for the count in progress, and fails with it. */
  private counting: Promise<void> = Promise.resolve()
  /** The databases of that count, which the next subscription repeats if it was interrupted. */
  private uncounted: readonly number[] = []
  private restUntilMs = 0
  /** The databases with changes that the backlog has dropped: those that wait for their scan, and those that need a count. */
  private readonly dropped = { unscanned: new Set<number>(), uncounted: new Set<number>() }

  constructor(destination: Destination, rule: VanishedRule) {
    this.destination = destination
    this.rule = rule
  }

  /** Any key of these databases may be gone. */
  suspect(databases: readonly number[]): void {
    for (const database of databases) this.suspects.add(database)
  }

  /**
   * The backlog has dropped a change, which may be a deletion. Unlike `suspect`, this prompts a count only before many deletions,
   * and only twice per scan: changes are dropped throughout a count, so the import would otherwise never write again.
   */
  onDropped(database: number): void {
    if (!this.dropped.unscanned.has(database)) this.dropped.uncounted.add(database)
    this.dropped.unscanned.add(database)
  }

  onScan(database: number): void {
    if (this.dropped.unscanned.delete(database)) this.dropped.uncounted.add(database)
  }

  /** Runs at the start of each subscription. */
  async start(from: Subscription, databases: readonly number[], retry: Retry): Promise<void> {
    const { ledger } = this.destination
    this.counting = Promise.resolve()
    this.suspect(this.uncounted)
    if (this.rule === 'keep' && ledger !== null) {
      for (const database of databases)
        for await (const names of ledger.pages(database, retry))
          await retry(async () => {
            const missing = await from.missing(database, names)
            await from.confirm?.()
            await ledger.remove(database, missing)
          })
      this.rule = 'stop'
    }
    await this.check(from, retry)
  }

  /** Throws IMPORT if too many keys are gone. */
  check(from: Subscription, retry: Retry, deletions?: Deletions): Promise<void> {
    this.counting = this.counting.then(() => this.checkNow(from, retry, deletions))
    return this.counting
  }

  private async checkNow(from: Subscription, retry: Retry, deletions?: Deletions): Promise<void> {
    const { ledger } = this.destination
    if (ledger === null) return
    while (this.suspects.size > 0) {
      const databases = [...this.suspects]
      this.suspects.clear()
      this.uncounted = databases
      const lineage = from.lineage?.()
      // Release 0.7.0 stored no lineage. Each earlier server must have a successor.
      const earlier = (await retry(() => ledger.get('lineage')))?.split('\n') ?? ['']
      const isRelated =
        lineage === undefined || earlier.every(ids => lineage.flat().some(id => ids.includes(id)))
      await this.count(from, retry, databases, isRelated ? 'flushed' : 'unrelated')
      if (lineage !== undefined) await retry(() => ledger.set('lineage', lineage.join('\n')))
      this.uncounted = []
    }
    const startedMs = performance.now()
    if (deletions === undefined || deletions.count < thresholds.deleted.keys) return
    const { database, waiting } = deletions
    // Unless changes were dropped, every key that is gone is in the backlog.
    if (!this.dropped.uncounted.delete(database)) {
      if (startedMs < this.restUntilMs) return
      if (waiting <= thresholds.deleted.share * (await retry(() => ledger.sizeOf(database)))) return
    }
    await this.count(from, retry, [database], 'deleted')
    this.restUntilMs = performance.now() + restFactor * (performance.now() - startedMs)
  }

  private async count(
    from: Subscription,
    retry: Retry,
    databases: readonly number[],
    cause: keyof typeof thresholds,
  ): Promise<void> {
    if (this.rule === 'delete') return
    const { ledger, targetOf } = this.destination
    const total = { gone: 0, copied: 0 }
    let failure: string | null = null
    const judge = (
      { gone, copied }: typeof total,
      { share, keys }: typeof thresholds.deleted,
      where: string,
    ) => {
      if (gone >= keys && gone > share * copied)
        failure = `it lacks ${gone.toLocaleString('en')} of the ${amount(copied, 'key')} that this import has copied${where}`
    }
    for (const database of databases) {
      const own = { gone: 0, copied: 0 }
      for await (const names of ledger!.pages(database, retry)) {
        const missing = await retry(async () => {
          const found = await from.missing(database, names)
          if (found.length > 0) await from.confirm?.()
          return found
        })
        const exists = async () =>
          (await targetOf(database)).client.run('EXISTS', ...missing).catch(error => {
            if (isDenied(error)) return missing.length
            throw error
          })
        // A key that has expired on both sides does not count.
        const gone = missing.length === 0 ? 0 : Number(await retry(exists))
        for (const each of [own, total]) {
          each.gone += gone
          each.copied += names.length - missing.length + gone
        }
      }
      judge(own, thresholds.deleted, ` into database ${database}`)
    }
    const { share, keys } = thresholds[cause]
    if (cause !== 'deleted') judge(total, { share: share / (from.lineage?.().length ?? 1), keys }, '')
    if (failure === null) return
    const guess =
      cause === 'unrelated' ? 'it has restarted, or is another server' : 'it may have been flushed'
    const why = `${failure}; ${guess}. To continue, run the import again with --vanished keep or --vanished delete`
    throw new RoundhouseError('IMPORT', { source: 'the source', why })
  }
}
