import type { Ledger } from '../../../../src/backup/import/follow/ledger.ts'

/** The sets and tables of a ledger. `onCall` sees each call that has names, after its effect. */
export function memoryLedger(onCall: (call: string) => void = () => {}, more: Partial<Ledger> = {}): Ledger {
  const spaces = new Map<string | number, Map<string, string>>()
  const of = (space: string | number) => spaces.get(space) ?? spaces.set(space, new Map()).get(space)!
  const namesIn = (space: string | number) => Array.from(of(space).keys(), name => Buffer.from(name))
  const put = async (space: string | number, entries: Parameters<Ledger['put']>[1]) => {
    for (const [name, value] of entries)
      if (value === null) of(space).delete(String(name))
      else of(space).set(String(name), value)
    if (entries.length > 0) onCall(`write ${space}`)
  }
  const ledger: Partial<Ledger> = {
    put,
    add: (set, names) =>
      put(
        set,
        names.map(name => [name, '']),
      ),
    remove: (set, names) =>
      put(
        set,
        names.map(name => [name, null]),
      ),
    namesIn: async set => namesIn(set),
    async valuesOf(table, names) {
      if (names.length > 0) onCall(`read ${table}`)
      return names.map(name => of(table).get(String(name)))
    },
    async *pages(table) {
      yield namesIn(table)
    },
    requireOwner: async () => {},
    ...more,
  }
  return ledger as Ledger
}
