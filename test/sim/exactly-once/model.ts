/**
 * What the workers have done, and the rules for what anyone reads. A transaction consumes a range of one input partition. It
 * writes one record per input to `output`, and its position to the compacted `table` and to the group.
 */

export const streamNames = ['input', 'output', 'table'] as const
export const partitionCounts = { input: 3, output: 2, table: 1 } as const
export const group = 'workers'
/** Restored streams have IDs from here on. */
export const restoredIdMin = 100

/** A restore takes the streams back in time, so each era has a history of its own. */
export const eraOf = (streamId: number): number => (streamId < restoredIdMin ? 0 : 1)

export interface Transaction {
  readonly serial: number
  readonly era: number
  readonly source: number
  readonly from: number
  readonly to: number
  /** `uncommitted`: no commit was requested. */
  state: 'uncommitted' | 'requested' | 'committed'
}

/** The streams and the group at one moment. */
export interface Contents {
  readonly era: number
  readonly output: readonly string[]
  /** In offset order. */
  readonly table: readonly string[]
  /** By input partition. */
  readonly offsets: ReadonlyMap<number, number>
}

export const textOf = ({ serial }: Transaction, position: number): string => `${serial} ${position}`

export class Model {
  private readonly transactions: Transaction[] = []

  begin(range: Omit<Transaction, 'serial' | 'state'>): Transaction {
    const transaction: Transaction = { ...range, serial: this.transactions.length, state: 'uncommitted' }
    this.transactions.push(transaction)
    return transaction
  }

  get committed(): Transaction[] {
    return this.transactions.filter(({ state }) => state === 'committed')
  }

  private parse(text: string): Transaction & { readonly position: number } {
    const [serial, position] = text.split(' ').map(Number)
    return { ...this.transactions[serial!]!, position: position! }
  }

  /** Returns what is wrong with a reader's seeing these records, or null. */
  wrongRead(texts: readonly string[]): string | null {
    for (const { serial, state } of texts.map(text => this.parse(text)))
      if (state !== 'requested' && state !== 'committed')
        return `aborted read: a record of transaction ${serial}, which is ${state}`
    return null
  }

  /** Returns what is wrong, or null. `acknowledged` was committed before the moment. */
  wrongContents(contents: Contents, acknowledged: readonly Transaction[]): string | null {
    let wrong = this.wrongRead([...contents.output, ...contents.table])
    for (let source = 0; source < partitionCounts.input; source++)
      wrong ??= this.wrongSource(contents, source)
    const output = new Set(contents.output)
    const lost = acknowledged.find(each => each.era === contents.era && !output.has(textOf(each, each.from)))
    return wrong ?? (lost ? `lost records: transaction ${lost.serial} was acknowledged` : null)
  }

  private wrongSource({ output, table, offsets }: Contents, source: number): string | null {
    const positionsIn = (texts: readonly string[]) =>
      texts.map(text => this.parse(text)).flatMap(each => (each.source === source ? [each.position] : []))
    const positions = positionsIn(output).sort((a, b) => a - b)
    for (const [due, position] of positions.entries()) {
      if (position < due) return `repeated record: the output has ${position} of input/${source} twice`
      if (position > due) return `lost record: the output lacks ${due} of input/${source}`
    }
    const [offset, latest] = [offsets.get(source) ?? 0, positionsIn(table).at(-1) ?? 0]
    if (offset === positions.length && offset === latest) return null
    return `torn transaction: input/${source} is at ${offset} in the group, ${positions.length} in the output and ${latest} in the table`
  }
}
