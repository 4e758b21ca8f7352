/**
 * Checks a history of list-append transactions for strict serializability, by the method of Elle (Kingsbury and Alvaro,
 * 2020). The longest read of a key gives the order of its appends, and that order gives the dependencies between
 * transactions. If every read is well formed, the history is strictly serializable exactly if the dependencies and the
 * real-time order have no cycle.
 */
import assert from 'node:assert/strict'
import { type Edge, findCycle, realTimeEdges } from './graph.ts'
import { listText, type Transaction, transactionText } from './history.ts'

export type AnomalyKind =
  | 'garbage read'
  | 'duplicate append'
  | 'aborted read'
  | 'intermediate read'
  | 'internal inconsistency'
  | 'incompatible order'
  | 'torn append'
  | 'wrong length'
  | 'lost append'
  | 'write cycle'
  | 'circular information flow'
  | 'read skew'
  | 'write skew'
  | 'real-time cycle'

export interface Anomaly {
  readonly kind: AnomalyKind
  /** The transactions that show it. `reason` calls them T1, T2 and so on. */
  readonly transactions: readonly Transaction[]
  readonly reason: string
}

interface Append {
  readonly by: Transaction
  readonly element: string
  readonly length: number | undefined
  /** The same transaction's preceding append to this key, or null. */
  readonly previous: string | null
  /** Whether it is the transaction's last append to this key. */
  isLast: boolean
}

interface Read {
  readonly by: Transaction
  readonly elements: readonly string[]
  /** The transaction's own appends to this key before the read. */
  readonly own: readonly string[]
}

/** All that a history says about one key. */
interface List {
  readonly key: string
  readonly appends: Map<string, Append>
  readonly reads: Read[]
  longest: Read | null
}

/** Returns the first anomaly found, or null if the history is strictly serializable. */
export function findAnomaly(history: readonly Transaction[]): Anomaly | null {
  const lists = listsOf(history)
  for (const check of [checkElements, checkReads, checkAppends])
    for (const list of lists) {
      const anomaly = check(list)
      if (anomaly !== null) return anomaly
    }
  // A transaction with an unknown outcome has committed if any read saw it. Otherwise it constrains nothing.
  const committed = new Set(history.filter(({ outcome }) => outcome === 'committed'))
  for (const list of lists) for (const element of orderOf(list)) committed.add(list.appends.get(element)!.by)
  const dependencies = lists.flatMap(list => dependenciesOf(list, committed))
  const cycle = findCycle(dependencies) ?? findCycle([...dependencies, ...realTimeEdges([...committed])])
  if (cycle === null) return null
  const name = (i: number) => `T${(i % cycle.length) + 1}`
  const reason = cycle.map((edge, i) => edgeText(edge, name(i), name(i + 1))).join('; ')
  return { kind: kindOf(cycle), transactions: cycle.map(({ from }) => from), reason }
}

export function anomalyText({ kind, transactions, reason }: Anomaly): string {
  const lines = transactions.map((each, i) => `    T${i + 1} = ${transactionText(each)}`)
  return [`${kind}: ${reason}`, ...lines].join('\n')
}

const orderOf = ({ longest }: List) => longest?.elements ?? []

function listsOf(history: readonly Transaction[]): List[] {
  const lists = new Map<string, List>()
  for (const by of history) {
    const appended = new Map<string, readonly string[]>()
    for (const step of by.steps) {
      const { key } = step
      if (!lists.has(key)) lists.set(key, { key, appends: new Map(), reads: [], longest: null })
      const list = lists.get(key)!
      const own = appended.get(key) ?? []
      if (step.kind === 'append') {
        const { element, length } = step
        assert(!list.appends.has(element), `the workload appends ${element} to ${key} twice`)
        const previous = own.at(-1) ?? null
        if (previous !== null) list.appends.get(previous)!.isLast = false
        list.appends.set(element, { by, element, length, previous, isLast: true })
        appended.set(key, [...own, element])
      } else if (by.outcome === 'committed') {
        const read = { by, elements: step.elements, own }
        list.reads.push(read)
        if (read.elements.length > orderOf(list).length) list.longest = read
      }
    }
  }
  return [...lists.values()]
}

/** All reads are prefixes of one list, which has each element once, and only those that may have committed. */
function checkElements(list: List): Anomaly | null {
  const { key, appends, reads, longest } = list
  if (longest === null) return null
  const order = longest.elements
  const divergent = reads.filter(({ elements }) => elements.some((element, i) => element !== order[i]))
  for (const { by, elements } of [longest, ...divergent]) {
    const seen = new Set<string>()
    for (const element of elements) {
      const writer = appends.get(element)?.by
      const read = `T1 read ${element} in ${key}`
      if (writer === undefined) return anomaly('garbage read', [by], `${read}, which was never appended`)
      if (writer.outcome === 'aborted')
        return anomaly('aborted read', [by, writer], `${read}, which the aborted T2 appended`)
      if (seen.has(element))
        return anomaly('duplicate append', [by, writer], `${read} twice; T2 appended it once`)
      seen.add(element)
    }
  }
  const [other] = divergent
  if (other === undefined) return null
  const at = other.elements.findIndex((element, i) => element !== order[i])
  const reason = `at index ${at} of ${key}, T1 read ${order[at]} and T2 read ${other.elements[at]}`
  return anomaly('incompatible order', [longest.by, other.by], reason)
}

/** A read returns the appends of whole other transactions, followed by its own earlier ones. */
function checkReads({ key, appends, reads }: List): Anomaly | null {
  for (const { by, elements, own } of reads) {
    const others = elements.length - own.length
    const last = others > 0 ? appends.get(elements[others - 1]!)! : null
    const seesOwn = own.every((element, i) => elements[others + i] === element)
    if (!seesOwn || last?.by === by) {
      const reason = `T1 had appended ${listText(own)} to ${key} when it read ${listText(elements)}`
      return anomaly('internal inconsistency', [by], reason)
    }
    if (last?.isLast === false) {
      const reason = `T1 read ${last.element} in ${key}, but not the element that T2 appended next`
      return anomaly('intermediate read', [by, last.by], reason)
    }
  }
  return null
}

/** An append is where its transaction and its reply say, and an acknowledged one is in some later read. */
function checkAppends(list: List): Anomaly | null {
  const { key, appends, reads, longest } = list
  const order = orderOf(list)
  const indexes = new Map(order.map((element, i) => [element, i]))
  const latest = reads.reduce<Transaction | null>(
    (a, { by }) => (a && a.calledAt > by.calledAt ? a : by),
    null,
  )
  for (const { by, element, length, previous } of appends.values()) {
    const index = indexes.get(element)
    if (index !== undefined && previous !== null && order[index - 1] !== previous) {
      const reason = `T1 read ${element} in ${key}, but not directly after ${previous}, where T2 appended it`
      return anomaly('torn append', [longest!.by, by], reason)
    }
    if (by.outcome !== 'committed') continue
    if (index === undefined && latest !== null && latest.calledAt > by.returnedAt) {
      const reason = `T1 appended ${element} to ${key}, but no read has it, although T2 started after T1 returned`
      return anomaly('lost append', [by, latest], reason)
    }
    if (length !== undefined && (index === undefined ? length <= order.length : length !== index + 1)) {
      const reason = `the reply to T1 put ${element} at index ${length - 1} of ${key}, but T2 did not read it there`
      return anomaly('wrong length', [by, longest?.by ?? by], reason)
    }
  }
  return null
}

function dependenciesOf(list: List, committed: ReadonlySet<Transaction>): Edge[] {
  const { key, appends, reads } = list
  const order = orderOf(list).map(element => appends.get(element)!)
  const seen = new Set(order)
  // Committed appends that no read saw come after all the others, in any order.
  const unseen = [...appends.values()].filter(each => !seen.has(each) && committed.has(each.by))
  const following = (count: number) => (count < order.length ? [order[count]!] : unseen)
  const edges: Edge[] = []
  for (const [i, { by: from }] of order.entries())
    for (const { by: to, element } of following(i + 1))
      edges.push({ kind: 'write-write', from, to, key, element })
  for (const { by, elements, own } of reads) {
    const count = elements.length - own.length
    const last = order[count - 1]
    if (last !== undefined)
      edges.push({ kind: 'write-read', from: last.by, to: by, key, element: last.element })
    for (const { by: to, element } of following(count))
      edges.push({ kind: 'read-write', from: by, to, key, element })
  }
  return edges
}

/** In Adya's terms, the kinds without real time are G0, G1c, G-single and G2. */
function kindOf(cycle: readonly Edge[]): AnomalyKind {
  const count = (kind: Edge['kind']) => cycle.filter(edge => edge.kind === kind).length
  if (count('real-time') > 0) return 'real-time cycle'
  if (count('read-write') > 0) return count('read-write') === 1 ? 'read skew' : 'write skew'
  return count('write-read') > 0 ? 'circular information flow' : 'write cycle'
}

function edgeText(edge: Edge, from: string, to: string): string {
  switch (edge.kind) {
    case 'real-time':
      return `${from} returned before ${to} started`
    case 'write-write':
      return `${from} appended to ${edge.key} before ${to} appended ${edge.element}`
    case 'write-read':
      return `${from} appended ${edge.element} to ${edge.key} before ${to} read it`
    case 'read-write':
      return `${from} read ${edge.key} before ${to} appended ${edge.element}`
  }
}

function anomaly(kind: AnomalyKind, transactions: readonly Transaction[], reason: string): Anomaly {
  return { kind, transactions, reason }
}
