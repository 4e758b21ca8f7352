/**
 * Stops an import before it repeats a loss of the source's data in the destination. If the source was flushed, has restarted empty, or is
 * another server at the same address, it looks as if its keys were deleted. But the application may already use the copies of those keys.
 * So after a flush, or if the server does not descend from the one that was copied, the source must still have every copied key before the
 * import deletes anything.
 */
import { importError } from '../../../base/errors.ts'
import { quote } from '../../../base/lib/bytes.ts'
import type { Subscription } from '../source.ts'
import type { Destination } from './copy-keys.ts'

/**
 * With `keep`, the keys that the source lacks at the start stay in the destination, and the import no longer manages them. After that,
 * `keep` acts like `stop` for keys.
 */
export type VanishedRule = 'stop' | 'delete' | 'keep'

export class VanishedKeys {
  private readonly destination: Destination
  private readonly databases: readonly number[]
  private rule: VanishedRule
  /** The lineage and the flushes that have passed the check. */
  private checked: string | undefined
  private checking: Promise<void> = Promise.resolve()

  constructor(destination: Destination, databases: readonly number[], rule: VanishedRule) {
    this.destination = destination
    this.databases = databases
    this.rule = rule
  }

  /** Throws IMPORT if the source has lost keys. Calls take turns, so that each server is checked once. */
  check(from: Subscription): Promise<void> {
    const check = () => this.checkNow(from)
    this.checking = this.checking.then(check, check)
    return this.checking
  }

  private async checkNow(from: Subscription): Promise<void> {
    const { ledger, keys } = this.destination
    const [lineage, flushes = []] = [from.lineage?.(), from.flushes?.()]
    const text = JSON.stringify([lineage, flushes])
    if (ledger === null || text === this.checked) return
    // The source is related to the one that was copied if each of the earlier servers has a successor among the current ones.
    const earlier = (await ledger.get('lineage'))?.split('\n') ?? ['']
    const isRelated = !lineage || earlier.every(ids => lineage.flat().some(id => ids.includes(id)))
    const known = (await ledger.get('flushes'))?.split(' ') ?? []
    const isFlushed = flushes.some(each => !known.includes(each))
    const isSearched = this.rule === 'keep' || (this.rule === 'stop' && (!isRelated || isFlushed))
    for (const database of isSearched ? this.databases : [])
      for await (const names of ledger.pages(database)) {
        const gone = await from.missing(database, names)
        if (gone.length === 0) continue
        await from.confirm?.()
        if (this.rule === 'keep')
          await ledger.put(
            database,
            gone.map(name => [name, null]),
          )
        // A key that has expired on both sides is not lost.
        else if ((await keys.missing(database, gone)).length < gone.length) {
          const why = `it ${isRelated ? 'was flushed' : 'has restarted or is another server'}, and lacks keys that this import has copied, such as ${quote(gone[0]!)}. To continue, run the import again with --vanished keep or --vanished delete`
          throw importError('the source', why)
        }
      }
    if (this.rule === 'keep') this.rule = 'stop'
    if (lineage) await ledger.set('lineage', lineage.join('\n'))
    if (from.flushes) await ledger.set('flushes', flushes.join(' '))
    this.checked = text
  }
}
