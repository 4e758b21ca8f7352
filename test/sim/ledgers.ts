/** The ledgers of all replicas and groups (ledger.ts), and the violations that they revealed. */
import { bornHash, GroupTruth, ReplicaLedger } from './ledger.ts'
import type { Coverage } from './sometimes.ts'

/** Only the first violations are reported, because their consequences are noise. */
const violationsMax = 20

export class Ledgers {
  readonly violations: string[] = []
  /** The simulated time of the first violation. */
  firstViolationMs: number | null = null
  readonly groups = new Map<number, GroupTruth>()
  readonly ledgers = new Map<number, ReplicaLedger>()
  readonly coverage: Coverage
  protected readonly nowMs: () => number
  private readonly byNode = new Map<string, Set<ReplicaLedger>>()

  constructor(coverage: Coverage, nowMs: () => number) {
    this.coverage = coverage
    this.nowMs = nowMs
  }

  violated(text: string): void {
    this.firstViolationMs ??= this.nowMs()
    if (this.violations.length < violationsMax)
      this.violations.push(`${Math.round(this.nowMs())} ms: ${text}`)
  }

  group(id: number): GroupTruth {
    const known = this.groups.get(id)
    if (known !== undefined) return known
    const group = new GroupTruth(id)
    group.hashes.set(group.entryHash(1, 1), bornHash(1, 1))
    this.groups.set(id, group)
    return group
  }

  ledger(id: number, node: string): ReplicaLedger {
    const known = this.ledgers.get(id)
    if (known !== undefined) {
      if (known.node !== node)
        this.violated(`replica ${id} is on ${node}, and its id was given to ${known.node}`)
      return known
    }
    const ledger = new ReplicaLedger(id, node)
    this.ledgers.set(id, ledger)
    const its = this.byNode.get(node) ?? new Set()
    this.byNode.set(node, its.add(ledger))
    return ledger
  }

  forget(id: number): void {
    const ledger = this.ledgers.get(id)
    if (ledger !== undefined) this.byNode.get(ledger.node)!.delete(ledger)
    this.ledgers.delete(id)
  }

  /** The ledgers of the replicas that a node has or had. */
  on(node: string): Iterable<ReplicaLedger> {
    return this.byNode.get(node) ?? []
  }
}
